//! Serves administrators: initializes a cluster, and changes its members.
//!
//! Replies are truthful. A change is decided on a committed membership, and once it is proposed,
//! every failure is [`Refused::Failed`], because the next leader may still commit it.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tarpc::context::Context;
use tokio::sync::{SemaphorePermit, oneshot};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::belonging::Belonging;
use super::entry::Membership;
use super::raft::{ChangeError, Consensus};
use super::raft_state::{RaftRole, RaftState};
use super::{QuorumHandle, Shared};
use crate::administration::{
    self, Administration, Description, Founding, MemberInfo, ReachError, Refused, Roster,
};
use crate::config::{CALLS_PER_CONNECTION, LONGEST_WAIT, MAX_FRAME_BYTES};
use crate::engine::Dialer;
use crate::rpc::serve::{AdmissionControl, Cost, Idle, answer_requests};
use crate::rpc::{
    DialError, Purpose, Rejection, dial_for_relay, server_transport, unhurried, welcome,
};
use crate::transport::{Addr, Stream};
use crate::types::{ClusterId, MemberId, OpNumber};

/// How long a new member may take to catch up. Ten minutes: it copies the state and the log.
const CATCH_UP_TIMEOUT: Duration = Duration::from_mins(10);

/// For how many election timeouts a member that catches up may be silent: time to restart.
const SILENT_TICKS: u32 = 10;

/// How often to look at the progress of replication, which sends no notification.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long to wait while the members are changed otherwise. A second: a change takes some
/// milliseconds, unless a majority is slow or away.
const TURN_TIMEOUT: Duration = Duration::from_secs(1);

impl Shared {
    /// How long another server may take to accept a new connection, and reply on it.
    pub(super) fn reach_timeout(&self) -> Duration {
        2 * self.timeouts.reply
    }

    /// How long a change may take, which needs several round trips and syncs.
    pub(super) fn change_timeout(&self) -> Duration {
        4 * self.timeouts.reply
    }
}

/// Serves a connection of an administrator until it ends.
pub(super) async fn serve(
    quorum: &QuorumHandle,
    dialer: &Dialer,
    mut stream: Stream,
    stopping: &CancellationToken,
) {
    let cluster = *quorum.0.cluster.borrow();
    if welcome(&mut stream, cluster).await.is_err() {
        return;
    }
    let rpc = Administrator(quorum.0.clone());
    let transport = server_transport(stream, MAX_FRAME_BYTES);
    let pending = AdmissionControl::new(CALLS_PER_CONNECTION).connection();
    let idle = Idle::new(LONGEST_WAIT);
    let (serve, most) = (rpc.serve(), CALLS_PER_CONNECTION);
    let closing = stopping.child_token();
    let mut serving = pin!(answer_requests(
        transport,
        serve,
        Cost::uniform,
        most,
        pending,
        idle,
        &closing
    ));
    tokio::select! {
        biased;
        () = quorum.0.while_trusted(|| quorum.0.may_administer(dialer)) => closing.cancel(),
        () = &mut serving => return,
    }
    // Whoever removes a member with that member's certificate still gets the reply.
    let _ = timeout(quorum.0.reach_timeout(), serving).await;
}

/// Implements the service.
#[derive(Clone)]
struct Administrator(Arc<Shared>);

impl Administrator {
    fn raft_state(&self) -> RaftState {
        self.0.raft_state.borrow().clone()
    }

    /// Returns consensus if this member leads.
    fn leading(&self) -> Result<&Consensus, Refused> {
        let raft_state = self.raft_state();
        if self.0.belonging.borrow().is_none() {
            return Err(Refused::NoCluster);
        }
        if let (RaftRole::Leader, Some(consensus)) = (raft_state.role, self.0.consensus.get()) {
            return Ok(consensus);
        }
        let leader = raft_state.leader;
        let leader = leader.and_then(|leader| self.0.addresses.of(leader));
        Err(Refused::NotLeader { leader })
    }

    /// Returns consensus if a majority follows this member now. Without one, a change would wait,
    /// and be made when nobody expects it any more.
    async fn followed(&self) -> Result<&Consensus, Refused> {
        let consensus = self.leading()?;
        let confirmed = timeout(
            self.0.reach_timeout(),
            consensus.confirm(self.raft_state().term),
        )
        .await;
        if confirmed == Ok(true) {
            self.0.admission.forget_introductions();
            return Ok(consensus);
        }
        self.leading().and(Err(Refused::Unfollowed))
    }

    /// Waits until earlier changes are complete and committed, and keeps later ones out.
    async fn turn(&self, consensus: &Consensus) -> Result<SemaphorePermit<'_>, Refused> {
        let settled = async {
            loop {
                let turn = self.0.changing.acquire().await;
                self.leading()?;
                let RaftState {
                    membership,
                    membership_at,
                    ..
                } = self.raft_state();
                let is_committed =
                    consensus.progress().committed >= membership_at.map(|at| at.index);
                if is_committed && !membership.is_changing() {
                    return turn.map_err(|_| Refused::InProgress);
                }
                // Completing a change needs the turn too.
                drop(turn);
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(TURN_TIMEOUT, settled)
            .await
            .map_err(|_| Refused::InProgress)?
    }

    /// Waits until a change is made.
    async fn changed(
        &self,
        change: impl Future<Output = Result<(), ChangeError>>,
    ) -> Result<(), Refused> {
        let late = |_| Refused::Failed("no majority has acknowledged the change yet".to_owned());
        let changed = timeout(self.0.change_timeout(), change)
            .await
            .map_err(late)?;
        changed.map_err(unconfirmed)
    }

    /// Replicates the remaining time of all retentions. If that fails, they only last longer.
    async fn checkpoint(&self) {
        let (done, checkpointed) = oneshot::channel();
        if self.0.checkpoints.send(done).await.is_ok() {
            let _ = timeout(self.0.timeouts.election, checkpointed).await;
        }
    }

    /// Lets another member lead.
    async fn hand_over(&self, consensus: &Consensus, member: MemberId) -> Result<(), Refused> {
        let term = self.raft_state().term;
        self.checkpoint().await;
        let handed_over = consensus.hand_over(member).await;
        handed_over.map_err(|error| Refused::Failed(error.to_string()))?;
        let mut raft_state = self.0.raft_state.clone();
        let is_decided =
            |it: &RaftState| it.leader == Some(member) || (it.term > term && it.leader.is_some());
        let led = timeout(self.0.change_timeout(), raft_state.wait_for(is_decided)).await;
        let led = matches!(led, Ok(Ok(it)) if it.leader == Some(member));
        let late = || Refused::Failed(format!("member {member} did not take over in time"));
        led.then_some(()).ok_or_else(late)
    }

    /// Returns the members with a vote except one, and how many of them answer. A new leader waits
    /// a moment for their first answers.
    async fn left_without(
        &self,
        consensus: &Consensus,
        member: MemberId,
    ) -> (Vec<MemberInfo>, usize) {
        let deadline = Instant::now() + self.0.timeouts.contact;
        loop {
            let left = consensus.members().into_iter();
            let left: Vec<_> = left.filter(|it| it.votes && it.member != member).collect();
            let answering = left.iter().filter(|it| it.answers).count();
            if answering == left.len() || Instant::now() >= deadline {
                return (left, answering);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until a member has not answered for a while.
    async fn is_silent(&self, consensus: &Consensus, member: MemberId) {
        let mut silent = 0;
        while silent < SILENT_TICKS {
            sleep(self.0.timeouts.election).await;
            let members = consensus.members();
            let answers = members.iter().any(|it| it.member == member && it.answers);
            silent = if answers { 0 } else { silent + 1 };
        }
    }

    /// Adds a member without a vote, and waits until it has the log. While the log is short,
    /// consensus counts a member without any entry as up to date. With a vote, such a member could
    /// stop the cluster.
    async fn add_learner(
        &self,
        consensus: &Consensus,
        member: MemberId,
        address: Addr,
    ) -> Result<(), Refused> {
        let added = consensus.add_learner(member, address).await;
        added.map_err(unconfirmed)?;
        let has_log = |it: &MemberInfo| it.member == member && it.lag.is_some();
        while !consensus.members().iter().any(has_log) {
            self.leading()
                .map_err(|_| unconfirmed(ChangeError::NotLeading))?;
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Makes this server a member of a cluster, durably, unless it belongs to another one.
    async fn belong(&self, belonging: Belonging) -> Result<(), Refused> {
        let shared = Arc::clone(&self.0);
        let disk = shared.storage.snapshots().disk().clone();
        let kept = disk.run(move || {
            let mut kept = Ok(());
            shared.belonging.send_if_modified(|current| {
                if let Some(current) = current {
                    if *current != belonging {
                        kept = Err(Refused::BelongsElsewhere {
                            address: shared.address.clone(),
                            cluster: current.cluster,
                        });
                    }
                    return false;
                }
                let stored = shared.storage.versions.store_belonging(&belonging);
                kept = stored.map_err(|error| Refused::Failed(error.to_string()));
                if kept.is_ok() {
                    *current = Some(belonging);
                }
                kept.is_ok()
            });
            kept
        });
        kept.await
            .unwrap_or_else(|error| Err(Refused::Failed(error.to_string())))
    }

    fn check_version(&self, member: MemberId, address: &Addr) -> Result<(), Refused> {
        let checked = self.0.storage.versions.check(member);
        checked.map_err(|why| Refused::Unreachable {
            address: address.clone(),
            why: why.to_string(),
        })
    }

    /// Makes the server at an address a member of this cluster, without a vote yet.
    async fn invite(&self, address: &Addr, cluster: ClusterId) -> Result<Description, Refused> {
        let unreachable = |why: ReachError| Refused::Unreachable {
            address: address.clone(),
            why: match why {
                ReachError::Dial(DialError::Rejected(Rejection::NotAdmin)) => {
                    "it does not trust the leader: list the members in its --servers".to_owned()
                }
                why => why.to_string(),
            },
        };
        let (network, deadline) = (&self.0.network, || Instant::now() + self.0.reach_timeout());
        let described = administration::describe(network, address, deadline()).await;
        let (client, it) = described.map_err(unreachable)?;
        let members = self.0.known_members();
        let is_taken = |(id, at): &(&MemberId, &Addr)| **id != it.member && **at == it.address;
        if let Some((member, address)) = members.iter().find(is_taken) {
            let (address, member) = (address.clone(), *member);
            return Err(Refused::Taken { address, member });
        }
        let version = async {
            let dialling = dial_for_relay(&**network, address, Purpose::Administration);
            Ok(timeout(self.0.reach_timeout(), dialling).await??.1)
        };
        let version = version.await.map_err(unreachable)?;
        self.0.storage.versions.note(it.member, version);
        self.check_version(it.member, address)?;
        let joined = async {
            administration::check_advertised(network, address, &it, deadline()).await?;
            let joined =
                timeout(self.0.change_timeout(), client.join(unhurried(), cluster)).await??;
            if joined.is_ok() {
                timeout(self.0.reach_timeout(), client.meet(unhurried(), members)).await??;
            }
            Ok(joined)
        };
        joined.await.map_err(unreachable)??;
        Ok(it)
    }
}

impl Administration for Administrator {
    async fn describe(self, _: Context) -> Description {
        let time = SystemTime::now().duration_since(UNIX_EPOCH);
        let micros = time.map_or(0, |time| time.as_micros());
        let belonging = self.0.belonging.borrow().clone();
        Description {
            member: self.0.me,
            address: self.0.address.clone(),
            cluster: belonging.as_ref().map(|it| it.cluster),
            base: OpNumber(u64::try_from(micros).unwrap_or(u64::MAX / 2)),
            founding: belonging.and_then(|it| it.founding),
        }
    }

    async fn found(self, _: Context, founding: Founding) -> Result<(), Refused> {
        self.belong(Belonging {
            cluster: founding.cluster,
            founding: Some(founding),
        })
        .await
    }

    async fn join(self, _: Context, cluster: ClusterId) -> Result<(), Refused> {
        let is_member = *self.0.cluster.borrow() == Some(cluster);
        if is_member {
            return Ok(());
        }
        self.belong(Belonging {
            cluster,
            founding: None,
        })
        .await
    }

    async fn begin(self, _: Context) -> Result<(), Refused> {
        let belonging = self.0.belonging.borrow().clone();
        let Some(founding) = belonging.ok_or(Refused::NoCluster)?.founding else {
            return Ok(()); // it joined a cluster that had begun
        };
        // The member begins to take part a moment after it belongs to the cluster.
        let consensus = self.0.consensus.wait().await;
        let membership = Membership {
            voters: vec![founding.members.keys().copied().collect()],
            members: founding.members,
        };
        let begun = consensus.initialise(membership).await;
        begun.map_err(unconfirmed)
    }

    async fn meet(self, _: Context, members: BTreeMap<MemberId, Addr>) {
        self.0.addresses.note(members.clone());
        self.0.admission.introduce(members);
    }

    async fn roster(self, _: Context) -> Roster {
        self.0.roster()
    }

    async fn members(self, _: Context) -> Result<Vec<MemberInfo>, Refused> {
        Ok(self.leading()?.members())
    }

    async fn add(self, _: Context, address: Addr) -> Result<MemberId, Refused> {
        let consensus = self.followed().await?;
        let cluster = self.0.cluster.borrow().ok_or(Refused::NoCluster)?;
        let Description {
            member, address, ..
        } = self.invite(&address, cluster).await?;
        let turn = self.turn(consensus).await?;
        if self.raft_state().membership.votes(member) {
            return Ok(member);
        }
        // Catching up can take minutes, in which a member may have to be removed.
        drop(turn);
        let stalled = |what| Refused::Unreachable {
            address: address.clone(),
            why: format!(
                "it {what}, and stays listed without a vote: repeat the command, or run `lockc \
                 members remove {member}`"
            ),
        };
        let learning = self.add_learner(consensus, member, address.clone());
        tokio::select! {
            biased;
            learnt = learning => learnt?,
            () = sleep(CATCH_UP_TIMEOUT) => return Err(stalled("does not catch up")),
            () = self.is_silent(consensus, member) => return Err(stalled("stopped responding")),
        }
        // It is never closed.
        let _turn = self.0.changing.acquire().await;
        self.changed(consensus.promote(member)).await?;
        Ok(member)
    }

    async fn remove(self, _: Context, member: MemberId) -> Result<(), Refused> {
        let consensus = self.followed().await?;
        let _turn = self.turn(consensus).await?;
        let membership = self.raft_state().membership;
        if !membership.members.contains_key(&member) {
            return Err(Refused::Unknown(member));
        }
        let is_voter = membership.votes(member);
        let (left, answering) = self.left_without(consensus, member).await;
        if left.is_empty() {
            return Err(Refused::Last(member));
        }
        if is_voter && answering * 2 <= left.len() {
            let voters = left.len();
            return Err(Refused::NoMajority { voters, answering });
        }
        if member == self.0.me {
            // The next leader removes this one: so somebody leads all the while.
            let next = consensus.successor().ok_or(Refused::Last(member))?;
            let handed_over = self.hand_over(consensus, next.member).await;
            let leader = handed_over.ok().map(|()| next.address);
            return Err(Refused::NotLeader { leader });
        }
        self.changed(consensus.remove(member, is_voter)).await
    }

    async fn transfer(self, _: Context, member: MemberId) -> Result<(), Refused> {
        let consensus = self.followed().await?;
        if !self.raft_state().membership.votes(member) {
            return Err(Refused::Unknown(member));
        }
        // A failed transfer costs an election.
        let deadline = Instant::now() + self.0.timeouts.contact;
        let is_silent = |it: &MemberInfo| it.member == member && !it.answers;
        while let Some(MemberInfo { address, .. }) = consensus.members().into_iter().find(is_silent)
        {
            // A new leader has not heard from every member yet.
            if Instant::now() >= deadline {
                let why = "it does not respond, and did not take over".to_owned();
                return self
                    .leading()
                    .and(Err(Refused::Unreachable { address, why }));
            }
            sleep(POLL_INTERVAL).await;
        }
        self.hand_over(consensus, member).await
    }

    async fn locate(self, _: Context, member: MemberId, address: Addr) -> Result<(), Refused> {
        let consensus = self.leading()?;
        // It is never closed.
        let _turn = self.0.changing.acquire().await;
        // A leader that was replaced may not know a new member.
        if !consensus.confirm(self.raft_state().term).await {
            return Err(Refused::NotLeader { leader: None });
        }
        match self.raft_state().membership.members.get(&member) {
            None => return Err(Refused::Unknown(member)),
            Some(known) if *known == address => return self.check_version(member, known),
            Some(known) => {
                let (network, deadline) =
                    (&self.0.network, Instant::now() + self.0.reach_timeout());
                let (found, old) = tokio::join!(
                    administration::find(network, member, &address, deadline),
                    administration::find(network, member, known, deadline),
                );
                // A server that has several addresses advertises the same one at each.
                if old.is_ok_and(|it| it.address != address) {
                    let address = known.clone();
                    return Err(Refused::Copied { member, address });
                }
                found.map_err(|why| Refused::Unreachable {
                    address: address.clone(),
                    why: why.to_string(),
                })?;
            }
        }
        self.changed(consensus.relocate(member, address)).await
    }
}

/// A change takes two entries, and consensus does not say which of them failed.
fn unconfirmed(error: ChangeError) -> Refused {
    Refused::Failed(match error {
        ChangeError::NotLeading => "the leader changed meanwhile".to_owned(),
        ChangeError::InProgress => "another membership change intervened".to_owned(),
        ChangeError::Other(why) => why,
    })
}
