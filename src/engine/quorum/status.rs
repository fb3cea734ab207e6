//! A member's status, for its operator and its log.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::diagnosis::Outage;
use super::disk::SnapshotFile;
use super::entry::Membership;
use super::raft::Consensus;
use super::raft_state::{RaftRole, RaftState};
use super::{QuorumHandle, Shared};
use crate::engine::episode::Episode;
use crate::service::{MemberStatus, MemberTiming, Obstacle, PeerStatus, RoleName, ServerStatus};
use crate::transport::Addr;
use crate::types::MemberId;

/// The longest pause between two diagnoses for the log, however long the election timeout is.
const CHECK: Duration = Duration::from_millis(500);

/// How often a member logs again that its timeouts are too tight.
const REMIND: Duration = Duration::from_mins(1);

/// How long a new member waits for a cluster before it logs how to get into one: `lockd dev` begins
/// one at once.
const UNUSED: Duration = Duration::from_secs(1);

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
        let progress = consensus.map(Consensus::progress).unwrap_or_default();
        let leads = raft_state.role == RaftRole::Leader;
        let snapshot = self.0.storage.snapshots().current();
        let is_removed = self.0.is_removed.load(Ordering::Relaxed);
        let diagnosis = self.0.diagnose();
        let is_leaderless = matches!(diagnosis.role, Err(Outage::NoLeader(_)));
        let role = diagnosis.role.unwrap_or(RoleName::Starting);
        // A leader vouches for all members: clients and alerts that know only some rely on that.
        let in_sync = if role == RoleName::Leader {
            let are_in_sync = diagnosis.peers.iter().all(|it| it.problem.is_none());
            are_in_sync && state.in_sync && !raft_state.membership.is_changing()
        } else {
            diagnosis.is_caught_up
        };
        ServerStatus {
            cluster: *self.0.cluster.borrow(),
            role,
            in_sync,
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

impl Shared {
    /// Notes that another member has sent something as leader.
    pub(super) fn note_leader(&self) {
        self.last_seen.send_replace(Some(Instant::now()));
    }

    pub(super) fn hears_leader(&self) -> bool {
        self.last_seen
            .borrow()
            .is_some_and(|at| at.elapsed() < self.timeouts.contact)
    }

    fn timing(&self) -> Option<MemberTiming> {
        let membership = self.raft_state.borrow().membership.clone();
        Some(self.consensus.get()?.timing(&membership))
    }

    /// Logs when the disk stalls and resumes, and while the timeouts are too tight.
    pub(super) async fn report_timing(&self) {
        let (mut was_stalled, mut quiet_until) = (false, Instant::now());
        loop {
            sleep(self.timeouts.probe).await;
            let Some(timing) = self.timing() else {
                continue;
            };
            if was_stalled && !timing.disk_stalled {
                tracing::info!("the disk has resumed");
            }
            let is_due = timing.disk_stalled && !was_stalled || Instant::now() >= quiet_until;
            if let Some(warning) = timing.warning().filter(|_| is_due) {
                tracing::warn!("{warning}");
                quiet_until = Instant::now() + REMIND;
            }
            was_stalled = timing.disk_stalled;
        }
    }

    /// Logs each change of the leader or the members.
    pub(super) async fn report_raft_state(&self) {
        let mut belonging = self.belonging.subscribe();
        let is_unused = timeout(UNUSED, belonging.wait_for(Option::is_some))
            .await
            .is_err();
        // A bootstrap logs what blocks it, which would block `lockc members init` too.
        if is_unused && !self.bootstraps {
            tracing::info!(
                "member {} belongs to no cluster yet: initialize one with `lockc members init`, \
                 or add it to one with `lockc members add`",
                self.me
            );
        }
        let mut raft_state = self.raft_state.clone();
        let mut told = (RaftState::default().term, None);
        let mut members = Membership::default();
        loop {
            let now = raft_state.borrow_and_update().clone();
            if now.membership != members {
                members = now.membership.clone();
                report_members(&members);
            }
            if now.leader.is_some() && told != (now.term, now.leader) {
                told = (now.term, now.leader);
                self.report_leader(&now);
            }
            if raft_state.changed().await.is_err() {
                return;
            }
        }
    }

    /// Logs while this member has no leader or misses another one, and when that ends.
    pub(super) async fn report_problems(&self) {
        let (mut own, mut peers) = (Episode::default(), BTreeMap::new());
        loop {
            sleep(self.timeouts.probe.min(CHECK)).await;
            let diagnosis = self.diagnose();
            self.report_outage(diagnosis.role.as_ref().err(), &mut own);
            // A removed member is refused by all others, which is no fault of theirs.
            if diagnosis.role != Err(Outage::Removed) {
                report_peers(&diagnosis.peers, &mut peers);
            }
        }
    }

    fn report_outage(&self, outage: Option<&Outage>, episode: &mut Episode) {
        let (me, now) = (self.me, Instant::now());
        let Some(outage) = outage else {
            if let Some(age) = episode.ends(now) {
                tracing::info!("member {me} serves again after {age}");
            }
            return;
        };
        // These have their own lines.
        if matches!(outage, Outage::NoCluster | Outage::Stalled) {
            return;
        }
        match (episode.lasts(now), outage) {
            (None, _) => {}
            (Some(_), Outage::Removed) => self.report_removal(),
            (Some(age), Outage::NoLeader(unreachable)) if !unreachable.is_empty() => {
                tracing::warn!(
                    "member {me} has not served for {age}: {outage}; start them, or see their \
                     logs; only if they have moved, run `lockc members init` with their new \
                     addresses"
                );
            }
            (Some(age), _) => tracing::warn!("member {me} has not served for {age}: {outage}"),
        }
    }

    fn report_leader(&self, raft_state: &RaftState) {
        let RaftState { term, leader, .. } = raft_state;
        match leader {
            Some(leader) if *leader == self.me => {
                self.metrics.role_changes.add("elected");
                tracing::info!("member {leader} leads in term {term}: a majority has elected it");
            }
            Some(leader) => {
                self.metrics.role_changes.add("follows");
                let address = self.addresses.of(*leader);
                let at = address
                    .map(|address| format!(" at {address}"))
                    .unwrap_or_default();
                tracing::info!("member {} follows {leader}{at} in term {term}", self.me);
            }
            None => {}
        }
    }
}

fn report_peers(peers: &[PeerStatus], episodes: &mut BTreeMap<MemberId, Episode>) {
    episodes.retain(|member, _| peers.iter().any(|peer| peer.member == *member));
    let now = Instant::now();
    for peer in peers {
        let (member, address) = (peer.member, &peer.address);
        let episode = episodes.entry(member).or_default();
        if let Some(problem) = &peer.problem {
            if let Some(age) = episode.lasts(now) {
                tracing::warn!("member {member} at {address} {problem} (for {age})");
            }
        } else if let Some(age) = episode.ends(now) {
            tracing::info!("member {member} at {address} is back after {age}");
        }
    }
}

fn report_members(membership: &Membership) {
    if membership.is_changing() {
        return tracing::info!("the members are changing");
    }
    let members = membership.members.iter();
    let members: Vec<_> = members.map(|(id, at)| format!("{id} at {at}")).collect();
    tracing::info!("the members are {}", members.join(", "));
}
