//! Every state of a small cluster: all orders in which members are elected, entries are committed,
//! applied or lost, a leader learns that it was replaced, and clients ask.
//!
//! Two members can lead; the third only makes their majority. In the first scope, `lock` is called
//! twice and the lock is read once, each at whichever member. What must hold:
//!
//! - An answer to `lock` is the outcome that the log gives, and the call is in the log for good.
//! - A `lock` that is refused as not ready is not in the log.
//! - A read that comes after a `lock` was answered with true sees the lock held.
//!
//! In the second scope, a session with a lease waits for a lock, which its holder is releasing. The
//! waiter polls or sends a keepalive, and time passes. What must hold:
//!
//! - The waiter's session lives for a whole lease after it sent either, if the answer came before
//!   the last lease had ended.
//! - A poll that comes after the release was answered names the lock.

use std::assert_matches;
use std::collections::{BTreeMap, HashSet, VecDeque};
use std::hash::BuildHasher as _;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use foldhash::quality::FixedState;

use super::world::settings;
use super::{A, B, LEASE, VIEW, exclusive, name};
use crate::engine::Now;
use crate::engine::quorum::core::{Core, Effect, Input, Reply};
use crate::engine::quorum::entry::{Entry, Round};
use crate::machine::Command;
use crate::service::{Answer, CallId, Refusal, Request, Revision, SessionTerms, Verb};
use crate::types::{ClientId, Lease, Seq, SessionId, Term};

/// When the exploration begins. Leases can then be counted from earlier moments.
const START: Duration = Duration::from_secs(100);

/// How many elections there are, the first one included. With three, a leader can be replaced and
/// come back; `just explore quorum` takes a minute for that.
#[expect(clippy::disallowed_methods, reason = "a long run is asked for by name")]
fn terms() -> u64 {
    let names = std::env::var("EXPLORE").unwrap_or_default();
    if names.contains("quorum") { 3 } else { 2 }
}

/// The requests. Each is made once.
const LOCKS: [u32; 2] = [0, 1];
const READ: u32 = 2;
const RELEASE: u32 = 3;
const POLL: u32 = 4;
const KEEPALIVE: u32 = 5;

/// The request that is made while the cluster is prepared.
const SETUP: u32 = 9;

/// What can happen in an exploration.
#[derive(Debug, Clone, Copy)]
struct Scope {
    requests: &'static [u32],
    /// How many elections there are, the first one included.
    terms: u64,
    /// How often half a lease passes.
    ticks: u32,
}

#[derive(Debug, Clone)]
struct State {
    members: [Member; 2],
    committed: Vec<(Term, Bytes)>,
    /// What the leader has appended and no majority has yet.
    tail: Vec<(Term, Bytes)>,
    leader: Option<usize>,
    term: Term,
    scope: Scope,
    now: Duration,
    /// The sessions with a lease: one holds the lock, and one waits for it.
    leased: Vec<SessionId>,
    /// When the last request was sent that has renewed the waiter's lease.
    renewed: Duration,
    /// The requests that were made.
    asked: BTreeMap<u32, Asked>,
    answers: BTreeMap<u32, Result<Answer, Refusal>>,
}

#[derive(Debug, Clone, Copy)]
struct Asked {
    at: Duration,
    /// Whether a call had been answered with true before.
    is_later: bool,
}

#[derive(Debug, Clone)]
struct Member {
    core: Core<u32>,
    applied: usize,
    confirms: VecDeque<(Term, Round)>,
}

#[derive(Debug, Clone, Copy)]
enum Event {
    /// Elects a member that has this many entries of the last leader's tail.
    Elect(usize, usize),
    Depose(usize),
    /// A majority has the leader's tail.
    Commit,
    /// A member applies the next committed entry.
    Apply(usize),
    Confirm(usize),
    Ask(usize, u32),
    /// Half a lease passes, and both members wake in time.
    Tick,
}

impl State {
    fn new(scope: Scope) -> Self {
        let member = |member| Member {
            core: Core::new(settings(member)),
            applied: 0,
            confirms: VecDeque::new(),
        };
        let mut state = Self {
            members: [member(A), member(B)],
            committed: Vec::new(),
            tail: Vec::new(),
            leader: None,
            term: Term(0),
            scope,
            now: START,
            leased: Vec::new(),
            renewed: START,
            asked: BTreeMap::new(),
            answers: BTreeMap::new(),
        };
        // The exploration starts with an initialized cluster, in which a client has a session.
        state.take(Event::Elect(A, 0));
        state.commit_and_apply();
        state.commit_and_apply();
        state.open(None);
        state
    }

    /// A cluster in which one session is releasing a lock, and another one waits for it.
    fn with_leases(scope: Scope) -> Self {
        let mut state = Self::new(scope);
        for lease in [Lease::MAX, LEASE] {
            let lease = Lease::new(lease).expect("a lease");
            let session = state.open(Some(SessionTerms::nameless(lease)));
            state.leased.push(session);
            let id = id(session, 1);
            let name = name("x");
            let options = exclusive();
            let acquired = state.prepare(Request::Acquire { id, name, options });
            assert_matches!(acquired, Ok(Answer::Acquired(_)));
        }
        state.take(Event::Ask(A, RELEASE));
        state
    }

    fn open(&mut self, terms: Option<Arc<SessionTerms>>) -> SessionId {
        let client = client();
        match self.prepare(Request::OpenSession { client, terms }) {
            Ok(Answer::Opened(opened)) => opened.session,
            other => panic!("no session: {other:?}"),
        }
    }

    /// Makes a request before the exploration begins.
    fn prepare(&mut self, request: Request) -> Result<Answer, Refusal> {
        self.step(A, Input::Request { to: SETUP, request });
        self.commit_and_apply();
        self.answers.remove(&SETUP).expect("it is committed")
    }

    fn commit_and_apply(&mut self) {
        self.take(Event::Commit);
        for member in [A, B] {
            while self.members[member].applied < self.committed.len() {
                self.take(Event::Apply(member));
            }
        }
    }

    fn events(&self) -> Vec<Event> {
        let mut events = Vec::new();
        for member in [A, B] {
            if self.term.0 < self.scope.terms {
                events.extend((0..=self.tail.len()).map(|kept| Event::Elect(member, kept)));
            }
            if self.leader != Some(member) {
                events.push(Event::Depose(member));
            }
            if self.members[member].applied < self.committed.len() {
                events.push(Event::Apply(member));
            }
            if !self.members[member].confirms.is_empty() {
                events.push(Event::Confirm(member));
            }
            let requests = self.scope.requests.iter().copied();
            let requests = requests.filter(|request| !self.asked.contains_key(request));
            events.extend(requests.map(|request| Event::Ask(member, request)));
        }
        if !self.tail.is_empty() {
            events.push(Event::Commit);
        }
        if self.now < START + LEASE / 2 * self.scope.ticks {
            events.push(Event::Tick);
        }
        events
    }

    fn take(&mut self, event: Event) {
        match event {
            Event::Elect(member, kept) => {
                self.tail.truncate(kept);
                self.term = Term(self.term.0 + 1);
                self.leader = Some(member);
                self.tail.push((self.term, Entry::Blank.encode()));
                let term = self.term;
                self.step(member, Input::Elected { term });
            }
            Event::Depose(member) => self.step(member, Input::Deposed),
            Event::Commit => self.committed.append(&mut self.tail),
            Event::Apply(member) => {
                let (term, entry) = self.committed[self.members[member].applied].clone();
                self.members[member].applied += 1;
                self.step(member, Input::Committed { term, entry });
            }
            Event::Confirm(member) => {
                if let Some((term, round)) = self.members[member].confirms.pop_front() {
                    let is_leader = self.leader == Some(member) && self.term == term;
                    let confirmed = Input::Confirmed {
                        term,
                        round,
                        is_leader,
                    };
                    self.step(member, confirmed);
                }
            }
            Event::Ask(member, to) => {
                let is_done = |answer: &Result<_, _>| *answer == Ok(Answer::Call(true));
                let at = self.now;
                let is_later = self.answers.values().any(is_done);
                self.asked.insert(to, Asked { at, is_later });
                let request = self.request(to);
                self.step(member, Input::Request { to, request });
            }
            Event::Tick => self.pass(LEASE / 2),
        }
    }

    /// Lets time pass. Each member wakes whenever it wants to.
    fn pass(&mut self, time: Duration) {
        let end = self.now + time;
        let due = |state: &Self, member: usize| state.members[member].core.next_wake();
        loop {
            let dues = [A, B].map(|member| due(self, member).filter(|due| due.0 <= end));
            let next = [A, B].into_iter().filter(|&member| dues[member].is_some());
            let Some(member) = next.min_by_key(|&member| dues[member]) else {
                break;
            };
            self.now = dues[member].map_or(end, |due| due.0.max(self.now));
            self.step(member, Input::Wake);
            assert_ne!(due(self, member), dues[member], "it wakes in vain");
        }
        self.now = end;
    }

    fn request(&self, to: u32) -> Request {
        let name = name("x");
        match to {
            READ => Request::Show { name },
            RELEASE => Request::Release {
                id: id(self.leased[0], 2),
                acquired: Seq(1),
            },
            KEEPALIVE => Request::KeepAlive {
                client: client(),
                session: self.leased[1],
            },
            POLL => Request::Poll {
                client: client(),
                session: self.leased[1],
                since: Revision(0),
                view: VIEW,
            },
            _ => {
                let machine = self.members[A].core.machine();
                let session = machine.sessions().next().map_or(SessionId(0), |(id, _)| id);
                let id = id(session, to.into());
                let verb = Verb::Lock;
                Request::Call { id, verb, name }
            }
        }
    }

    fn step(&mut self, member: usize, input: Input<u32>) {
        let mut effects = Vec::new();
        let core = &mut self.members[member].core;
        core.step(Now(self.now), input, &mut effects)
            .expect("it goes on");
        core.flush(&mut effects);
        for effect in effects {
            match effect {
                Effect::Reply(Reply { to, result }) => {
                    let is_renewal = matches!(to, POLL | KEEPALIVE) && result.is_ok();
                    if is_renewal && self.now < self.renewed + LEASE {
                        self.renewed = self.asked[&to].at;
                    }
                    let before = self.answers.insert(to, result);
                    assert_eq!(before, None, "request {to} is answered twice");
                }
                Effect::Propose { term, entry, .. } => {
                    if self.leader == Some(member) && self.term == term {
                        self.tail.push((term, entry));
                    }
                }
                Effect::Confirm { term, round } => {
                    self.members[member].confirms.push_back((term, round));
                }
                Effect::Report(_) | Effect::Dispose(_) => {}
                Effect::ReportDivergence(leader) => panic!("{leader:?}"),
            }
        }
    }

    fn check(&self) {
        self.check_calls();
        if !self.leased.is_empty() {
            self.check_lease();
        }
    }

    fn check_calls(&self) {
        let order = self.committed.iter().filter_map(|(_, entry)| {
            match Entry::decode(entry).expect("an entry") {
                Entry::Batch(batch) => Some(batch.commands),
                _ => None,
            }
        });
        let calls = order.flatten().filter_map(|command| match command {
            Command::Call { id, .. } => Some(id.seq),
            _ => None,
        });
        let first = calls.clone().next();
        for lock in LOCKS {
            let seq = Seq(lock.into());
            let is_in_log = calls.clone().any(|call| call == seq);
            match self.answers.get(&lock) {
                Some(Ok(answer)) => {
                    assert!(is_in_log, "call {lock} is not in the log");
                    assert_eq!(*answer, Answer::Call(first == Some(seq)), "call {lock}");
                }
                Some(Err(Refusal::NotReady)) => {
                    assert!(!is_in_log, "call {lock} was refused, and is in the log");
                }
                _ => {}
            }
        }
        if let (Some(Ok(Answer::Lock(lock))), Some(Asked { is_later: true, .. })) =
            (self.answers.get(&READ), self.asked.get(&READ))
        {
            assert!(
                lock.is_held(),
                "a read that came later does not see the lock"
            );
        }
    }

    fn check_lease(&self) {
        if let (Some(Ok(Answer::Notifications(told))), Some(Asked { is_later: true, .. })) =
            (self.answers.get(&POLL), self.asked.get(&POLL))
        {
            assert!(
                !told.answer.changes.is_empty(),
                "a poll that came later does not name the lock"
            );
        }
        let since = self.now.saturating_sub(self.renewed);
        let waiter = self.leased[1];
        for (member, it) in self.members.iter().enumerate() {
            assert!(
                since >= LEASE || it.core.machine().session(waiter).is_some(),
                "at member {member}, a session has ended {since:?} after it was renewed"
            );
        }
    }

    fn fingerprint(&self) -> u64 {
        FixedState::default().hash_one(format!("{self:?}"))
    }
}

/// Returns the client's id with an identity, as members attach it, so that the state has identities
/// too.
fn client() -> ClientId {
    ClientId::from_u128(1).seen_as(Some("app"))
}

fn id(session: SessionId, seq: u64) -> CallId {
    CallId {
        client: client(),
        session,
        seq: Seq(seq),
        first_incomplete: Seq(0),
    }
}

#[test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
fn no_order_of_events_loses_an_answer_or_gives_an_old_one() {
    explore(State::new(Scope {
        requests: &[LOCKS[0], LOCKS[1], READ],
        terms: terms(),
        ticks: 0,
    }));
}

#[test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
fn no_order_of_events_ends_a_lease_that_its_session_relies_on() {
    for requests in [&[POLL], &[KEEPALIVE]] {
        explore(State::with_leases(Scope {
            requests,
            terms: 2,
            ticks: 2,
        }));
    }
}

fn explore(start: State) {
    let mut seen = HashSet::new();
    let mut frontier = vec![(start, Vec::new())];
    while let Some((state, path)) = frontier.pop() {
        for event in state.events() {
            let mut next = state.clone();
            let mut path = path.clone();
            path.push(event);
            let is_new = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
                next.take(event);
                let is_new = seen.insert(next.fingerprint());
                if is_new {
                    next.check();
                }
                is_new
            }));
            if is_new.unwrap_or_else(|_| panic!("after {path:?}")) {
                frontier.push((next, path));
            }
        }
    }
    println!("{} states", seen.len());
    assert!(
        seen.len() > 1_000,
        "{} states are no exploration",
        seen.len()
    );
}
