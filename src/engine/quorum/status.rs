//! A member's status, for its operator and its log.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::disk::SnapshotFile;
use super::entry::Membership;
use super::raft::Consensus;
use super::raft_state::{RaftRole, RaftState};
use super::{QuorumHandle, Shared};
use crate::engine::EngineStatus;
use crate::service::{MemberStatus, MemberTiming, Obstacle, RoleName};
use crate::transport::Addr;

/// How long a member waits for a leader before it logs that: far longer than an election takes.
const REPORT: Duration = Duration::from_secs(10);

/// How often it logs it again.
const REMIND: Duration = Duration::from_mins(1);

/// How long a new member waits for a cluster before it logs how to get into one: `lockd dev` begins
/// one at once.
const UNUSED: Duration = Duration::from_secs(1);

impl QuorumHandle {
    /// The address of the leader that `status` names.
    pub(crate) fn leader(&self, status: &EngineStatus) -> Option<Addr> {
        self.0.addresses.of(status.member?.leader?)
    }

    /// The latencies that the member measures, once it belongs to a cluster.
    pub(crate) fn timing(&self) -> Option<MemberTiming> {
        self.0.timing()
    }

    /// Returns the status. A stopping member reports that it is starting.
    pub(crate) async fn status(&self) -> EngineStatus {
        let state = self.0.requests.status().await;
        let raft_state = self.0.raft_state.borrow().clone();
        let consensus = self.0.consensus.get();
        let progress = consensus.map(Consensus::progress).unwrap_or_default();
        let leads = raft_state.role == RaftRole::Leader;
        let hears_leader = self.0.hears_leader();
        let snapshot = self.0.storage.snapshots().current();
        let is_removed = self.0.is_removed.load(Ordering::Relaxed);
        let (role, in_sync) = match raft_state.role {
            _ if consensus.is_some_and(Consensus::is_stalled) => (RoleName::Starting, false),
            RaftRole::Leader if progress.is_followed() => {
                let members = consensus.map(Consensus::members);
                let answer = members.is_some_and(|members| members.iter().all(|it| it.answers));
                let is_safe = answer && !raft_state.membership.is_changing();
                (RoleName::Leader, is_safe && state.in_sync)
            }
            RaftRole::Follower if hears_leader => (RoleName::Follower, true),
            RaftRole::Learner if hears_leader => (RoleName::Learner, true),
            _ => (RoleName::Starting, false),
        };
        EngineStatus {
            cluster: *self.0.cluster.borrow(),
            role,
            in_sync,
            unconfirmed: leads && !progress.is_followed(),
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

    /// Logs each change of the leader or the members, and what a member without a leader waits for.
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
        let mut wait = REPORT;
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
            match timeout(wait, raft_state.changed()).await {
                Ok(Ok(())) => wait = REPORT,
                Ok(Err(_)) => return,
                Err(_) => {
                    wait = REMIND;
                    if self.is_removed.load(Ordering::Relaxed) {
                        self.report_removal();
                    } else if !self.is_led(&now) {
                        self.report_wait(&now);
                    }
                }
            }
        }
    }

    /// Whether a leader is there, as far as this member knows.
    fn is_led(&self, raft_state: &RaftState) -> bool {
        let progress = self.consensus.get().map(Consensus::progress);
        let is_followed = progress.is_some_and(|progress| progress.is_followed());
        self.hears_leader() || raft_state.role == RaftRole::Leader && is_followed
    }

    fn report_wait(&self, raft_state: &RaftState) {
        let members = raft_state.membership.members.keys();
        let others = members.filter(|id| **id != self.me);
        let others = others.filter_map(|id| Some(format!("{id} at {}", self.addresses.of(*id)?)));
        let others: Vec<_> = others.collect();
        if !others.is_empty() {
            tracing::warn!(
                "there is no leader, so no request is served: an election needs a majority, and \
                 this member is trying {}; if they have moved, run `lockc members init` with their \
                 new addresses",
                others.join(", ")
            );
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

fn report_members(membership: &Membership) {
    if membership.is_changing() {
        return tracing::info!("the members are changing");
    }
    let members = membership.members.iter();
    let members: Vec<_> = members.map(|(id, at)| format!("{id} at {at}")).collect();
    tracing::info!("the members are {}", members.join(", "));
}
