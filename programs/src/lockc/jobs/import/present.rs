//! Finds the records that the servers have already, by one listing.

use std::collections::HashMap;

use crate::records::Success;
use lockservice::clerk::{Clerk, Error};
use lockservice::internals::service::{Records, Search};
use lockservice::types::LockName;

/// How many locks the listing may have for each record of the file. Beyond that, asking for each
/// record is less work.
const LOCKS_PER_RECORD: usize = 8;

/// The time of the last success in each record.
#[derive(Debug, Default)]
pub(super) struct Present(HashMap<LockName, u64>);

impl Present {
    /// Lists the locks whose names begin as all `records` do. It may miss some, as it stops if
    /// there are too many, and the access policy may hide some.
    pub(super) async fn list(clerk: &Clerk, records: &[&LockName]) -> Result<Self, Error> {
        let [first, _, ..] = records else {
            return Ok(Self::default());
        };
        let first = first.as_str();
        let common = |name: &&LockName| {
            let pairs = name.as_str().bytes().zip(first.bytes());
            pairs.take_while(|(one, other)| one == other).count()
        };
        let length = records.iter().map(common).min().unwrap_or(0);
        let prefix = &first[..first.floor_char_boundary(length)];
        let search = Search {
            is_whole: true,
            ..Search::new(prefix, Records::All)
        };
        let mut locks = Vec::new();
        let most = LOCKS_PER_RECORD * records.len();
        clerk.find_locks(search, most, &mut locks).await?;
        let last = locks.into_iter().filter_map(|lock| {
            let at = Success::retained(&lock).map(|it| it.at).max()?;
            Some((lock.name, at))
        });
        Ok(Self(last.collect()))
    }

    pub(super) fn last_success(&self, record: &LockName) -> Option<u64> {
        self.0.get(record).copied()
    }
}
