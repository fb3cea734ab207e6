//! Verifies that this server is still a member, and is listed at its current address.
//!
//! The leader dials a member that has moved at its old address, and does not dial a member that was
//! removed. In both cases the member would only notice silence. So a member that hears from no
//! leader, or whose address differs from that in the membership, asks the leader. Silence has a
//! third cause: the leader joined while this member was down, and is not trusted yet. So the member
//! also fetches the current membership from its peers.
//!
//! A member also asks at once when the leader's connection ends. If it was removed, its clients
//! cannot renew their leases until it sends them elsewhere.

use std::future::pending;
use std::iter::once;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::{FutureExt as _, join_all, try_join};
use tokio::time::timeout;

use super::Shared;
use super::raft_state::RaftState;
use crate::administration::{self, ReachError, Refused, Roster};
use crate::engine::EngineFailure;
use crate::rpc::{DialError, Rejection, without_deadline};
use crate::transport::Addr;

/// How often a member checks its own membership.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Shared {
    /// Bootstraps a cluster if this member is to do so, and keeps verifying the membership.
    pub(super) async fn maintain_membership(&self) -> EngineFailure {
        let bootstrap = async {
            if let Some(servers) = &self.bootstrap_list {
                self.bootstrap(servers).await;
            }
            pending().await
        };
        tokio::select! {
            biased;
            failure = self.verify_membership() => failure,
            never = bootstrap => never,
        }
    }

    /// Asks the leader whenever this member may have been moved or removed. Returns if another
    /// server runs on a copy of the data directory, because the two would cast conflicting votes.
    async fn verify_membership(&self) -> EngineFailure {
        let mut logged = None;
        loop {
            let disconnected = timeout(CHECK_INTERVAL, self.leader_disconnected.notified());
            let may_be_removed = disconnected.await.is_ok() || self.is_removed();
            let raft_state = self.raft_state.borrow().clone();
            if self.is_followed() {
                self.provisional.clear();
            } else if !self.hears_leader() {
                self.provisional.note_leaderless();
            }
            let answer = if self.is_active_member(&raft_state) && !may_be_removed {
                Some(Ok(()))
            } else if raft_state.membership.members.is_empty() {
                // This member has no log yet. The leader will soon send the log, provided that this
                // member trusts the leader.
                self.learn_members().await;
                None
            } else {
                self.ask_peers().await
            };
            let Some(answer) = answer else { continue };
            let is_removed = answer == Err(Refused::Unknown(self.me));
            self.is_removed.store(is_removed, Ordering::Relaxed);
            let refused = answer.err();
            if let Some(copied @ (Refused::Copied { .. } | Refused::StaleCopy(_))) = refused {
                return EngineFailure(copied.to_string());
            }
            if refused != logged {
                if let Some(refused) = &refused {
                    self.report_refusal(refused);
                }
                logged = refused;
            }
        }
    }

    pub(super) fn is_removed(&self) -> bool {
        self.is_removed.load(Ordering::Relaxed)
    }

    fn is_active_member(&self, raft_state: &RaftState) -> bool {
        let members = &raft_state.membership.members;
        let has_leader = self.is_followed() || self.hears_leader();
        has_leader && members.get(&self.me) == Some(&self.address)
    }

    /// Whether this member leads a majority. Its role says too little: nobody tells a leader that
    /// was replaced and then removed.
    fn is_followed(&self) -> bool {
        let consensus = self.consensus.get();
        consensus.is_some_and(|it| it.progress().is_followed())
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

    /// The addresses of all other members that are known, trusted provisionally or not.
    fn others(&self) -> Vec<Addr> {
        let mut members = self.known_members();
        members.extend(self.provisional.members());
        members.remove(&self.me);
        members.into_values().collect()
    }

    /// Provisionally trusts the members that peers list in newer entries. Returns whether most
    /// peers deny this member access: a few may do so only because they lag.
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
            self.timeouts.reach,
            administration::connect(&self.network, address),
        )
        .await??;
        let theirs = timeout(self.timeouts.reach, client.roster(without_deadline())).await??;
        let own = self.roster();
        if theirs.cluster == own.cluster && theirs.entry > own.entry {
            self.provisional.add(theirs.members);
        }
        Ok(())
    }

    /// Explains why most peers deny this member access: it has moved to another host, or was
    /// removed.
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

    /// Asks the leader about this member, and learns the members from all peers meanwhile.
    async fn ask_peers(&self) -> Option<Result<(), Refused>> {
        // The news of a removal must not wait for a silent peer.
        let asking = self.ask_leader().map(|answer| match answer {
            Some(Err(removed @ Refused::Unknown(_))) => Err(removed),
            answer => Ok(answer),
        });
        match try_join(asking, self.learn_members().map(Ok)).await {
            Err(removed) => Some(Err(removed)),
            Ok((None, is_denied)) => is_denied.then(|| Err(self.why_denied())),
            Ok((answer, _)) => answer,
        }
    }

    /// Returns the leader's answer; none if no leader answers.
    async fn ask_leader(&self) -> Option<Result<(), Refused>> {
        let leader = self.raft_state.borrow().leader;
        let leader = leader.filter(|_| self.hears_leader());
        let first = leader.and_then(|it| self.addresses.of(it));
        let mut others = self.others();
        others.sort_by_key(|it| Some(it) != first.as_ref());
        for address in others.into_iter().chain(once(self.address.clone())) {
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

    /// Returns the answer of a server of this cluster. Any other server may have taken the address
    /// of a lost member.
    async fn ask_at(&self, address: &Addr) -> Option<Result<(), Refused>> {
        let connecting = administration::connect(&self.network, address);
        let client = timeout(self.timeouts.reach, connecting).await.ok()?.ok()?;
        // The timeout is doubled, because the leader first looks for a copy of this member at its
        // old address.
        let located = client.locate(without_deadline(), self.me, self.address.clone());
        let replies = try_join(client.describe(without_deadline()), located);
        let (it, answer) = timeout(2 * self.timeouts.reach, replies).await.ok()?.ok()?;
        (it.cluster == *self.cluster.borrow()).then_some(answer)
    }

    fn report_refusal(&self, refused: &Refused) {
        let me = self.me;
        let address = &self.address;
        match refused {
            Refused::Unknown(_) => self.report_removal(),
            Refused::Unreachable { why, .. } => tracing::error!(
                "the other members cannot reach member {me} at {address}: {why}; if the address \
                 is wrong, correct --advertise"
            ),
            refused => tracing::warn!("member {me} is not known at {address} yet: {refused}"),
        }
    }
}
