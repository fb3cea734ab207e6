//! Log compaction: decides when to write a snapshot, and how much of the log to keep before it.
//!
//! A snapshot writes the whole state. At fixed intervals, a growing state would cost a quadratic
//! number of bytes. So a snapshot is due only when the log has grown by the size of the last
//! snapshot.

use std::time::Duration;

use tokio::time::interval;

use super::Shared;
use super::disk::SnapshotFile;
use super::raft::{Consensus, Progress, Stopped};
use crate::config::Limits;

/// How often to check the size of the log. Often enough to keep the members' [`SHARES`] apart.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// By how much a large state may lengthen the log, which a member replays when it starts.
const MAX_GROWTH: u64 = 8;

/// The members' thresholds relative to each other, by rank. All members have the same log, so with
/// one threshold a majority would be busy with snapshots at once. Coprime thresholds seldom
/// coincide.
const SHARES: [u64; 5] = [13, 11, 9, 8, 7];

/// The bounds of the log between two snapshots.
#[derive(Debug, Clone, Copy)]
struct Trigger {
    min_bytes: u64,
    max_bytes: u64,
}

impl Trigger {
    fn new(min_bytes: u64, limits: &Limits) -> Self {
        // The log is also kept in memory, where it gets the budget that a pair has for
        // unacknowledged commands.
        let budget = limits.unacked_bytes();
        Self {
            min_bytes,
            max_bytes: budget.clamp(min_bytes, min_bytes * MAX_GROWTH),
        }
    }

    /// Returns after how many bytes of log the next snapshot is due. `rank` counts the members with
    /// a lower id.
    fn threshold(self, snapshot_bytes: u64, rank: usize) -> u64 {
        let bytes = snapshot_bytes.clamp(self.min_bytes, self.max_bytes);
        bytes * SHARES[rank % SHARES.len()] / SHARES[0]
    }
}

/// Keeps the log small: writes a snapshot whenever one is due, and removes what is more than
/// `log_bytes` or `kept_entries` before it.
pub(super) async fn compact(
    consensus: &Consensus,
    member: &Shared,
    (log_bytes, kept_entries): (u64, u64),
    limits: &Limits,
) -> Stopped {
    let trigger = Trigger::new(log_bytes, limits);
    let mut checks = interval(CHECK_INTERVAL);
    loop {
        checks.tick().await;
        let progress = consensus.progress();
        if let Some(last) =
            purge_by_bytes(&progress, log_bytes).max(purge_by_count(&progress, kept_entries))
            && let Err(stopped) = consensus.purge(last).await
        {
            return stopped;
        }
        if bytes_after_snapshot(&progress) >= threshold_of(member, trigger)
            && let Err(stopped) = consensus.compact().await
        {
            return stopped;
        }
    }
}

fn threshold_of(member: &Shared, trigger: Trigger) -> u64 {
    let snapshot = member.storage.snapshots().current();
    let state = member.raft_state.borrow();
    let rank = state.membership.members.range(..member.me).count();
    trigger.threshold(snapshot.as_ref().map_or(0, SnapshotFile::bytes), rank)
}

/// Returns how many bytes of the log the last snapshot does not include.
///
/// Some entries before the snapshot stay, for members that lag behind a little, so the total size
/// of the log is not the answer. Its size at the last snapshot is forgotten when the member
/// restarts.
fn bytes_after_snapshot(progress: &Progress) -> u64 {
    let after = entries_up_to(progress.last).saturating_sub(entries_up_to(progress.snapshot));
    bytes(progress, after)
}

/// Returns the last entry to remove, so that the log before the snapshot has at most `most` bytes.
fn purge_by_bytes(progress: &Progress, most: u64) -> Option<u64> {
    let before = entries_up_to(progress.snapshot).saturating_sub(entries_up_to(progress.purged));
    let bytes = bytes(progress, before);
    if bytes <= most {
        return None;
    }
    let kept = u128::from(before) * u128::from(most) / u128::from(bytes);
    let kept = u64::try_from(kept).unwrap_or(before);
    progress.snapshot.map(|last| last.saturating_sub(kept))
}

/// Returns the last entry to remove, so that at most `most` entries stay before the snapshot.
fn purge_by_count(progress: &Progress, most: u64) -> Option<u64> {
    let last = progress.snapshot?.checked_sub(most);
    last.filter(|_| last > progress.purged)
}

const fn entries_up_to(index: Option<u64>) -> u64 {
    match index {
        Some(index) => index + 1,
        None => 0,
    }
}

/// Returns the size of `entries` of the log, as if all were equally long.
fn bytes(progress: &Progress, entries: u64) -> u64 {
    let stored = entries_up_to(progress.last).saturating_sub(entries_up_to(progress.purged));
    let bytes = u128::from(progress.log_bytes) * u128::from(entries) / u128::from(stored.max(1));
    u64::try_from(bytes).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn trigger(memory: Option<u64>) -> Trigger {
        let limits = Limits {
            memory,
            ..Limits::default()
        };
        Trigger::new(64 * MIB, &limits)
    }

    /// After how many bytes of log a member writes its snapshots, if `state` maps those bytes to
    /// the size of the state.
    fn snapshots(rank: usize, state: fn(u64) -> u64) -> impl Iterator<Item = u64> {
        let next = move |at: &u64| Some(at + trigger(None).threshold(state(*at), rank));
        std::iter::successors(Some(0), next).skip(1)
    }

    #[test]
    fn the_snapshots_of_a_growing_state_take_at_most_three_times_its_size() {
        for rank in 0..7 {
            let mut written = 0;
            for size in snapshots(rank, |log| log).take_while(|size| *size <= 1_000 * MIB) {
                written += size;
                assert!(written <= 3 * size, "rank {rank}: {written} for {size}");
            }
        }
    }

    #[test]
    fn members_seldom_write_snapshots_at_the_same_point_of_the_log() {
        let points = |rank| snapshots(rank, |_| MIB).take(100);
        for rank in 1..5 {
            for other in 0..rank {
                let coincides = |at: &u64| points(other).any(|it| it.abs_diff(*at) < 4 * MIB);
                assert!(!points(rank).take(5).any(|at| coincides(&at)));
                assert!(points(rank).filter(coincides).count() <= 100 / 8);
            }
        }
    }

    #[test]
    fn the_log_grows_only_as_far_as_memory_and_restart_time_allow() {
        let longest = |memory| trigger(memory).threshold(u64::MAX, 0) / MIB;
        assert_eq!(longest(None), 512);
        assert_eq!(longest(Some(1_036 * MIB)), 128 - 16, "less the history");
        assert_eq!(longest(Some(512 * MIB)), 64);
    }

    #[test]
    fn only_what_comes_after_the_snapshot_counts() {
        let mut progress = Progress::default();
        assert_eq!(bytes_after_snapshot(&progress), 0, "before it is known");
        progress.last = Some(999);
        progress.log_bytes = 8_000;
        assert_eq!(bytes_after_snapshot(&progress), 8_000, "without a snapshot");
        progress.snapshot = Some(749);
        assert_eq!(bytes_after_snapshot(&progress), 2_000);
        progress.purged = Some(499);
        progress.log_bytes = 4_000;
        assert_eq!(bytes_after_snapshot(&progress), 2_000, "after a purge");
        progress.snapshot = progress.last;
        progress.purged = progress.last;
        assert_eq!(bytes_after_snapshot(&progress), 0, "after all of it");
    }

    #[test]
    fn many_entries_before_the_snapshot_are_removed() {
        let mut progress = Progress::default();
        assert_eq!(purge_by_count(&progress, 0), None, "without a snapshot");
        progress.snapshot = Some(799);
        assert_eq!(purge_by_count(&progress, 800), None);
        assert_eq!(purge_by_count(&progress, 100), Some(699));
        progress.purged = Some(699);
        assert_eq!(purge_by_count(&progress, 100), None, "after that");
    }

    #[test]
    fn long_entries_before_the_snapshot_are_removed() {
        let mut progress = Progress {
            last: Some(999),
            log_bytes: 8_000,
            ..Progress::default()
        };
        assert_eq!(purge_by_bytes(&progress, 1), None, "without a snapshot");
        progress.snapshot = Some(799);
        assert_eq!(purge_by_bytes(&progress, 6_400), None);
        assert_eq!(purge_by_bytes(&progress, 800), Some(699));
        progress.purged = Some(699);
        progress.log_bytes = 2_400;
        assert_eq!(purge_by_bytes(&progress, 800), None, "after that");
    }
}
