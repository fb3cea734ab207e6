//! Three cores, and a model of Raft that a test steps.
//!
//! Raft gives one order of entries: a leader appends to its own log, an entry counts once a
//! majority has it and the leader of its term still leads, and a later leader has every entry that
//! counts. Here that is a list of committed entries, and what a leader has appended beside it.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use super::{LEASE, exclusive, name};
use crate::config::Limits;
use crate::engine::leader::LeaderEvent;
use crate::engine::quorum::core::{Core, Effect, Genesis, Input, Reply, Settings, VIEW};
use crate::engine::quorum::entry::{Entry, Round};
use crate::engine::{Now, QuotaTable};
use crate::service::{Acquired, Answer, CallId, Refusal, Request, Revision, SessionTerms, Verb};
use crate::types::{ClientId, ClusterId, Lease, OpNumber, Seq, SessionId, Term};

pub(super) fn settings(member: usize) -> Settings {
    Settings {
        session_time_to_live: Duration::from_mins(10),
        limits: Limits::default(),
        quotas: QuotaTable::default(),
        genesis: Some(Genesis {
            cluster: ClusterId(1 + member as u64),
            base: OpNumber(1_000),
        }),
    }
}

struct Member {
    core: Core<u32>,
    /// How many committed entries it has applied.
    applied: usize,
    /// The rounds in which it has asked a majority.
    asked: Vec<(Term, Round)>,
    /// The rounds of its last proposals.
    proposed: Option<(Term, Round)>,
}

pub(super) struct World {
    now: Duration,
    members: Vec<Member>,
    committed: Vec<(Term, Bytes)>,
    /// What the leader has appended, and how much of it others have.
    tail: Vec<(Term, Bytes)>,
    replicated: usize,
    leader: Option<usize>,
    term: Term,
    answers: BTreeMap<u32, Result<Answer, Refusal>>,
    next: u32,
    session: SessionId,
    pub(super) reports: Vec<LeaderEvent>,
}

impl World {
    pub(super) fn new() -> Self {
        let member = |member| Member {
            core: Core::new(settings(member)),
            applied: 0,
            asked: Vec::new(),
            proposed: None,
        };
        Self {
            now: Duration::from_secs(100),
            members: (0..3).map(member).collect(),
            committed: Vec::new(),
            tail: Vec::new(),
            replicated: 0,
            leader: None,
            term: Term(0),
            answers: BTreeMap::new(),
            next: 0,
            session: SessionId(0),
            reports: Vec::new(),
        }
    }

    /// A cluster that `leader` has begun, and a session with a lease.
    pub(super) fn begun_by(leader: usize) -> Self {
        let mut world = Self::new();
        world.elect(leader);
        world.settle();
        world.session = world.open_leased(leader, LEASE * 1_000).0;
        world
    }

    pub(super) fn core(&mut self, member: usize) -> &mut Core<u32> {
        &mut self.members[member].core
    }

    /// Consensus appends an entry of its own.
    pub(super) fn append(&mut self, entry: &Entry) {
        self.tail.push((self.term, entry.encode()));
    }

    /// How many entries the leader has appended that are not committed.
    pub(super) const fn uncommitted(&self) -> usize {
        self.tail.len()
    }

    pub(super) fn step(&mut self, member: usize, input: Input<u32>) {
        let mut effects = Vec::new();
        let core = &mut self.members[member].core;
        let stepped = core.step(Now(self.now), input, &mut effects);
        stepped.expect("it goes on");
        self.perform(member, effects);
    }

    pub(super) fn flush(&mut self, member: usize) {
        let mut effects = Vec::new();
        self.members[member].core.flush(&mut effects);
        self.perform(member, effects);
    }

    fn perform(&mut self, member: usize, effects: Vec<Effect<u32>>) {
        for effect in effects {
            match effect {
                Effect::Reply(Reply { to, result }) => {
                    let before = self.answers.insert(to, result);
                    assert_eq!(before, None, "request {to} is answered twice");
                }
                Effect::Propose { term, round, entry } => {
                    self.members[member].proposed = Some((term, round));
                    // Raft accepts a proposal only from the leader of the current term.
                    if self.leader == Some(member) && self.term == term {
                        self.tail.push((term, entry));
                    }
                }
                Effect::Confirm { term, round } => self.members[member].asked.push((term, round)),
                Effect::Report(event) => self.reports.push(event),
                Effect::Dispose(_) => {}
                Effect::ReportDivergence(leader) => panic!("{leader:?}"),
            }
        }
    }

    /// A majority elects a member, whose log has all that others have of the last leader's.
    pub(super) fn elect(&mut self, member: usize) {
        self.tail.truncate(self.replicated);
        self.term = Term(self.term.0 + 1);
        self.leader = Some(member);
        self.tail.push((self.term, Entry::Blank.encode()));
        let term = self.term;
        self.step(member, Input::Elected { term });
    }

    /// Tells a member that it does not lead any more.
    pub(super) fn depose(&mut self, member: usize) {
        self.step(member, Input::Deposed);
    }

    /// Tells a member that it is about to hand over.
    pub(super) fn checkpoint(&mut self, member: usize) {
        self.step(member, Input::Checkpoint);
        self.flush(member);
    }

    pub(super) fn is_checkpointing(&self, member: usize) -> bool {
        self.members[member].core.is_checkpointing()
    }

    /// The other members have what the leader has appended.
    pub(super) const fn replicate(&mut self) {
        self.replicated = self.tail.len();
    }

    /// Replicates and commits all that the leader has appended. Every member applies the entries.
    pub(super) fn commit(&mut self) {
        self.replicate();
        self.replicated = 0;
        self.committed.append(&mut self.tail);
        for member in 0..self.members.len() {
            while let Some((term, entry)) = self.committed.get(self.members[member].applied) {
                let term = *term;
                let entry = entry.clone();
                self.members[member].applied += 1;
                self.step(member, Input::Committed { term, entry });
            }
            self.flush(member);
        }
    }

    /// Commits only the first entry that the leader has appended.
    pub(super) fn commit_first(&mut self) {
        let later = self.tail.split_off(1);
        self.commit();
        self.tail.splice(..0, later);
    }

    /// Commits until nothing more is proposed.
    pub(super) fn settle_log(&mut self) {
        while !self.tail.is_empty() {
            self.commit();
        }
    }

    /// Commits and confirms until nothing more happens.
    pub(super) fn settle(&mut self) {
        self.settle_log();
        while let Some(leader) = self.leader.filter(|leader| self.confirmations(*leader) > 0) {
            self.confirm(leader);
            self.settle_log();
        }
    }

    /// How many rounds of a member are under way.
    pub(super) fn confirmations(&self, member: usize) -> usize {
        self.members[member].asked.len()
    }

    /// Answers the oldest `ReadIndex` heartbeat of a member, according to who leads at this moment.
    pub(super) fn confirm(&mut self, member: usize) {
        let (term, round) = self.members[member].asked.remove(0);
        let is_leader = self.leader == Some(member) && self.term == term;
        let input = Input::Confirmed {
            term,
            round,
            is_leader,
        };
        self.step(member, input);
        self.flush(member);
    }

    /// Makes Raft reject the last proposal of a member.
    pub(super) fn reject_last(&mut self, member: usize) {
        let rejection = self.reject_last_silently(member);
        self.step(member, rejection);
        self.flush(member);
    }

    /// The same, but returns the rejection instead of telling the member.
    pub(super) fn reject_last_silently(&mut self, member: usize) -> Input<u32> {
        let (term, round) = self.members[member].proposed.take().expect("a proposal");
        self.tail.pop();
        Input::Rejected { term, round }
    }

    /// Lets time pass, and wakes each member whose timer is due.
    pub(super) fn pass(&mut self, time: Duration) {
        for member in 0..self.members.len() {
            self.wake_until(member, self.now + time);
        }
        self.now += time;
    }

    /// Lets time pass for one member.
    pub(super) fn pass_at(&mut self, member: usize, time: Duration) {
        self.wake_until(member, self.now + time);
    }

    fn wake_until(&mut self, member: usize, until: Duration) {
        let before = self.now;
        while let Some(due) = self.members[member]
            .core
            .next_wake()
            .filter(|due| due.0 <= until)
        {
            self.now = self.now.max(due.0);
            self.step(member, Input::Wake);
            self.flush(member);
            if self.members[member].core.next_wake() == Some(due) {
                break;
            }
        }
        self.now = before;
    }

    /// Lets time pass while no member runs.
    pub(super) const fn stop_for(&mut self, time: Duration) {
        self.now = self.now.saturating_add(time);
    }

    /// Lets time pass while no member runs, and then wakes the members.
    pub(super) fn pause(&mut self, time: Duration) {
        self.stop_for(time);
        for member in 0..self.members.len() {
            self.step(member, Input::Wake);
            self.flush(member);
        }
    }

    pub(super) fn request_unflushed(&mut self, member: usize, request: Request) -> u32 {
        let to = self.next;
        self.next += 1;
        let request = match request {
            Request::Call { id, verb, name } => {
                let session = self.session;
                let id = CallId { session, ..id };
                Request::Call { id, verb, name }
            }
            other => other,
        };
        self.step(member, Input::Request { to, request });
        to
    }

    pub(super) fn request(&mut self, member: usize, request: Request) -> u32 {
        let to = self.request_unflushed(member, request);
        self.flush(member);
        to
    }

    pub(super) fn call(seq: u64, verb: Verb, lock: &str) -> Request {
        Request::Call {
            id: id(SessionId(0), seq),
            verb,
            name: name(lock),
        }
    }

    pub(super) fn lock(&mut self, member: usize, seq: u64, lock: &str) -> u32 {
        self.request(member, Self::call(seq, Verb::Lock, lock))
    }

    pub(super) fn show(&mut self, member: usize, lock: &str) -> u32 {
        self.request(member, Request::Show { name: name(lock) })
    }

    /// Opens a session with a lease; gives its number, and that of its first call.
    pub(super) fn open_leased(&mut self, member: usize, lease: Duration) -> (SessionId, u64) {
        let lease = Lease::new(lease.min(Lease::MAX)).expect("a lease");
        let request = Request::OpenSession {
            client: ClientId::from_u128(1),
            terms: Some(SessionTerms::nameless(lease)),
        };
        let opened = self.request(member, request);
        self.settle_log();
        match self.answer(opened) {
            Some(Ok(Answer::Opened(opened))) => (opened.session, 1),
            other => panic!("no session: {other:?}"),
        }
    }

    pub(super) fn acquire(&mut self, member: usize, seq: u64, lock: &str) -> u32 {
        self.acquire_as(member, self.session, seq, lock)
    }

    pub(super) fn acquire_as(
        &mut self,
        member: usize,
        session: SessionId,
        seq: u64,
        lock: &str,
    ) -> u32 {
        let request = Request::Acquire {
            id: id(session, seq),
            name: name(lock),
            options: exclusive(),
        };
        self.request(member, request)
    }

    /// Releases what the world's own session acquired by call `acquired`.
    pub(super) fn release(&mut self, member: usize, acquired: u64) -> u32 {
        let request = Request::Release {
            id: id(self.session, acquired + 100),
            acquired: Seq(acquired),
        };
        self.request(member, request)
    }

    pub(super) fn poll(&mut self, member: usize, session: SessionId) -> u32 {
        let request = Request::Poll {
            client: ClientId::from_u128(1),
            session,
            since: Revision(0),
            view: VIEW,
        };
        self.request(member, request)
    }

    /// What call `seq` of the world's own session holds.
    pub(super) fn granted(&self, seq: u64) -> Acquired {
        let machine = self.members[self.leader.expect("a leader")].core.machine();
        machine.acquired(&id(self.session, seq))
    }

    pub(super) fn answer(&self, request: u32) -> Option<Result<Answer, Refusal>> {
        self.answers.get(&request).cloned()
    }

    pub(super) fn is_held(&self, lock: &str) -> bool {
        let leader = self.leader.expect("a leader");
        self.members[leader].core.machine().is_held(&name(lock))
    }

    pub(super) fn cluster_of(&self, member: usize) -> Option<ClusterId> {
        let cluster = self.members[member].core.machine().cluster();
        (cluster != ClusterId::default()).then_some(cluster)
    }

    pub(super) fn longest_entry(&self) -> usize {
        let lengths = self.tail.iter().map(|(_, entry)| entry.len());
        lengths.max().unwrap_or_default()
    }

    pub(super) fn limit_locks(&mut self, locks: u64) {
        for member in &mut self.members {
            member.core.settings.limits.locks = locks;
        }
    }
}

pub(super) fn id(session: SessionId, seq: u64) -> CallId {
    CallId {
        client: ClientId::from_u128(1),
        session,
        seq: Seq(seq),
        first_incomplete: Seq(0),
    }
}
