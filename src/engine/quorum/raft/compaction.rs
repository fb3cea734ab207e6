//! The steps of log compaction. The engine decides when to take them.

use std::ops::RangeBounds;

use super::{Consensus, Stopped};
use crate::types::MemberId;

impl Consensus {
    /// Begins to write a snapshot, unless one is being written.
    pub(in crate::engine::quorum) async fn compact(&self) -> Result<(), Stopped> {
        Ok(self.raft.trigger().snapshot().await?)
    }

    /// Removes the log up to the entry `last`, which a snapshot includes. A leader postpones that
    /// while it is sending any of those entries.
    pub(in crate::engine::quorum) async fn purge(&self, last: u64) -> Result<(), Stopped> {
        Ok(self.raft.trigger().purge_log(last).await?)
    }

    /// The members to which this leader is replicating, each with the last entry that it has or is
    /// getting in a snapshot.
    pub(in crate::engine::quorum) fn replicated(&self) -> impl Iterator<Item = (MemberId, u64)> {
        self.members().into_iter().filter_map(|it| {
            let sent = self.sent_snapshots.to(it.member);
            let last = self.matched(it.member).max(sent.last)?;
            // On a slow network, a snapshot delays the heartbeats.
            let is_active = sent.is_in_flight()
                || self.is_followed_by(it.member) && !self.is_disconnected(it.member);
            is_active.then_some((it.member, last))
        })
    }

    /// Ends the replication that postpones a purge up to `last`. Those members then get a snapshot.
    pub(in crate::engine::quorum) fn disconnect_members_before(&self, last: u64) {
        let members = self.members();
        if members.iter().any(|it| it.leads) {
            let ids = members.iter().map(|it| it.member);
            for member in ids.filter(|it| self.matched(*it) < Some(last)) {
                self.links.reset(member);
            }
        }
    }

    /// The memory that the entries with these indices take, in bytes.
    pub(in crate::engine::quorum) fn log_memory(&self, indices: impl RangeBounds<u64>) -> u64 {
        self.log.memory_of(indices)
    }

    /// The last entry to remove, so that those up to `through` take at most `bytes`.
    pub(in crate::engine::quorum) fn excess(&self, through: u64, bytes: u64) -> Option<u64> {
        self.log.excess(through, bytes)
    }

    /// Waits until the log has grown noticeably. Only one task may wait.
    pub(in crate::engine::quorum) async fn log_grown(&self) {
        self.log.grown().await;
    }
}
