//! Whether a member serves, and which of the others are missing.
//!
//! The log and the status both read this, and the metrics and all views read the status. So they
//! agree.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Mutex, PoisonError};

use tokio::time::Instant;

use super::Shared;
use super::catch_up::CatchUp;
use super::raft::{Consensus, Progress};
use super::raft_state::{RaftRole, RaftState};
use crate::service::{Obstacle, PeerStatus, RoleName};
use crate::types::{MemberId, Term};

/// A member's view of itself and the others.
#[derive(Debug)]
pub(super) struct Diagnosis {
    /// Its role, or why it serves no client.
    pub(super) role: Result<RoleName, Outage>,
    /// Whether it has applied what is committed. A leader has.
    pub(super) is_caught_up: bool,
    pub(super) peers: Vec<PeerStatus>,
}

/// Why a member serves no client.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Outage {
    #[error("it belongs to no cluster yet")]
    NoCluster,
    #[error("{}", Obstacle::Removed)]
    Removed,
    #[error("the disk has stalled")]
    Stalled,
    /// With the members that it does not reach.
    #[error("there is no leader: {}", why_leaderless(.0))]
    NoLeader(Vec<String>),
}

fn why_leaderless(unreachable: &[String]) -> String {
    if unreachable.is_empty() {
        let why = "an election is under way, or a slow disk or a firewall hinders replication";
        return why.to_owned();
    }
    let unreachable = unreachable.join(", ");
    format!("an election needs a majority, and this member cannot reach {unreachable}")
}

/// The progress of this member, and that of its followers.
#[derive(Debug, Default)]
pub(super) struct Replicas(Mutex<BTreeMap<MemberId, (Session, CatchUp)>>);

/// A term, and when the connection was opened. In a new one, a replica must catch up anew.
type Session = (Term, Option<Instant>);

impl Shared {
    pub(super) fn diagnose(&self) -> Diagnosis {
        let state = self.raft_state.borrow().clone();
        let Some(consensus) = self.consensus.get() else {
            let is_loading = self.cluster.borrow().is_some();
            let outage = is_loading.then_some(Outage::NoLeader(Vec::new()));
            return Diagnosis {
                role: Err(outage.unwrap_or(Outage::NoCluster)),
                is_caught_up: false,
                peers: Vec::new(),
            };
        };
        let progress = consensus.progress();
        let role = self.role(consensus, &state, &progress);
        let leads = role == Some(RoleName::Leader);
        let mut replicas = self
            .replicas
            .0
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let mut earlier = std::mem::take(&mut *replicas);
        let mut is_in_sync = |member, connected_at, reached| {
            let (now, session) = (Instant::now(), (state.term, connected_at));
            let known = earlier.remove(&member).filter(|(of, _)| *of == session);
            let mut replica =
                known.map_or_else(|| CatchUp::new(now, progress.committed), |it| it.1);
            let is_in_sync = replica.observe(now, reached, progress.committed, self.timeouts.reply);
            replicas.insert(member, (session, replica));
            is_in_sync
        };
        let is_caught_up = leads || role.is_some() && is_in_sync(self.me, None, progress.applied);
        let others = state.membership.members.iter();
        let peers = others
            .filter(|(id, _)| **id != self.me)
            .map(|(&member, listed)| {
                let contact = consensus.contact(member);
                let problem = match &contact {
                    Err(why) => Some(format!("is unreachable: {why}")),
                    Ok(_) if !leads => None,
                    Ok(it) if !it.follows => {
                        Some("is not in sync: it accepts no entries".to_owned())
                    }
                    Ok(it) if is_in_sync(member, Some(it.connected_at), it.matched) => None,
                    Ok(_) => Some("is not in sync: it is catching up".to_owned()),
                };
                let moved = self.addresses.of(member);
                PeerStatus {
                    member,
                    address: moved.as_ref().unwrap_or(listed).to_string(),
                    is_reachable: contact.is_ok(),
                    problem,
                }
            });
        let peers: Vec<_> = peers.collect();
        Diagnosis {
            role: role.ok_or_else(|| self.outage(consensus, &peers)),
            is_caught_up,
            peers,
        }
    }

    /// The role in which this member serves clients.
    fn role(
        &self,
        consensus: &Consensus,
        state: &RaftState,
        progress: &Progress,
    ) -> Option<RoleName> {
        // It relays requests on its own connection to the leader.
        let is_cut_off = state.leader.is_some_and(|it| consensus.is_disconnected(it));
        let is_led = self.hears_leader() && !is_cut_off;
        let (role, serves) = match state.role {
            RaftRole::Leader => (
                RoleName::Leader,
                progress.is_followed() && consensus.has_connected_majority(),
            ),
            RaftRole::Follower => (RoleName::Follower, is_led),
            RaftRole::Learner => (RoleName::Learner, is_led),
        };
        (serves && !consensus.is_stalled()).then_some(role)
    }

    fn outage(&self, consensus: &Consensus, peers: &[PeerStatus]) -> Outage {
        if self.is_removed.load(Ordering::Relaxed) {
            return Outage::Removed;
        }
        if consensus.is_stalled() {
            return Outage::Stalled;
        }
        let unreachable = peers.iter().filter(|peer| !peer.is_reachable);
        let named = unreachable.map(|peer| format!("{} at {}", peer.member, peer.address));
        Outage::NoLeader(named.collect())
    }
}
