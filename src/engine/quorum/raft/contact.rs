//! The state of the link and of replication to each peer, for the status and the expiry of leases.
//! Consensus does not use it.

use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::Instant;

use super::Consensus;
use crate::types::{ClusterId, MemberId};

/// The contact with a member that replies.
#[derive(Debug, Clone, Copy)]
pub(in crate::engine::quorum) struct Contact {
    pub(in crate::engine::quorum) connected_at: Instant,
    /// Whether it accepts this member as leader.
    pub(in crate::engine::quorum) follows: bool,
    /// The last entry that it has acknowledged to this leader.
    pub(in crate::engine::quorum) matched: Option<u64>,
}

impl Consensus {
    /// Returns the contact with a member, or why there is none.
    pub(in crate::engine::quorum) fn contact(&self, member: MemberId) -> Result<Contact, String> {
        let connected_at = self.links.health(member).and_then(|it| it.connected_at);
        let Some(connected_at) = connected_at.filter(|_| self.links.reaches(member)) else {
            let error = self.links.dial_error(member);
            return Err(error.unwrap_or_else(|| "it does not reply".to_owned()));
        };
        let follows = self.is_followed_by(member);
        let metrics = self.raft.data_metrics();
        let metrics = metrics.borrow_watched();
        let matched = metrics
            .replication
            .as_ref()
            .and_then(|it| *it.get(&member)?);
        Ok(Contact {
            connected_at,
            follows,
            matched: matched.map(|at| at.index),
        })
    }

    /// Whether the connection to a member is closed. That shows at once that a process has died,
    /// while its last reply still counts as recent.
    pub(in crate::engine::quorum) fn is_disconnected(&self, member: MemberId) -> bool {
        let health = self.links.health(member);
        health.is_some_and(|health| health.connected_at.is_none())
    }

    /// Whether a server of another cluster has the address of a member.
    pub(in crate::engine::quorum) fn is_displaced(&self, member: MemberId) -> bool {
        let health = self.links.health(member);
        health.is_some_and(|health| health.is_in_other_cluster)
    }

    /// The cluster that has the address of `member`, if the members that this one still reaches
    /// are no majority. With a majority, they are only between two leaders.
    pub(in crate::engine::quorum) fn displaced_by(&self, member: MemberId) -> Option<ClusterId> {
        let other = self.links.health(member)?.other_cluster;
        other.filter(|_| !self.reaches_majority())
    }

    pub(in crate::engine::quorum) fn has_connected_majority(&self) -> bool {
        self.is_majority(|member| !self.is_disconnected(member))
    }
}
