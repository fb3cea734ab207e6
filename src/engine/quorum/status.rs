//! The status of a member: whether it serves clients, and which peers are unreachable or behind.
//!
//! The log, the metrics and all views derive from one [`Diagnosis`], so they agree.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use super::disk::SnapshotFile;
use super::raft::{Consensus, Progress};
use super::raft_state::{RaftRole, RaftState};
use super::{QuorumHandle, Shared};
use crate::administration::OtherCluster;
use crate::poison::locked;
use crate::service::{MemberStatus, MemberTiming, Obstacle, PeerStatus, RoleName, ServerStatus};
use crate::transport::Addr;
use crate::types::{ClusterId, MemberId, Term};

impl QuorumHandle {
    /// The address of the leader that `status` names.
    pub(crate) fn leader(&self, status: &ServerStatus) -> Option<Addr> {
        self.0.addresses.of(status.member?.leader?)
    }

    /// The latencies that the member measures, once it belongs to a cluster.
    pub(crate) fn timing(&self) -> Option<MemberTiming> {
        self.0.timing()
    }

    /// Why the member serves no client, and how it sees the others.
    pub(crate) fn problems(&self) -> (Option<String>, Vec<PeerStatus>) {
        let diagnosis = self.0.diagnose();
        let reason = diagnosis.role.err().map(|outage| outage.to_string());
        (reason, diagnosis.peers)
    }

    /// Returns the status. A stopping member reports that it is starting.
    pub(crate) async fn status(&self) -> ServerStatus {
        let state = self.0.requests.status().await;
        let raft_state = self.0.raft_state.borrow().clone();
        let consensus = self.0.consensus.get();
        let progress = consensus.map_or_default(Consensus::progress);
        let leads = raft_state.role == RaftRole::Leader;
        let snapshot = self.0.storage.snapshots().current();
        let is_removed = self.0.is_removed();
        let diagnosis = self.0.diagnose();
        let is_leaderless = matches!(diagnosis.role, Err(Outage::NoLeader(_)));
        let displaced_by = self.0.displaced_by(&diagnosis);
        let role = diagnosis.role.unwrap_or(RoleName::Starting);
        // A leader reports `in_sync` only if all members are in sync. Clients and alerts that know
        // only some of the members rely on that.
        let in_sync = if role == RoleName::Leader {
            let are_in_sync = diagnosis.peers.iter().all(|it| it.problem.is_none());
            are_in_sync && state.in_sync && !raft_state.membership.is_changing()
        } else {
            diagnosis.is_caught_up
        };
        // Nobody needs the data of a removed member.
        let data_fault = self.0.health.fault().filter(|_| !self.0.is_removed());
        ServerStatus {
            cluster: *self.0.cluster.borrow(),
            role,
            // Clients derive `whole` from this field.
            in_sync: in_sync && data_fault.is_none(),
            data_fault,
            displaced_by,
            unconfirmed: leads && (is_leaderless || !progress.is_followed()),
            last_contact: if leads {
                progress.last_answered
            } else {
                self.0.last_seen.borrow().map(|at| at.elapsed())
            },
            obstacle: is_removed.then_some(Obstacle::Removed),
            member: Some(MemberStatus {
                id: self.0.me,
                term: raft_state.term,
                leader: raft_state.leader,
                last: progress.last,
                committed: progress.committed,
                applied: progress.applied,
                snapshot: progress.snapshot,
                log_bytes: progress.log_bytes,
                snapshot_bytes: snapshot.as_ref().map_or(0, SnapshotFile::bytes),
                snapshot_age: snapshot.and_then(|snapshot| snapshot.age()),
                members: raft_state.membership.members.len() as u64,
            }),
            ..state
        }
    }
}

/// A member's view of itself and the others.
#[derive(Debug)]
pub(super) struct Diagnosis {
    /// The role, or why the member serves no client.
    pub(super) role: Result<RoleName, Outage>,
    /// Whether the member has applied what is committed. Always true of a leader.
    pub(super) is_caught_up: bool,
    pub(super) peers: Vec<PeerStatus>,
}

/// Why a member serves no client.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Outage {
    #[error("it belongs to no cluster yet")]
    NoCluster,
    #[error("it was restored, and {0}")]
    Restored(OtherCluster),
    #[error("it is the only voter, and first asks the listed servers for another cluster")]
    Asking,
    #[error(
        "it is the only voter of cluster {own}, and cluster {other} serves at {address}. Both \
         would grant the same locks, so this server waits. Decide which one to keep, as \"Two \
         clusters\" in the manual says. To keep this one, stop all servers of the other for good, \
         and then restart this server"
    )]
    TwoClusters {
        own: ClusterId,
        other: ClusterId,
        address: Addr,
    },
    #[error("{}", Obstacle::Removed)]
    Removed,
    #[error("the disk has stalled")]
    Stalled,
    /// Names the address of a member.
    #[error(
        "there is no leader, and the server at {0} belongs to another cluster: if the cluster was \
         restored there, stop this server for good, and move its data away. If that server has \
         returned with the data from before a restore, stop that one"
    )]
    Displaced(String),
    /// Lists the unreachable members.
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
pub(super) struct Replicas(Mutex<BTreeMap<MemberId, (Epoch, CatchUp)>>);

/// A term, and when the link was connected. In a new epoch, a replica must catch up again.
type Epoch = (Term, Option<Instant>);

impl Shared {
    /// Notes that a leader has sent entries or a heartbeat, which it does only to its members.
    pub(super) fn note_leader(&self) {
        self.is_removed.store(false, Ordering::Relaxed);
        self.last_seen.send_replace(Some(Instant::now()));
    }

    pub(super) fn hears_leader(&self) -> bool {
        self.last_seen
            .borrow()
            .is_some_and(|at| at.elapsed() < self.timeouts.contact)
    }

    pub(super) fn timing(&self) -> Option<MemberTiming> {
        let membership = self.raft_state.borrow().membership.clone();
        Some(self.consensus.get()?.timing(&membership))
    }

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
        self.has_served.fetch_or(role.is_some(), Ordering::Relaxed);
        let leads = role == Some(RoleName::Leader);
        let mut replicas = locked(&self.replicas.0);
        let mut earlier = std::mem::take(&mut *replicas);
        let mut is_in_sync = |member, connected_at, reached| {
            let now = Instant::now();
            let epoch = (state.term, connected_at);
            let known = earlier.remove(&member).filter(|(of, _)| *of == epoch);
            let mut replica =
                known.map_or_else(|| CatchUp::new(now, progress.committed), |it| it.1);
            let is_in_sync = replica.observe(now, reached, progress.committed, self.timeouts.reply);
            replicas.insert(member, (epoch, replica));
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
        // A follower serves only while its own link to the leader works, as it relays on that link.
        let is_cut_off = state.leader.is_some_and(|it| consensus.is_disconnected(it));
        let is_led = self.hears_leader() && !is_cut_off && !self.is_removed();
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

    /// See [`ServerStatus::displaced_by`].
    fn displaced_by(&self, diagnosis: &Diagnosis) -> Option<ClusterId> {
        let consensus = self.consensus.get()?;
        let mut peers = diagnosis.peers.iter();
        match diagnosis.role.as_ref().err()? {
            Outage::Restored(OtherCluster::Serves(_, other))
            | Outage::TwoClusters { other, .. } => Some(*other),
            // The other cluster may be the old one, which has returned, and this one has holders.
            Outage::Displaced(_) if self.has_served.load(Ordering::Relaxed) => None,
            Outage::Displaced(_) => peers.find_map(|it| consensus.displaced_by(it.member)),
            _ => None,
        }
    }

    fn outage(&self, consensus: &Consensus, peers: &[PeerStatus]) -> Outage {
        let held_up = locked(&self.held_up).clone();
        if let Some(outage) = held_up {
            return outage;
        }
        if let Some(peer) = peers.iter().find(|it| consensus.is_displaced(it.member)) {
            return Outage::Displaced(peer.address.clone());
        }
        if self.is_removed() {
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

/// Tells a replica that keeps up under load from a replica that has not caught up.
///
/// Under load every replica lacks some entries at any moment, so the lag alone cannot tell. A
/// replica is in sync if it reaches, within a time limit, the commit index of the previous check.
#[derive(Debug)]
pub(super) struct CatchUp {
    /// The commit index at `set_at`.
    target: Option<u64>,
    set_at: Instant,
    is_in_sync: bool,
}

impl CatchUp {
    /// Begins to track a replica, which is not in sync before it has reached `committed`.
    pub(super) const fn new(now: Instant, committed: Option<u64>) -> Self {
        Self {
            target: committed,
            set_at: now,
            is_in_sync: false,
        }
    }

    /// Notes the last entry that the replica has `reached`, and returns whether it is in sync.
    pub(super) fn observe(
        &mut self,
        now: Instant,
        reached: Option<u64>,
        committed: Option<u64>,
        limit: Duration,
    ) -> bool {
        let is_late = now - self.set_at >= limit;
        if reached >= self.target {
            self.is_in_sync = !is_late || reached >= committed;
            self.target = committed;
            self.set_at = now;
        } else if is_late {
            self.is_in_sync = false;
        }
        self.is_in_sync
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Observes a replica each second, while 100 entries a second are committed after 1,000.
    fn verdicts<const N: usize>(reached: [u64; N]) -> [bool; N] {
        let start = Instant::now();
        let mut replica = CatchUp::new(start, Some(1_000));
        std::array::from_fn(|index| {
            let second = index as u64;
            let now = start + Duration::from_secs(second);
            let committed = 1_000 + 100 * second;
            let limit = Duration::from_secs(3);
            replica.observe(now, Some(reached[index]), Some(committed), limit)
        })
    }

    #[test]
    fn a_replica_that_always_lags_a_little_is_in_sync() {
        let lagging = verdicts([950, 1_050, 1_150, 1_250, 1_350]);
        assert_eq!(lagging, [false, true, true, true, true]);
    }

    #[test]
    fn a_replica_is_not_in_sync_before_it_has_what_was_committed_while_it_caught_up() {
        let returning = verdicts([0, 400, 800, 1_200, 1_390]);
        assert_eq!(returning, [false, false, false, false, true]);
        assert_eq!(verdicts([0, 0, 0, 1_300]), [false, false, false, true]);
    }

    #[test]
    fn a_replica_that_stops_is_in_sync_until_the_limit() {
        let stuck = verdicts([1_000; 6]);
        assert_eq!(stuck[..3], [true; 3]);
        assert_eq!(stuck[4..], [false; 2]);
    }
}
