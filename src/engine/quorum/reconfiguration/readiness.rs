//! Decides on which members a removal or a transfer may rely.
//!
//! What the leader already knows proves too little. In a quiet cluster, a member that has just
//! exited has the whole log, and has replied lately. A member whose sync hangs answers heartbeats.
//! So a member must sync a new entry. A draining member still does, so each is also probed.

use std::sync::atomic::Ordering;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep, timeout};

use super::{Administrator, POLL_INTERVAL};
use crate::administration::Refused;
use crate::engine::quorum::entry::Entry;
use crate::engine::quorum::protocol::Candidacy;
use crate::engine::quorum::raft::Consensus;
use crate::rpc::without_deadline;
use crate::types::MemberId;

impl Administrator {
    /// Counts the `members` that are not stopping and sync a new entry, up to a majority of them.
    pub(super) async fn count_ready(&self, members: &[MemberId]) -> Result<usize, Refused> {
        let consensus = self.leading()?;
        // A new leader may reject the entry before its first commit.
        let established = timeout(self.0.timeouts.reply, consensus.until_established()).await;
        established.map_err(|_| Refused::Unfollowed)?;
        let last = consensus.progress().last;
        let term = self.raft_state().term;
        // A rejected entry needs no handling, as no member confirms it.
        let proposed = consensus.propose(term, Entry::Blank.encode(), || {}).await;
        proposed.map_err(|_| Refused::NotLeader { leader: None })?;
        let begun = Instant::now();
        let until_ready = |member: &MemberId| self.until_ready(consensus, *member, last);
        let mut pending: FuturesUnordered<_> = members.iter().map(until_ready).collect();
        let is_majority = |count| 2 * count > members.len();
        loop {
            let _ = timeout(POLL_INTERVAL, pending.next()).await;
            let ready = members.len() - pending.len();
            let mut responding = self.leading()?.members();
            responding.retain(|it| it.answers && members.contains(&it.member));
            // Even silent members get a moment, because a new leader has not heard from all yet.
            let limit = if is_majority(responding.len()) {
                self.0.timeouts.reply
            } else {
                self.0.timeouts.contact
            };
            if is_majority(ready) || begun.elapsed() >= limit {
                return Ok(ready);
            }
        }
    }

    /// Waits until a member keeps running, and has an entry after `last` on disk.
    async fn until_ready(&self, consensus: &Consensus, member: MemberId, last: Option<u64>) {
        while !self.keeps_running(consensus, member).await {
            sleep(POLL_INTERVAL).await;
        }
        while consensus.matched(member) <= last {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether a member replies that it is not stopping: see [`Candidacy::PROBE`].
    async fn keeps_running(&self, consensus: &Consensus, member: MemberId) -> bool {
        if member == self.0.me {
            return !self.0.is_stopping.load(Ordering::Relaxed);
        }
        let Some(address) = self.0.addresses.of(member) else {
            return false;
        };
        let link = consensus.link_to(member, &address);
        let Ok(client) = link.client().await else {
            return false;
        };
        let probe = Candidacy::new(Candidacy::PROBE, self.0.me, None);
        let reply = client.pre_vote(without_deadline(), probe).await;
        matches!(reply, Ok(Ok(ballot)) if ballot.last.is_some())
    }
}
