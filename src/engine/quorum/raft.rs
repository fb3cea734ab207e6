//! Raft, by openraft. The rest of the engine does not name openraft: it proposes entries, receives
//! them in order once they are committed, and learns who leads.
//!
//! The configuration differs from openraft's defaults; `config` says why.

mod acknowledged;
mod compaction;
mod config;
mod contact;
mod election;
mod handover;
mod heartbeat;
mod log_store;
mod membership;
mod network;
mod read_ahead;
mod runtime;
mod sent_snapshots;
mod state_machine;
mod stored;
#[cfg(test)]
mod tests;
mod types;

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::{ClientWriteError, Fatal};
use openraft::raft::{AppendEntriesRequest, AppendError, VoteResponse};
use openraft::vote::leader_id_std::CommittedLeaderId;
use openraft::{Raft, ServerState};
use tokio::sync::{mpsc, watch};
use tokio::task::unconstrained;

use self::election::Elections;
use self::log_store::LogStore;
pub(super) use self::membership::ChangeError;
use self::network::Members;
use self::sent_snapshots::SentSnapshots;
pub(super) use self::state_machine::FromLog;
use self::state_machine::{StateMachine, snapshot_of};
use self::types::{Data, OnRejection, Types, entry_of};
use super::core::Timeouts;
use super::data_health::DataHealth;
use super::disk::{LogWriter, Recovered, SnapshotFile, SnapshotStore};
use super::entry::Membership;
use super::link::{Link, LinkConfig, Links};
use super::metadata::MetadataStore;
use super::protocol::{
    Append, Appended, Ballot, Installed, Position, Transfer, Transferred, Unanswered, Vote,
};
use super::raft_state::{RaftRole, RaftState};
use crate::administration::MemberInfo;
use crate::service::{MemberTiming, PeerTiming};
use crate::transport::Addr;
use crate::types::{MemberId, Term};
use crate::watched::Watched;

/// The consensus of one member. Cheap to clone.
#[derive(Clone)]
pub(super) struct Consensus {
    me: MemberId,
    raft: Raft<Types, StateMachine>,
    log: LogStore,
    disk: Arc<dyn LogWriter>,
    links: Links,
    timeouts: Timeouts,
    elections: Arc<Elections>,
    /// The last term in which this member has handed over; 0 for none.
    handed_over: Arc<AtomicU64>,
    leaders: Arc<stored::Leaders>,
    /// The leader in the published Raft state. All relayed calls wait on it.
    leader: Arc<Watched<Option<MemberId>>>,
    sent_snapshots: SentSnapshots,
    health: DataHealth,
}

/// The progress of the log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Progress {
    pub(super) last: Option<u64>,
    pub(super) committed: Option<u64>,
    pub(super) applied: Option<u64>,
    /// The last entry that a snapshot includes.
    pub(super) snapshot: Option<u64>,
    /// The last entry that was removed.
    pub(super) purged: Option<u64>,
    /// How long ago a majority answered this member, if it leads.
    pub(super) last_answered: Option<Duration>,
    /// The size of the log on disk, in bytes.
    pub(super) log_bytes: u64,
    pub(super) is_followed: bool,
}

impl Progress {
    /// Whether a majority has answered this leader lately, and it has not handed over.
    pub(super) const fn is_followed(&self) -> bool {
        self.is_followed
    }
}

/// Why consensus has stopped.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(super) struct Stopped(String);

impl Consensus {
    /// Begins to take part, with the state that was on disk. Committed entries go to `driver`,
    /// which must be running. A member that lacks more than `kept_entries` counts as lagging.
    pub(super) async fn join(
        link_config: LinkConfig,
        (log, disk): (Recovered, Arc<dyn LogWriter>),
        metadata: Arc<MetadataStore>,
        (snapshots, health, kept_entries): (SnapshotStore, DataHealth, u64),
        driver: mpsc::Sender<FromLog>,
    ) -> Result<Self, Stopped> {
        let failed = |error: io::Error| Stopped(error.to_string());
        let log = LogStore::new(log, disk.clone(), metadata).map_err(failed)?;
        let me = link_config.from;
        let timeouts = link_config.timeouts;
        let links = Links::new(link_config);
        let sent_snapshots = SentSnapshots::default();
        let raft = Raft::new(
            me,
            config::config(timeouts, kept_entries)?,
            Members::new(links.clone(), sent_snapshots.clone(), health.clone()),
            log.clone(),
            StateMachine::new(driver, snapshots, health.clone()),
        );
        let raft = raft.await.map_err(|error| Stopped(error.to_string()))?;
        Ok(Self {
            me,
            raft,
            log,
            disk,
            elections: Arc::new(Elections::new(timeouts, links.clone())),
            links,
            timeouts,
            handed_over: Arc::default(),
            leaders: Arc::default(),
            leader: Arc::new(Watched::new(None)),
            sent_snapshots,
            health,
        })
    }

    /// Appends an entry to the log, if this member leads in `term`. Calls `rejected` if the entry
    /// is certainly not appended.
    pub(super) async fn propose(
        &self,
        term: Term,
        entry: Bytes,
        rejected: impl FnOnce() + Send + 'static,
    ) -> Result<(), Stopped> {
        // Without a majority the entry would wait, and commit long after its caller has given up.
        if !self.can_lead() {
            rejected();
            return Ok(());
        }
        let told = OnRejection(Box::new(|result: Result<_, _>| {
            use ClientWriteError::{ForwardToLeader, PreconditionFailed};
            if let Err(ForwardToLeader(_) | PreconditionFailed(_)) = result {
                rejected();
            }
        }));
        let leader = CommittedLeaderId::new(term.0);
        let write = self.raft.write(Data(entry));
        write.with_leader(leader).responder(told).await?;
        Ok(())
    }

    /// Takes part in consensus until it stops, and sends each change of the leader and the members.
    /// Stands for no election before `may_stand` has completed.
    pub(super) async fn run(
        &self,
        raft_state: &watch::Sender<RaftState>,
        may_stand: impl Future<Output = ()>,
    ) -> Stopped {
        tokio::select! {
            biased;
            stopped = self.publish(raft_state) => stopped,
            Err(stopped) = self.send_heartbeats() => stopped,
            Err(stopped) = may_stand.then(|()| self.campaign()) => stopped,
        }
    }

    /// Publishes each change of the Raft state, and keeps a connection to every member open.
    async fn publish(&self, raft_state: &watch::Sender<RaftState>) -> Stopped {
        let mut metrics = self.raft.server_metrics();
        let mut _open: Vec<Link>;
        loop {
            let state = raft_state_of(&metrics.borrow_and_update());
            // A follower's metrics change with each append, which must not wake every subscriber.
            if state != *raft_state.borrow() {
                let members = state.membership.members.clone();
                let others = members.iter().filter(|(id, _)| **id != self.me);
                _open = others
                    .map(|(id, address)| self.link_to(*id, address))
                    .collect();
                self.leaders.note(&state);
                self.leader
                    .modify(|it| std::mem::replace(it, state.leader) != state.leader);
                // A stale copy of a member that has moved may keep the old connection alive.
                for (id, old) in raft_state.send_replace(state).membership.members {
                    if members.get(&id).is_some_and(|new| *new != old) {
                        self.links.reset(id);
                    }
                }
            }
            if metrics.changed().await.is_err() {
                return Stopped(self.cause_of_stop().to_string());
            }
        }
    }

    /// Waits until a member other than `leader` leads. Tasks wake in the order in which they began
    /// to wait, so that a test repeats from its seed.
    pub(super) async fn replaced(&self, leader: MemberId) {
        let is_other = |now: &Option<MemberId>| now.is_some_and(|it| it != leader);
        self.leader.wait_for(is_other).await;
    }

    /// Why openraft has ended.
    fn cause_of_stop(&self) -> Fatal<Types> {
        let state = self.raft.metrics().borrow_watched().running_state.clone();
        state.err().unwrap_or(Fatal::Stopped)
    }

    pub(super) fn link_to(&self, member: MemberId, address: &Addr) -> Link {
        self.links.to(member, address)
    }

    pub(super) const fn timeouts(&self) -> Timeouts {
        self.timeouts
    }

    /// Whether a write takes so long that this member takes no part until it returns.
    pub(super) fn is_stalled(&self) -> bool {
        self.disk.busy_for() >= self.timeouts.stall
    }

    /// Refuses a call that would only queue behind a stalled disk.
    fn check_disk(&self) -> Result<(), Unanswered> {
        (!self.is_stalled()).ok_or(Unanswered)
    }

    /// The latencies of the disk, and of the connections to the others in `membership`.
    pub(super) fn timing(&self, membership: &Membership) -> MemberTiming {
        let others = membership.members.keys().filter(|id| **id != self.me);
        let peers = others.map(|&member| {
            let health = self
                .links
                .health(member)
                .filter(|_| self.links.reaches(member));
            let round_trip = health.and_then(|health| health.round_trip);
            PeerTiming { member, round_trip }
        });
        MemberTiming {
            election_timeout: self.timeouts.election,
            sync_latency: self.disk.latency(),
            disk_stalled: self.is_stalled(),
            peers: peers.collect(),
        }
    }

    /// Whether a member has accepted this one as leader lately.
    fn is_followed_by(&self, member: MemberId) -> bool {
        let followed_at = self.links.health(member).and_then(|it| it.followed_at);
        self.links.reaches(member)
            && followed_at.is_some_and(|at| at.elapsed() < self.timeouts.contact)
    }

    pub(super) fn progress(&self) -> Progress {
        let leads = self.leading_term().is_some();
        let is_followed = leads && self.is_majority(|member| self.is_followed_by(member));
        let metrics = self.raft.data_metrics();
        let metrics = metrics.borrow_watched();
        let index = |id: &Option<types::RaftLogId>| id.map(|id| id.index);
        Progress {
            last: index(&metrics.last_log),
            committed: index(&metrics.local_committed),
            applied: index(&metrics.last_applied),
            snapshot: index(&metrics.snapshot),
            purged: index(&metrics.purged),
            last_answered: metrics.last_quorum_acked.map(|at| at.elapsed()),
            log_bytes: self.disk.bytes(),
            is_followed,
        }
    }

    /// The members, as this leader sees them. Nobody leads if no majority has answered it lately.
    pub(super) fn members(&self) -> Vec<MemberInfo> {
        let is_followed = self.progress().is_followed();
        // A leader that reaches no majority sends nothing but probes, so a reply to a probe then
        // counts as an answer.
        let only_probes = !self.reaches_majority();
        let answers = |id| self.is_followed_by(id) || only_probes && self.links.reaches(id);
        let membership = raft_state_of(&self.raft.server_metrics().borrow_watched()).membership;
        let metrics = self.raft.data_metrics().borrow_watched().clone();
        let last = metrics.last_log.map_or(0, |last| last.index);
        let matched = |id| metrics.replication.as_ref()?.get(&id)?.map(|at| at.index);
        let members = membership.members.iter().map(|(id, address)| {
            let is_me = *id == self.me;
            MemberInfo {
                member: *id,
                address: address.clone(),
                leads: is_me && is_followed,
                votes: membership.votes(*id),
                lag: matched(*id).map(|at| last.saturating_sub(at)),
                answers: is_me || answers(*id),
            }
        });
        members.collect()
    }
}

fn raft_state_of(metrics: &openraft::metrics::RaftServerMetrics<Types>) -> RaftState {
    let membership = &metrics.membership_config;
    RaftState {
        term: Term(metrics.vote.leader_id.term),
        role: match metrics.state {
            ServerState::Leader => RaftRole::Leader,
            ServerState::Learner => RaftRole::Learner,
            _ => RaftRole::Follower,
        },
        leader: metrics.current_leader,
        membership: membership.membership().into(),
        membership_at: membership.log_id().map(Into::into),
    }
}

/// Answers the calls of other members.
impl Consensus {
    pub(super) async fn append(&self, request: Append) -> Result<Appended, Unanswered> {
        self.check_disk()?;
        let Vote {
            term, candidate, ..
        } = request.leader;
        // A `ReadIndex` heartbeat is answered here, because openraft may be waiting for the disk.
        if request.only_confirms() && self.log.follows(request.leader) {
            self.elections.note_leader(term, candidate);
            return Ok(Appended::Done);
        }
        let hold = self.elections.hold();
        let entries = request.entries.into_iter();
        let entries: Result<_, _> = entries.map(|(at, body)| entry_of(at, body)).collect();
        let answer = self.raft.append_entries(AppendEntriesRequest {
            vote: request.leader.into(),
            prev_log_id: request.previous.map(Into::into),
            entries: entries.map_err(|_| Unanswered)?,
            leader_commit: request.committed.map(Into::into),
        });
        // The call is exempt from Tokio's cooperative budget, so that each request joins openraft's
        // queue when it is first polled, which is in the order of arrival.
        let answer = unconstrained(answer).await.map_err(|_| Unanswered)?;
        drop(hold);
        let appended = match answer {
            Ok(_) => Appended::Done,
            Err(AppendError::Conflict { .. }) => Appended::Conflict,
            Err(AppendError::HigherVote(vote)) => return Ok(Appended::HigherVote(vote.into())),
        };
        self.elections.note_leader(term, candidate);
        Ok(appended)
    }

    pub(super) async fn transfer(&self, transfer: Transfer) -> Result<Transferred, Unanswered> {
        use openraft::raft::{TransferLeaderError, TransferLeaderRequest};
        self.check_disk()?;
        let last = transfer.last.map(Into::into);
        let request = TransferLeaderRequest::new(transfer.leader.into(), transfer.to, last);
        let answer = self.raft.handle_transfer_leader(request).await;
        Ok(match answer.map_err(|_| Unanswered)? {
            Ok(()) => Transferred::Accepted,
            Err(TransferLeaderError::VoteChanged { actual, .. }) => {
                Transferred::OtherLeader(actual.into())
            }
            Err(TransferLeaderError::LogNotFlushed { actual, .. }) => {
                Transferred::Behind(actual.map(Into::into))
            }
        })
    }

    /// Installs and publishes a received snapshot, unless it or its sender is outdated.
    pub(super) async fn install(
        &self,
        leader: Vote,
        file: SnapshotFile,
    ) -> Result<Installed, Unanswered> {
        // openraft would panic at a snapshot of a later term than its sender's. No correct leader
        // sends one, but a faulty peer must not stop this member.
        if file.at().term > leader.term {
            return Err(Unanswered);
        }
        self.truncate_conflict(leader, file.at()).await?;
        let snapshot = snapshot_of(file).map_err(|_| Unanswered)?;
        let installed = self.raft.install_full_snapshot(leader.into(), snapshot);
        let installed = installed.await.map_err(|_| Unanswered)?;
        Ok(Installed::Done(installed.vote.into()))
    }

    /// Truncates the log from the index of `last` on, if it has another entry there and `leader` is
    /// not outdated.
    ///
    /// openraft's installation would truncate back to the commit index, which after a restart is
    /// only that of this member's own snapshot. A crash before the new snapshot is published would
    /// then lose committed entries.
    ///
    /// The entries that remain can have a later term than the snapshot. The installation's purge of
    /// them is right, but trips a debug assertion of openraft, in `LogIdList::purge`.
    async fn truncate_conflict(&self, leader: Vote, last: Position) -> Result<(), Unanswered> {
        let answer = self.raft.append_entries(AppendEntriesRequest {
            vote: leader.into(),
            prev_log_id: Some(last.into()),
            entries: Vec::new(),
            leader_commit: None,
        });
        // A conflict is expected, and the installation reports a higher vote itself.
        answer.await.map(drop).map_err(|_| Unanswered)
    }
}

impl From<VoteResponse<Types>> for Ballot {
    fn from(response: VoteResponse<Types>) -> Self {
        Self {
            is_granted: response.vote_granted,
            vote: response.vote.into(),
            last: response.last_log_id.map(Into::into),
        }
    }
}

impl From<Ballot> for VoteResponse<Types> {
    fn from(ballot: Ballot) -> Self {
        let vote = types::RaftVote::from(ballot.vote);
        Self::new(vote, ballot.last.map(Into::into), ballot.is_granted)
    }
}

impl From<Fatal<Types>> for Stopped {
    fn from(fatal: Fatal<Types>) -> Self {
        Self(fatal.to_string())
    }
}
