//! The heartbeats of a leader: periodic, and on demand for `ReadIndex`.
//!
//! A leader that cannot commit sends no heartbeats, because they would prevent an election.
//!
//! openraft's own `ReadIndex` is not used, because its heartbeats pass through the follower's Raft
//! task, which may be waiting for the disk.

use std::collections::BTreeSet;
use std::convert::Infallible;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::Fatal;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::types::Types;
use super::{Consensus, Stopped};
use crate::engine::quorum::entry::Membership;
use crate::engine::quorum::protocol::{Append, Appended, Vote};
use crate::rpc::without_deadline;
use crate::transport::Addr;
use crate::types::{MemberId, Term};

/// This member's current vote and membership, as read from openraft.
pub(super) struct Own {
    pub(super) vote: Vote,
    membership: Membership,
}

impl Consensus {
    /// Sends heartbeats whenever this member leads, and hands over if another would serve better.
    pub(super) async fn send_heartbeats(&self) -> Result<Infallible, Stopped> {
        loop {
            sleep(self.timeouts.heartbeat).await;
            self.limit_handover();
            let Some(term) = self.leading_term() else {
                continue;
            };
            if let Some(why) = self.handicap()
                && let Some(next) = self.successor()
                && self.can_take_over(next.member)
            {
                tracing::warn!("handing over to member {}: {why}", next.member);
                self.health.note_handover();
                self.hand_over(next.member).await?;
            } else if self.can_lead() {
                self.elections.note_leader(term, self.me);
                self.raft.trigger().heartbeat().await?;
            }
        }
    }

    /// Whether this member's disk works, and the member reaches a majority.
    pub(super) fn can_lead(&self) -> bool {
        !self.is_stalled() && self.reaches_majority()
    }

    pub(super) fn reaches_majority(&self) -> bool {
        self.is_majority(|member| self.links.reaches(member))
    }

    /// Whether this member and the others that `agree` are a majority.
    pub(super) fn is_majority(&self, agree: impl Fn(MemberId) -> bool) -> bool {
        self.is_quorum(|id| id == self.me || agree(id))
    }

    pub(super) fn is_quorum(&self, includes: impl Fn(MemberId) -> bool) -> bool {
        let membership = self
            .raft
            .server_metrics()
            .borrow_watched()
            .membership_config
            .clone();
        membership
            .membership()
            .get_joint_config()
            .iter()
            .all(|voters| {
                let agreeing = voters.iter().filter(|id| includes(**id));
                2 * agreeing.count() > voters.len()
            })
    }

    /// Asks a majority whether this member leads in `term`: true if it did after the call.
    pub(in crate::engine::quorum) async fn confirm(&self, term: Term) -> bool {
        if !self.can_lead() {
            return false;
        }
        let leader = Vote {
            term,
            candidate: self.me,
            is_elected: true,
        };
        let own = self.own().await.ok().filter(|own| own.vote == leader);
        let Some(Own { membership, .. }) = own else {
            return false;
        };
        if self.has_handed_over(term) {
            return false;
        }
        let others = self.other_voters(&membership);
        let mut asked: FuturesUnordered<_> =
            others
                .map(|(id, address)| async move {
                    self.follows(id, address, leader).await.then_some(id)
                })
                .collect();
        let mut followers = BTreeSet::from([self.me]);
        while !membership.is_majority(&followers) {
            match asked.next().await {
                Some(follower) => followers.extend(follower),
                None => return false,
            }
        }
        true
    }

    pub(super) async fn own(&self) -> Result<Own, Fatal<Types>> {
        // openraft's `with_raft_state` would log an error whenever its caller is cancelled.
        let (tell, own) = oneshot::channel();
        let asked = self.raft.external_request(|state| {
            let _ = tell.send(Own {
                vote: (*state.vote_ref()).into(),
                membership: state.membership_state.effective().membership().into(),
            });
        });
        asked.await?;
        own.await.map_err(|_| self.cause_of_stop())
    }

    pub(super) fn other_voters<'a>(
        &self,
        membership: &'a Membership,
    ) -> impl Iterator<Item = (MemberId, &'a Addr)> {
        let others = membership
            .members
            .iter()
            .map(|(id, address)| (*id, address));
        others.filter(|(id, _)| *id != self.me && membership.votes(*id))
    }

    /// Whether a member follows a leader, and not one of a later term.
    async fn follows(&self, member: MemberId, address: &Addr, leader: Vote) -> bool {
        let heartbeat = Append {
            leader,
            previous: None,
            entries: Vec::new(),
            committed: None,
        };
        let link = self.links.to(member, address);
        let Ok(client) = link.client().await else {
            return false;
        };
        let answered = timeout(
            self.timeouts.reply,
            client.append(without_deadline(), heartbeat),
        )
        .await;
        matches!(answered, Ok(Ok(Ok(Appended::Done))))
    }
}
