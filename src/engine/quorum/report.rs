//! Logs the changes of a member's state: leader, membership, outages, missing peers and slow disks.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::Shared;
use super::core::{DivergedLeader, REPAIR};
use super::entry::Membership;
use super::raft_state::RaftState;
use super::status::Outage;
use crate::engine::episode::Episode;
use crate::service::{Obstacle, PeerStatus, Refusal};
use crate::types::MemberId;

/// The longest pause between two diagnoses for the log, however long the election timeout is.
const MAX_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// How often a member logs again that its timeouts are too tight.
const REMINDER_INTERVAL: Duration = Duration::from_mins(1);

/// How long a new member waits for a cluster before it logs how to join one. `lockd dev`
/// initializes its cluster sooner, and needs no hint.
const NO_CLUSTER_HINT_DELAY: Duration = Duration::from_secs(1);

impl Shared {
    /// Logs when the disk stalls and resumes, and while the timeouts are too tight.
    pub(super) async fn report_timing(&self) {
        let mut was_stalled = false;
        let mut quiet_until = Instant::now();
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
                quiet_until = Instant::now() + REMINDER_INTERVAL;
            }
            was_stalled = timing.disk_stalled;
        }
    }

    /// Logs each change of the leader or the members.
    pub(super) async fn report_raft_state(&self) {
        let mut identity = self.identity.subscribe();
        let is_unused = timeout(NO_CLUSTER_HINT_DELAY, identity.wait_for(Option::is_some))
            .await
            .is_err();
        // A bootstrapping member needs no hint: it logs what blocks the bootstrap, and the same
        // problem would block `lockc members init`.
        if is_unused && self.bootstrap_list.is_none() {
            tracing::info!("member {} serves nobody: {}", self.me, Refusal::NoCluster);
        }
        let mut raft_state = self.raft_state.clone();
        let mut logged = (RaftState::default().term, None);
        let mut members = Membership::default();
        loop {
            let now = raft_state.borrow_and_update().clone();
            if now.membership != members {
                members = now.membership.clone();
                report_members(&members);
            }
            if now.leader.is_some() && logged != (now.term, now.leader) {
                logged = (now.term, now.leader);
                self.report_leader(&now);
            }
            if raft_state.changed().await.is_err() {
                return;
            }
        }
    }

    /// Logs while this member has no leader or a peer has a problem, and when that ends.
    pub(super) async fn report_problems(&self) {
        let mut own = Episode::default();
        let mut peers = BTreeMap::new();
        loop {
            sleep(self.timeouts.probe.min(MAX_CHECK_INTERVAL)).await;
            let diagnosis = self.diagnose();
            self.report_outage(diagnosis.role.as_ref().err(), &mut own);
            // A removed or displaced member reports no problems of its peers: they all refuse it,
            // and are right to.
            if !matches!(diagnosis.role, Err(Outage::Removed | Outage::Displaced(_))) {
                report_peers(&diagnosis.peers, &mut peers);
            }
        }
    }

    fn report_outage(&self, outage: Option<&Outage>, episode: &mut Episode) {
        let me = self.me;
        let now = Instant::now();
        let Some(outage) = outage else {
            if let Some(age) = episode.ends(now) {
                tracing::info!("member {me} serves again after {age}");
            }
            return;
        };
        // `report_raft_state` logs a missing cluster, and `report_timing` logs a stalled disk. A
        // warning while the member asks would delay the one with the answer by a minute.
        if matches!(outage, Outage::NoCluster | Outage::Stalled | Outage::Asking) {
            return;
        }
        match (episode.lasts(now), outage) {
            (None, _) => {}
            (Some(_), Outage::Removed) => self.report_removal(),
            (Some(age), Outage::NoLeader(unreachable)) if !unreachable.is_empty() => {
                tracing::warn!(
                    "member {me} has not served for {age}: {outage}; start them, or see their \
                     logs; only if they have moved, run `lockc members init` with their new \
                     addresses; if a majority has lost its data, see `lockd restore --help`"
                );
            }
            (Some(age), _) => tracing::warn!("member {me} has not served for {age}: {outage}"),
        }
    }

    pub(super) fn report_removal(&self) {
        tracing::error!(
            "member {} no longer participates: {}",
            self.me,
            Obstacle::Removed
        );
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
                let at = address.map_or_default(|address| format!(" at {address}"));
                tracing::info!("member {} follows {leader}{at} in term {term}", self.me);
            }
            None => {}
        }
    }
}

pub(super) fn report_divergence(DivergedLeader { term, ours, theirs }: DivergedLeader) {
    tracing::error!(
        "the states of two members differ: the leader of term {term} was at op {theirs}, ahead of \
         this member's {ours}, and may have granted held locks; {REPAIR}"
    );
}

fn report_peers(peers: &[PeerStatus], episodes: &mut BTreeMap<MemberId, Episode>) {
    episodes.retain(|member, _| peers.iter().any(|peer| peer.member == *member));
    let now = Instant::now();
    for peer in peers {
        let member = peer.member;
        let address = &peer.address;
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
