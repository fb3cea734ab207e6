//! Runs the [`ElectionTimer`]: asks for pre-votes, replies to them, and starts elections.
//!
//! The election itself, on which safety rests, is openraft's.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::raft::VoteRequest;
use tokio::time::{Instant, timeout};

use super::{Consensus, Stopped};
use crate::engine::Now;
use crate::engine::quorum::core::{ElectionTimer, LeaderLink, Timeouts};
use crate::engine::quorum::entry::Membership;
use crate::engine::quorum::link::Links;
use crate::engine::quorum::protocol::{Ballot, Candidacy, Position, Unanswered, Vote};
use crate::poison::locked;
use crate::rpc::without_deadline;
use crate::transport::Addr;
use crate::types::{MemberId, Term};

/// The election timer of a member, with its clock.
pub(super) struct Elections {
    started: Instant,
    timer: Mutex<ElectionTimer>,
    /// How many [`Hold`]s there are.
    holds: AtomicUsize,
    links: Links,
}

/// Keeps the timer from running while a leader or a candidate waits for this member's disk.
pub(super) struct Hold<'a>(&'a AtomicUsize);

impl Drop for Hold<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Elections {
    pub(super) fn new(timeouts: Timeouts, links: Links) -> Self {
        Self {
            started: Instant::now(),
            timer: Mutex::new(ElectionTimer::new(timeouts)),
            holds: AtomicUsize::new(0),
            links,
        }
    }

    pub(super) fn hold(&self) -> Hold<'_> {
        self.holds.fetch_add(1, Ordering::Relaxed);
        Hold(&self.holds)
    }

    pub(super) fn note_leader(&self, term: Term, leader: MemberId) {
        self.timer(|timer, now| timer.note_leader(now, term, leader));
    }

    fn note_election(&self, term: Term) {
        self.timer(|timer, now| timer.note_election(now, term));
    }

    fn timer<T>(&self, access: impl FnOnce(&mut ElectionTimer, Now) -> T) -> T {
        let mut timer = locked(&self.timer);
        let now = Now(self.started.elapsed());
        if self.holds.load(Ordering::Relaxed) > 0 {
            timer.reset(now);
        }
        access(&mut timer, now)
    }

    fn ask(&self, question: fn(&ElectionTimer, Now, Option<LeaderLink>) -> bool) -> bool {
        let moment = |at: Instant| Now(at.duration_since(self.started));
        self.timer(|timer, now| {
            let health = timer.leader().and_then(|leader| self.links.health(leader));
            let link = health.map(|health| LeaderLink {
                replied_at: health.replied_at.map_or_default(moment),
                refused_at: health.refused_at.map(moment),
            });
            question(timer, now, link)
        })
    }
}

impl Consensus {
    pub(in crate::engine::quorum) async fn vote(
        &self,
        candidacy: Candidacy,
    ) -> Result<Ballot, Unanswered> {
        self.check_disk()?;
        let _hold = self.elections.hold();
        let mut request = VoteRequest::new(candidacy.vote.into(), candidacy.last.map(Into::into));
        // A request that names this member's own vote bypasses openraft's leader lease, which would
        // delay a failover by ten election timeouts. Pre-votes already protect a live leader.
        let own = self.own().await.map_err(|_| Unanswered)?;
        request.leadership_transfer_from = Some(own.vote.into());
        let response = self.raft.vote(request).await.map_err(|_| Unanswered)?;
        self.elections.note_election(candidacy.vote.term);
        Ok(response.into())
    }

    /// Replies without waiting for consensus or the disk, so a probe measures only the network.
    pub(in crate::engine::quorum) fn pre_vote(
        &self,
        candidacy: Candidacy,
    ) -> Result<Ballot, Unanswered> {
        self.check_disk()?;
        let (vote, last) = self.vote_and_last();
        let is_granted = if candidacy.vote.term == Candidacy::PROBE {
            candidacy.vote.candidate == vote.candidate
                && self.elections.ask(ElectionTimer::cannot_reach_leader)
        } else {
            candidacy.vote.term > vote.term
                && candidacy.last >= last
                && self.elections.ask(ElectionTimer::grants_pre_vote)
        };
        Ok(Ballot {
            is_granted,
            vote,
            last,
        })
    }

    /// Stands for election whenever the timer and the pre-votes say so.
    pub(super) async fn campaign(&self) -> Result<Infallible, Stopped> {
        // Pre-votes ask for the term after the highest one seen in any ballot, because the member
        // with the longest log may have missed some terms.
        let mut highest = Term(0);
        loop {
            // The pause is random, to avoid split votes between members that cannot rank each other
            // because they are not connected.
            let pause = self.timeouts.heartbeat.mul_f64(0.5 + fastrand::f64() / 2.0);
            let _ = timeout(pause, self.links.refused()).await;
            let Some(membership) = self.electorate() else {
                continue;
            };
            let (vote, last) = self.vote_and_last();
            highest = highest.max(vote.term);
            let candidacy = Candidacy::new(Term(highest.0.saturating_add(1)), self.me, last);
            let ballots = self.pre_votes(&membership, candidacy).await;
            highest = ballots
                .values()
                .map(|it| it.vote.term)
                .fold(highest, Ord::max);
            let ahead = candidates_ahead(candidacy, &ballots);
            if self.has_won(&ballots)
                && self.electorate().is_some()
                && self.elections.timer(|timer, now| timer.stands(now, ahead))
            {
                self.stand(Term(vote.term.0 + 1)).await?;
            }
        }
    }

    fn vote_and_last(&self) -> (Vote, Option<Position>) {
        let metrics = self.raft.server_metrics().borrow_watched().clone();
        // A leader that has restarted may still have a committed vote on disk, so the vote counts
        // as elected only while there is a current leader.
        let vote = Vote {
            is_elected: metrics.vote.committed && metrics.current_leader.is_some(),
            ..metrics.vote.into()
        };
        let last = self.raft.data_metrics().borrow_watched().last_log;
        (vote, last.map(Into::into))
    }

    /// The members to ask, if this one should ask for pre-votes now.
    fn electorate(&self) -> Option<Membership> {
        if !self.elections.ask(ElectionTimer::is_due) || self.is_stalled() {
            return None;
        }
        let metrics = self.raft.server_metrics().borrow_watched().clone();
        // A removed member may still stand until its removal is committed, because it may be the
        // only member with the whole log.
        let [effective, committed] = [
            metrics.membership_config,
            metrics.committed_membership_config,
        ]
        .map(|stored| Membership::from(stored.membership()));
        let votes = effective.votes(self.me) || committed.votes(self.me);
        (votes && metrics.state != ServerState::Leader).then_some(effective)
    }

    fn has_won(&self, ballots: &BTreeMap<MemberId, Ballot>) -> bool {
        self.is_majority(|id| ballots.get(&id).is_some_and(|it| it.is_granted))
    }

    /// Asks the reachable voters for pre-votes. Ranking the candidates needs all their replies,
    /// except that of the lost leader.
    async fn pre_votes(
        &self,
        membership: &Membership,
        candidacy: Candidacy,
    ) -> BTreeMap<MemberId, Ballot> {
        let leader = self.elections.timer(|timer, _| timer.leader());
        let mut asked = FuturesUnordered::new();
        let mut awaited = BTreeSet::new();
        for (id, address) in self.other_voters(membership) {
            if self.links.reaches(id) {
                asked.push(async move { (id, self.pre_vote_of(id, address, candidacy).await) });
                awaited.insert(id);
            }
        }
        let mut ballots = BTreeMap::new();
        while let Some((id, ballot)) = asked.next().await {
            awaited.remove(&id);
            ballots.extend(ballot.map(|ballot| (id, ballot)));
            if awaited.iter().all(|id| Some(*id) == leader) && self.has_won(&ballots) {
                break;
            }
        }
        ballots
    }

    async fn pre_vote_of(
        &self,
        member: MemberId,
        address: &Addr,
        candidacy: Candidacy,
    ) -> Option<Ballot> {
        let link = self.links.to(member, address);
        let round_trip = self.links.health(member)?.round_trip.unwrap_or_default();
        let asked = async {
            let client = link.client().await.ok()?;
            client
                .pre_vote(without_deadline(), candidacy)
                .await
                .ok()?
                .ok()
        };
        timeout(2 * (round_trip + self.timeouts.heartbeat), asked)
            .await
            .ok()?
    }

    /// Starts an election, and waits until its own vote is on disk.
    async fn stand(&self, term: Term) -> Result<(), Stopped> {
        tracing::info!(
            "member {} has no leader, and stands for election in term {term}",
            self.me
        );
        let _hold = self.elections.hold();
        self.raft.trigger().elect(false).await?;
        let mut metrics = self.raft.server_metrics();
        let saved = async {
            while self.vote_and_last().0.term < term && metrics.changed().await.is_ok() {}
        };
        let _ = timeout(self.timeouts.stall, saved).await;
        self.elections.note_election(term);
        Ok(())
    }
}

/// Counts the members with a longer log, or with the same and a lower id. A member that still
/// considers itself the leader will not stand, and is not counted.
fn candidates_ahead(own: Candidacy, ballots: &BTreeMap<MemberId, Ballot>) -> u32 {
    let ahead = ballots.iter().map(|(id, ballot)| {
        let leads = ballot.vote.is_elected && ballot.vote.candidate == *id;
        !leads && (ballot.last, Reverse(*id)) > (own.last, Reverse(own.vote.candidate))
    });
    ahead.map(u32::from).sum()
}
