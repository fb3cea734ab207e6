//! The status of the servers in few lines, for live views.

use super::{ClusterStatus, ROWS, ServerLine};
use crate::view::table::{Column, table};

/// Those of [`ROWS`] that fit side by side into 80 columns.
const SHOWN: [&str; 6] = ["address", "role", "in sync", "clients", "locks", "waiters"];

impl ClusterStatus {
    /// Names the members of a cluster by their ids, as its events do. The address stands for an id
    /// that nobody knows.
    pub(crate) fn by_member_id(&self) -> Self {
        let mut named = self.clone();
        if self.has_members() {
            for line in &mut named.servers {
                line.server = line.id().unwrap_or(&line.address).clone();
            }
        }
        named
    }

    /// Returns a table with a row for each server.
    pub(crate) fn summary(&self, width: Option<usize>) -> String {
        let row = |line: &ServerLine| -> Vec<_> {
            let cells = ROWS.iter().zip(line.cells());
            let cells = cells.filter_map(|(row, cell)| SHOWN.contains(row).then_some(cell));
            [line.server.clone()].into_iter().chain(cells).collect()
        };
        let [address, rest @ ..] = &SHOWN.map(str::to_uppercase);
        let mut columns = vec![Column::Shrinks("SERVER"), Column::Shrinks(address)];
        columns.extend(rest.iter().map(|header| Column::Whole(header)));
        table(&columns, self.servers.iter().map(row).collect(), width)
    }
}
