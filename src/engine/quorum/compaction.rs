//! Log compaction: decides when to write a snapshot, and how much of the log to keep before it.
//!
//! A snapshot writes the whole state. At fixed intervals, a growing state would cost a quadratic
//! number of bytes. So a snapshot is due only when the log has grown by the size of the last
//! snapshot.
//!
//! The log is also kept in memory, and its sizes here are those in memory. It has the budget that a
//! pair has for unacknowledged commands: a quarter for entries before the snapshot, a half for
//! those after it, and a quarter for those that arrive while the next snapshot is written.
//!
//! A leader also keeps the entries that a member needs to catch up. Otherwise a member whose
//! snapshot takes longer than the interval between two would get one after another. A member may be
//! slower than the load for good, so those entries must fit into that budget, and on the disk.

use std::convert::Infallible;
use std::time::Duration;

use tokio::time::timeout;

use super::Shared;
use super::disk::SnapshotFile;
use super::raft::{Consensus, Progress, Stopped};
use super::storage::Compaction;
use crate::config::Limits;

/// How often to check a log that hardly grows, as a snapshot may have been completed.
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
        let max_bytes = (limits.unacked_bytes() / 2).min(min_bytes * MAX_GROWTH);
        Self {
            min_bytes: min_bytes.min(max_bytes),
            max_bytes,
        }
    }

    /// Returns after how many bytes of log the next snapshot is due. `rank` counts the members with
    /// a lower id.
    fn threshold(self, snapshot_bytes: u64, rank: usize) -> u64 {
        let bytes = snapshot_bytes.clamp(self.min_bytes, self.max_bytes);
        bytes * SHARES[rank % SHARES.len()] / SHARES[0]
    }
}

/// Returns up to how many bytes of log a leader keeps for a member that is behind.
///
/// A member that is faster than the load receives a snapshot before the log has grown by as much.
/// That snapshot may already be a whole interval old, plus the time to write the next. The manual's
/// rule for disk space depends on this bound.
fn catch_up_budget(snapshot_bytes: u64, log_bytes: u64, limits: &Limits) -> u64 {
    let interval = Trigger::new(log_bytes, limits).threshold(snapshot_bytes, 0);
    let on_disk = snapshot_bytes.max(log_bytes) + interval + log_bytes;
    on_disk.min(limits.unacked_bytes())
}

/// Keeps the log small: writes a snapshot whenever one is due, and removes what is more than
/// `log_bytes` or `kept_entries` before it.
pub(super) async fn compact(
    consensus: &Consensus,
    member: &Shared,
    Compaction {
        log_bytes,
        kept_entries,
    }: Compaction,
    limits: &Limits,
) -> Result<Infallible, Stopped> {
    let trigger = Trigger::new(log_bytes, limits);
    let kept_bytes = log_bytes.min(limits.unacked_bytes() / 4);
    loop {
        let _ = timeout(CHECK_INTERVAL, consensus.log_grown()).await;
        let progress = consensus.progress();
        let by_bytes = progress
            .snapshot
            .and_then(|last| consensus.excess(last, kept_bytes));
        if let Some(last) = by_bytes.max(purge_by_count(&progress, kept_entries)) {
            let budget = catch_up_budget(snapshot_bytes(member), log_bytes, limits);
            let last = limit_purge(consensus, member, last, budget);
            consensus.purge(last).await?;
            if consensus.log_memory(..) > budget {
                consensus.disconnect_members_before(last);
            }
        }
        let after_snapshot = progress.snapshot.map_or(0, |last| last + 1);
        let is_due = if member.health.is_snapshot_unreadable() {
            member.health.is_rewrite_due()
        } else {
            consensus.log_memory(after_snapshot..) >= threshold_of(member, trigger)
        };
        if is_due {
            consensus.compact().await?;
        }
    }
}

/// Returns how far to purge, up to `last`, so that each member keeps the entries that it lacks if
/// they fit into `budget`.
fn limit_purge(consensus: &Consensus, member: &Shared, last: u64, budget: u64) -> u64 {
    let purged = consensus.progress().purged.unwrap_or(0);
    let at_risk = consensus
        .replicated()
        .filter(|(_, reached)| (purged..last).contains(reached));
    let mut limit = last;
    for (id, reached) in at_risk {
        if consensus.log_memory(reached + 1..) <= budget {
            limit = limit.min(reached);
            continue;
        }
        let warning = format!("member {id} needs a new snapshot");
        if let Some(skipped) = member.warnings.pass(&warning) {
            tracing::warn!(
                "{warning}: the entries that it lacks exceed the {} MiB that the snapshot's size \
                 and --max-memory allow for the log. If this repeats, check the member's network \
                 and disk, or lower the load{skipped}",
                budget >> 20
            );
        }
    }
    limit
}

fn threshold_of(member: &Shared, trigger: Trigger) -> u64 {
    let snapshot_bytes = snapshot_bytes(member);
    let state = member.raft_state.borrow();
    let rank = state.membership.members.range(..member.me).count();
    trigger.threshold(snapshot_bytes, rank)
}

fn snapshot_bytes(member: &Shared) -> u64 {
    let snapshot = member.storage.snapshots().current();
    snapshot.as_ref().map_or(0, SnapshotFile::bytes)
}

/// Returns the last entry to remove, so that at most `most` entries stay before the snapshot.
fn purge_by_count(progress: &Progress, most: u64) -> Option<u64> {
    let last = progress.snapshot?.checked_sub(most);
    last.filter(|_| last > progress.purged)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn limits(memory: Option<u64>) -> Limits {
        Limits {
            memory,
            ..Limits::default()
        }
    }

    fn trigger(memory: Option<u64>) -> Trigger {
        Trigger::new(64 * MIB, &limits(memory))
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
        assert_eq!(
            longest(Some(1_036 * MIB)),
            (128 - 16) / 2,
            "less the history"
        );
        assert_eq!(longest(Some(512 * MIB)), 27);
        assert_eq!(trigger(Some(64 * MIB)).threshold(0, 0) / MIB, 2);
    }

    #[test]
    fn the_log_for_a_member_that_is_behind_fits_both_disk_and_memory() {
        let log_bytes = Compaction::default().log_bytes;
        let budget = |snapshot, memory| catch_up_budget(snapshot, log_bytes, &limits(memory)) / MIB;
        assert_eq!(budget(MIB, None), 192);
        assert_eq!(budget(1_000 * MIB, None), 1_000 + 512 + 64);
        assert_eq!(budget(MIB, Some(64_000 * MIB)), 192);
        assert_eq!(budget(MIB, Some(512 * MIB)), 54);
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
}
