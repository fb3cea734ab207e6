//! Finds out whether a member was moved or removed.
//!
//! The leader dials a member that has moved at its old address, and does not dial one that was
//! removed. Neither would ever learn why. So a member that receives nothing, or whose address
//! differs from the one in the membership, asks the leader. It may also receive nothing because it
//! slept while the leader joined, and does not trust it. So it asks who the members are now, too.

use std::future::pending;
use std::iter::once;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::{join, join_all};
use tokio::time::{sleep, timeout};

use super::Shared;
use super::raft_state::{RaftRole, RaftState};
use crate::administration::{self, ReachError, Refused, Roster};
use crate::engine::EngineFailure;
use crate::rpc::{DialError, Rejection, unhurried};
use crate::service::Obstacle;
use crate::transport::Addr;

/// How often a member checks its own membership.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Shared {
    /// Bootstraps a cluster of the `initial` servers, if any, and keeps this member's place in it.
    pub(super) async fn take_place(&self, initial: Option<Vec<Addr>>) -> EngineFailure {
        let bootstrap = async {
            if let Some(servers) = &initial {
                self.bootstrap(servers).await;
            }
            pending().await
        };
        tokio::select! {
            biased;
            failure = self.keep_place() => failure,
            never = bootstrap => never,
        }
    }

    /// Asks the leader whenever this member may have been moved or removed. Ends if another server
    /// runs with the same data, because the two would make promises that contradict each other.
    async fn keep_place(&self) -> EngineFailure {
        let mut told = None;
        loop {
            sleep(CHECK_INTERVAL).await;
            let raft_state = self.raft_state.borrow().clone();
            if self
                .consensus
                .get()
                .is_some_and(|it| it.progress().is_followed())
            {
                self.admission.forget_introductions();
            } else if !self.hears_leader() {
                self.admission.note_leaderless();
            }
            let answer = if self.has_place(&raft_state) {
                Some(Ok(()))
            } else if raft_state.membership.members.is_empty() {
                // The leader will soon send the log, if this member trusts it.
                self.learn_members().await;
                None
            } else {
                let (answer, is_denied) = join(self.ask_for_place(), self.learn_members()).await;
                answer.or_else(|| is_denied.then(|| Err(self.why_denied())))
            };
            let Some(answer) = answer else { continue };
            let is_removed = answer == Err(Refused::Unknown(self.me));
            self.is_removed.store(is_removed, Ordering::Relaxed);
            let refused = answer.err();
            if let Some(copied @ Refused::Copied { .. }) = refused {
                return EngineFailure(copied.to_string());
            }
            if refused != told {
                if let Some(refused) = &refused {
                    self.report(refused);
                }
                told = refused;
            }
        }
    }

    fn has_place(&self, raft_state: &RaftState) -> bool {
        let members = &raft_state.membership.members;
        let is_called = raft_state.role == RaftRole::Leader || self.hears_leader();
        is_called && members.get(&self.me) == Some(&self.address)
    }

    /// The members in this member's log.
    pub(super) fn roster(&self) -> Roster {
        let entry = self.raft_state.borrow().membership_at;
        let cluster = *self.cluster.borrow();
        Roster {
            cluster,
            entry: entry.map(|at| (at.term, at.index)),
            members: self.known_members(),
        }
    }

    /// The addresses of the other members that this one knows of.
    fn others(&self) -> Vec<Addr> {
        let mut members = self.known_members();
        members.extend(self.admission.introduced());
        members.remove(&self.me);
        members.into_values().collect()
    }

    /// Trusts the members that others list in newer entries. Returns whether most of the others
    /// deny this member access, which a few may do only because they lag.
    async fn learn_members(&self) -> bool {
        let others = self.others();
        let replies = join_all(others.iter().map(|it| self.learn_members_at(it))).await;
        let denials = replies.iter().filter(|reply| {
            matches!(
                reply,
                Err(ReachError::Dial(DialError::Rejected(Rejection::NotAdmin)))
            )
        });
        2 * denials.count() > others.len()
    }

    async fn learn_members_at(&self, address: &Addr) -> Result<(), ReachError> {
        let client = timeout(
            self.reach_timeout(),
            administration::connect(&self.network, address),
        )
        .await??;
        let theirs = timeout(self.reach_timeout(), client.roster(unhurried())).await??;
        let own = self.roster();
        if theirs.cluster == own.cluster && theirs.entry > own.entry {
            self.admission.introduce(theirs.members);
        }
        Ok(())
    }

    /// Why the other members do not count this host as that of a member.
    fn why_denied(&self) -> Refused {
        match self.addresses.of(self.me) {
            Some(listed) if listed != self.address => Refused::Unreachable {
                address: self.address.clone(),
                why: "its new host is not trusted until an administrator runs `lockc members \
                      init` with the current addresses"
                    .to_owned(),
            },
            _ => Refused::Unknown(self.me),
        }
    }

    /// Returns the leader's answer; none if no leader answers.
    async fn ask_for_place(&self) -> Option<Result<(), Refused>> {
        for address in self.others().into_iter().chain(once(self.address.clone())) {
            let answer = match self.ask_at(&address).await {
                Some(Err(Refused::NotLeader {
                    leader: Some(leader),
                })) => self.ask_at(&leader).await,
                answer => answer,
            };
            if !matches!(answer, None | Some(Err(Refused::NotLeader { .. }))) {
                return answer;
            }
        }
        None
    }

    async fn ask_at(&self, address: &Addr) -> Option<Result<(), Refused>> {
        let connecting = administration::connect(&self.network, address);
        let client = timeout(self.reach_timeout(), connecting).await.ok()?.ok()?;
        // The leader first looks for a copy of this member at its old address.
        let located = client.locate(unhurried(), self.me, self.address.clone());
        timeout(2 * self.reach_timeout(), located).await.ok()?.ok()
    }

    fn report(&self, refused: &Refused) {
        let (me, address) = (self.me, &self.address);
        match refused {
            Refused::Unknown(_) => self.report_removal(),
            Refused::Unreachable { why, .. } => tracing::error!(
                "the other members cannot reach member {me} at {address}: {why}; if the address \
                 is wrong, correct --advertise"
            ),
            refused => tracing::warn!("member {me} is not known at {address} yet: {refused}"),
        }
    }

    pub(super) fn report_removal(&self) {
        tracing::error!(
            "member {} no longer participates: {}",
            self.me,
            Obstacle::Removed
        );
    }
}
