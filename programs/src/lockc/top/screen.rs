//! Lays out one frame of `lockc top`.

use std::collections::BTreeSet;

use crate::contention::Contention;
use crate::escape::escaped;
use crate::lockc::locks::{listing_table, overview_table};
use crate::text::{abridged, counted, wrapped};
use crate::view::status::ClusterStatus;
use lockservice::inspect::{CycleEdge, LockInfo};

/// How many locks to show if the output is not a terminal.
const REPORTED_LOCKS: usize = 20;

/// How many deadlocks to name. More would leave no room for the locks.
const MAX_CYCLES: usize = 3;

/// The size of a terminal.
#[derive(Debug, Clone, Copy)]
pub(super) struct Size {
    pub(super) rows: usize,
    pub(super) columns: usize,
}

impl Size {
    pub(super) const USUAL: Self = Self {
        rows: 24,
        columns: 80,
    };
}

/// A frame that neither wraps nor scrolls.
pub(super) fn screen(
    status: &ClusterStatus,
    found: Result<Contention, String>,
    size: Size,
) -> String {
    let status = status.by_member_id();
    let width = Some(size.columns);
    let mut lines: Vec<_> = status.summary(width).lines().map(str::to_owned).collect();
    let wrap = |text: &String| wrapped(text, size.columns);
    lines.extend(status.sentences().iter().flat_map(wrap));
    match found {
        Ok(found) => {
            lines.extend(warnings(&found));
            lines.push(String::new());
            let room = size.rows.saturating_sub(lines.len() + 1);
            let table = busiest(found, room, |locks| overview_table(locks, width));
            lines.extend(table.lines().map(str::to_owned));
        }
        Err(why) => lines.extend(wrap(&not_shown(&why))),
    }
    if lines.len() > size.rows {
        lines.truncate(size.rows - 1);
        lines.push("... enlarge the terminal for more".to_owned());
    }
    let lines = lines.iter().map(|line| abridged(line, size.columns));
    lines.collect::<Vec<_>>().join("\n")
}

/// A frame for a pipe or a file: the tables of `lockc status` and `lockc ls`.
pub(super) fn report(status: &ClusterStatus, found: Result<Contention, String>) -> String {
    let mut lines = vec![status.table(None)];
    lines.extend(found.iter().flat_map(warnings));
    lines.push(String::new());
    lines.push(match found {
        Ok(found) => busiest(found, REPORTED_LOCKS + 1, |it| listing_table(it, None)),
        Err(why) => not_shown(&why),
    });
    lines.join("\n")
}

fn not_shown(why: &str) -> String {
    format!("The locks are not shown: {}", escaped(why))
}

fn warnings(found: &Contention) -> Vec<String> {
    let describe = |cycle: &Vec<CycleEdge>| {
        let edges = cycle.last().into_iter().chain(cycle);
        let names: Vec<_> = edges.map(|edge| edge.waits_for.as_str()).collect();
        format!("POSSIBLE DEADLOCK: {}", escaped(&names.join(" -> ")))
    };
    let mut lines: Vec<_> = found.cycles.iter().take(MAX_CYCLES).map(describe).collect();
    if let more @ 1.. = found.cycles.len() - lines.len() {
        lines.push(format!("... and {}", counted(more as u64, "more cycle")));
    }
    if found.is_truncated {
        lines.push("The search was incomplete: too many locks or waiters.".to_owned());
    }
    lines
}

/// A table of `room` locks at most, those of deadlocks first. If there are more, a line that says
/// so takes the place of the last.
fn busiest(found: Contention, room: usize, table: impl Fn(&[LockInfo]) -> String) -> String {
    let mut locks = found.locks;
    let edges = found.cycles.iter().flatten();
    let deadlocked: BTreeSet<_> = edges.map(|edge| &edge.waits_for).collect();
    locks.sort_by_key(|lock| !deadlocked.contains(&lock.name));
    if locks.len() <= room {
        return table(&locks);
    }
    let (shown, hidden) = locks.split_at(room.saturating_sub(1));
    let at_least = if found.is_truncated { "at least " } else { "" };
    let hidden = counted(hidden.len() as u64, "more lock");
    format!(
        "{}\n... and {at_least}{hidden}: `lockc ls` lists all",
        table(shown)
    )
}

#[cfg(test)]
mod tests {
    use unicode_width::UnicodeWidthStr as _;

    use super::*;
    use crate::view::status::tests::pair;
    use lockservice::inspect::deadlocks;
    use lockservice::internals::inspect::{lock, shared};

    #[test]
    fn a_frame_fits_any_terminal_and_says_that_rows_are_hidden() {
        let status = ClusterStatus::new(&pair(|primary, _| primary.unconfirmed = true));
        let long = "ロック\n".repeat(90);
        let mut locks = vec![lock(&long, &[(1, 10)], &[2]), lock("b", &[(2, 11)], &[1])];
        locks.extend((0..60).map(|it| shared(&it.to_string(), &[(3, 12), (4, 13)], &[])));
        for (rows, columns) in [(24, 80), (50, 200), (9, 80), (5, 20), (1, 10)] {
            let found = Contention {
                cycles: deadlocks(&locks),
                locks: locks.clone(),
                is_truncated: false,
            };
            let frame = screen(&status, Ok(found), Size { rows, columns });
            let lines: Vec<_> = frame.lines().collect();
            assert_eq!(lines.len(), rows, "{frame}");
            assert!(lines.iter().all(|it| it.width() <= columns), "{frame}");
            assert!(lines[rows - 1].starts_with("..."), "{frame}");
        }
    }
}
