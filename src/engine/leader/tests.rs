//! Tests of the two steps of a leader, with other commands between them, and helpers for
//! exploration.

mod broken;
mod entries;
mod reads;
mod records;
mod reports;
mod steps;
mod waiters;
mod watches;

use std::num::NonZeroU32;
use std::time::Duration;

use super::*;
use crate::config::Quotas;
use crate::service::{
    AcquireOptions, Acquired, LockMode, Quota, Request, Revision, SessionTerms, Verb, exchanges,
};
use crate::types::{ClientId, IdentityHash, OpNumber, Retention, ServerId, Token};

/// Visits every time that a leader compares with.
pub(crate) trait Moments {
    /// A time for which it only matters whether `matters_after` has passed since.
    fn past(&mut self, moment: &mut Now, matters_after: Duration);
    /// A time for which it only matters whether it has come; if not, it is at most `at_most` away.
    fn due(&mut self, moment: &mut Now, at_most: Duration);
}

/// For exploration, which simulates the passing of time by moving times back.
impl<T> Leader<T> {
    pub(crate) fn canonicalize(
        &mut self,
        retention: Duration,
        poll: Duration,
        moments: &mut impl Moments,
    ) {
        self.last_seen.canonicalize(moments);
        self.leases.canonicalize(moments);
        self.reported.canonicalize();
        self.retentions.canonicalize(retention, moments);
        self.polls.canonicalize(poll, moments);
    }

    pub(crate) fn end_lease(&mut self, session: SessionId, now: Now) {
        self.leases.end_now(session, now);
    }

    pub(crate) fn end_retention(&mut self, token: Token, now: Now) {
        self.retentions.end_now(token, now);
    }

    pub(crate) fn end_poll(&mut self, session: SessionId, now: Now) {
        self.polls.end_now(session, now);
    }

    pub(crate) fn knows_lease(&self, session: SessionId) -> bool {
        self.leases.knows(session)
    }

    pub(crate) fn retained_tokens(&self) -> impl Iterator<Item = Token> {
        self.retentions.tokens()
    }

    /// The revision in the waiting poll of a session.
    pub(crate) fn revision_of_poll(&self, session: SessionId) -> Option<Revision> {
        self.polls.revision_of(session)
    }
}

const ROOM: UpkeepRoom = UpkeepRoom::beside(0);
const LEASE: Duration = Duration::from_secs(10);
const TIME_TO_LIVE: Duration = Duration::from_mins(1);

fn at(seconds: u64) -> Now {
    Now(Duration::from_secs(seconds))
}

fn client() -> ClientId {
    ClientId::from_u128(1).seen_as(Some("owner"))
}

/// A machine, and a leader that plans and applies on request.
struct Engine {
    machine: Machine,
    leader: Leader<()>,
    next_seq: u64,
    quotas: QuotaTable,
    limits: Limits,
}

impl Engine {
    /// Creates one with two sessions that have a lease.
    fn new() -> (Self, [SessionId; 2]) {
        let machine = Machine::new(OpNumber(0));
        let leader = Leader::new(&machine, TIME_TO_LIVE, at(0));
        let next_seq = 0;
        let mut engine = Self {
            machine,
            leader,
            next_seq,
            quotas: QuotaTable::default(),
            limits: Limits::default(),
        };
        let sessions = [(); 2].map(|()| engine.open());
        (engine, sessions)
    }

    fn open(&mut self) -> SessionId {
        let lease = Lease::new(LEASE).expect("a lease");
        let request = Request::OpenSession {
            client: client(),
            terms: Some(SessionTerms::nameless(lease)),
        };
        match self.run(at(0), &request) {
            Ok(Answer::Opened(opened)) => opened.session,
            other => panic!("not opened: {other:?}"),
        }
    }

    fn plan(&mut self, now: Now, request: &Request) -> Plan {
        let context = PlanContext {
            now,
            machine: &self.machine,
            view: view(),
            limits: &self.limits,
            quotas: &self.quotas,
        };
        self.leader.plan(context, request)
    }

    fn propose(&mut self, now: Now, request: &Request) -> Command {
        match self.plan(now, request) {
            Plan::Propose(command) => command,
            other => panic!("not proposed: {other:?}"),
        }
    }

    fn apply(&mut self, now: Now, command: &Command) -> Result<Answer, Refusal> {
        let outcome = self.leader.apply(&mut self.machine, command, ServerId::A);
        self.leader
            .applied(now, &self.machine, view(), command, outcome)
    }

    fn run(&mut self, now: Now, request: &Request) -> Result<Answer, Refusal> {
        let command = self.propose(now, request);
        self.apply(now, &command)
    }

    fn call_id(&mut self, session: SessionId) -> CallId {
        let seq = Seq(self.next_seq);
        self.next_seq += 1;
        CallId {
            client: client(),
            session,
            seq,
            first_incomplete: Seq(0),
        }
    }

    fn acquire(&mut self, session: SessionId) -> Request {
        Request::Acquire {
            id: self.call_id(session),
            name: "job".parse().expect("a good name"),
            options: AcquireOptions {
                mode: LockMode::Exclusive,
                waits: true,
            },
        }
    }

    /// Acquires the free lock, and retains it for a lease.
    fn retain_new(&mut self, session: SessionId) -> Token {
        let acquired = Seq(self.next_seq);
        let acquire = self.acquire(session);
        let Ok(Answer::Acquired(Acquired::Granted(token))) = self.run(at(0), &acquire) else {
            panic!("not granted");
        };
        let retain = Request::Retain {
            id: self.call_id(session),
            acquired,
            retention: Retention::new(LEASE).expect("a retention"),
        };
        assert_eq!(self.run(at(0), &retain), Ok(Answer::Call(true)));
        token
    }

    fn expire(&mut self, now: Now) -> Vec<Command> {
        self.leader.expired(now, &self.machine, ROOM).commands
    }

    /// Sends a poll, which must wait.
    fn park(&mut self, now: Now, session: SessionId) {
        let request = Request::Poll {
            client: client(),
            session,
            since: Revision(0),
            view: view(),
        };
        let Plan::Park(request, lease) = self.plan(now, &request) else {
            panic!("it does not wait");
        };
        let to = ();
        let via = Via::Client;
        let before = self.leader.park(now, Poll { to, via, request }, lease);
        assert_eq!(before, None);
    }

    fn notified_polls(&mut self) -> Vec<Result<Answer, Refusal>> {
        let polls = self.leader.take_notified_polls(&self.machine);
        let answer = |poll: &Poll<()>| poll_answer(&self.machine, view(), poll.request);
        polls.iter().map(answer).collect()
    }
}

const fn view() -> View {
    View::first(ServerId::A)
}

#[test]
fn an_expired_session_is_not_renewed_and_its_poll_waits_for_the_outcome() {
    let (mut engine, [ending, other]) = Engine::new();
    engine.plan(
        at(9),
        &Request::KeepAlive {
            client: client(),
            session: other,
        },
    );
    let commands = engine.expire(at(10));
    let [expire @ Command::Expire { session, .. }] = &commands[..] else {
        panic!("{commands:?}");
    };
    assert_eq!(*session, ending);
    engine.park(at(10), ending);
    assert_eq!(engine.notified_polls(), []);
    assert_eq!(engine.expire(at(11)), [], "it is given up once");
    assert_eq!(engine.apply(at(12), expire), Ok(Answer::Done));
    assert_eq!(engine.notified_polls(), [Err(Refusal::UnknownSession)]);
}

#[test]
fn a_poll_keeps_waiting_if_a_later_command_has_removed_its_notification() {
    let (mut engine, [holder, waiter]) = Engine::new();
    for session in [holder, waiter] {
        engine.park(at(0), session);
        let acquire = engine.acquire(session);
        engine.run(at(0), &acquire).expect("an answer");
    }
    let release = Request::Release {
        id: engine.call_id(holder),
        acquired: Seq(0),
    };
    engine.run(at(0), &release).expect("an answer");
    assert_eq!(engine.notified_polls().len(), 1);
    let waits = |session| engine.leader.revision_of_poll(session).is_some();
    assert_eq!([holder, waiter].map(waits), [true, false]);
}

#[test]
fn a_long_poll_waits_for_a_minute_and_stays_long_at_the_next_leader() {
    let (mut engine, [session, _]) = Engine::new();
    let long = Request::LongPoll {
        client: client(),
        session,
        since: Revision(0),
        view: view(),
    };
    let Plan::Park(request, lease) = engine.plan(at(1), &long) else {
        panic!("it does not wait");
    };
    let to = ();
    let via = Via::Client;
    engine.leader.park(at(1), Poll { to, via, request }, lease);
    assert_eq!(engine.leader.pop_due_poll(at(60)), None);
    let poll = engine.leader.pop_due_poll(at(61)).expect("it is due");
    assert_eq!(poll.into_request().request, long);
}

#[test]
fn another_identity_can_neither_use_nor_renew_a_session() {
    let thieves = [client().seen_as(Some("thief")), ClientId::from_u128(7)];
    for thief in thieves {
        for (mut request, _) in exchanges(&"job".parse().expect("a good name")) {
            let (mut engine, [_, session]) = Engine::new();
            assert_eq!(session, SessionId(2), "the one of the requests");
            let opens = matches!(request, Request::OpenSession { .. });
            match request.client_mut() {
                Some(client) if !opens => *client = thief,
                _ => continue,
            }
            match engine.plan(at(9), &request) {
                Plan::Read(Err(Refusal::UnknownSession)) => {}
                // `CloseSession` from another client reports success, but closes nothing.
                Plan::Read(Ok(Answer::Done)) => assert!(engine.machine.session(session).is_some()),
                other => panic!("{request:?}: {other:?}"),
            }
            assert_eq!(
                engine.expire(at(10)).len(),
                2,
                "{request:?} renews no lease"
            );
        }
    }
}

#[test]
fn a_session_lives_on_if_its_client_calls_before_its_end_is_applied() {
    let (mut engine, [session, _]) = Engine::new();
    let commands = engine.expire(at(10));
    assert_eq!(commands.len(), 2);
    let request = engine.acquire(session);
    engine.run(at(11), &request).expect("it is carried out");
    engine.apply(at(12), &commands[0]).expect("it is applied");
    assert!(engine.machine.session(session).is_some());
    assert_eq!(engine.expire(at(21)), []);
    assert_eq!(
        engine.expire(at(22)).len(),
        1,
        "its lease has started again"
    );
}

#[test]
fn a_call_that_is_planned_twice_runs_once() {
    let (mut engine, [session, _]) = Engine::new();
    let request = engine.acquire(session);
    let planned = [(); 2].map(|()| engine.propose(at(1), &request));
    let answers = planned.map(|command| engine.apply(at(2), &command));
    let [Ok(Answer::Acquired(Acquired::Granted(token))), again] = &answers else {
        panic!("{answers:?}");
    };
    assert_eq!(*again, Ok(Answer::Acquired(Acquired::Granted(*token))));
    match engine.plan(at(3), &request) {
        Plan::Duplicate(answer) => assert_eq!(Ok(answer), *again),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_retention_runs_from_its_command_until_the_lock_is_broken() {
    let (mut engine, [session, _]) = Engine::new();
    let request = engine.acquire(session);
    let Request::Acquire { id, name, .. } = &request else {
        unreachable!("it is an acquisition");
    };
    let acquired = id.seq;
    let name = name.clone();
    let Ok(Answer::Acquired(Acquired::Granted(token))) = engine.run(at(1), &request) else {
        panic!("it is free");
    };
    let retain = Request::Retain {
        id: engine.call_id(session),
        acquired,
        retention: Retention::new(Duration::from_secs(4)).expect("less than a day"),
    };
    let retain = engine.propose(at(1), &retain);
    assert!(
        engine.leader.next_expiry(ROOM) > at(3),
        "nothing is timed yet"
    );
    engine.apply(at(2), &retain).expect("it is held");
    assert_eq!(engine.leader.next_expiry(ROOM), at(3));
    let broken = Request::Break {
        id: engine.call_id(session),
        name,
        token,
        reason: String::new(),
        address: None,
    };
    assert_eq!(engine.run(at(2), &broken), Ok(Answer::Call(true)));
    assert_eq!(engine.leader.retained_tokens().next(), None);
}

#[test]
fn a_retention_that_is_renewed_as_it_ends_does_not_end() {
    let (mut engine, [session, _]) = Engine::new();
    let request = engine.acquire(session);
    let Request::Acquire { id, .. } = &request else {
        unreachable!("it is an acquisition");
    };
    let acquired = id.seq;
    let Ok(Answer::Acquired(Acquired::Granted(token))) = engine.run(at(1), &request) else {
        panic!("it is free");
    };
    let retain = |engine: &mut Engine, now, seconds| {
        let request = Request::Retain {
            id: engine.call_id(session),
            acquired,
            retention: Retention::new(Duration::from_secs(seconds)).expect("less than a day"),
        };
        engine.propose(now, &request)
    };
    let first = retain(&mut engine, at(1), 1);
    engine.apply(at(1), &first).expect("it is held");
    let second = retain(&mut engine, at(1), 5);
    assert_eq!(engine.expire(at(2)), [], "another command is on its way");
    engine.apply(at(2), &second).expect("it is held");
    let retention = engine.machine.retention(token).expect("it is retained");
    assert_eq!(retention.duration(), Duration::from_secs(5));

    let third = retain(&mut engine, at(2), 9);
    engine.leader.restart(at(3), &engine.machine, &third);
    assert_eq!(engine.expire(at(8)).len(), 1, "the second one still ends");
}

#[test]
fn a_session_that_has_expired_is_not_confirmed() {
    let client = client();
    let name = "job".parse().expect("a good name");
    let (mut engine, [session, _]) = Engine::new();
    assert_eq!(engine.expire(at(10)).len(), 2);
    for request in [
        Request::KeepAlive { client, session },
        Request::Holdings {
            client,
            session,
            from: Seq(0),
        },
        Request::FindEntry {
            client,
            session,
            name,
        },
        Request::HeldName {
            client,
            session,
            acquired: Seq(0),
        },
    ] {
        match engine.plan(at(10), &request) {
            Plan::Read(Err(Refusal::NotReady)) => {}
            other => panic!("{request:?}: {other:?}"),
        }
    }
}

#[test]
fn an_identity_has_no_more_sessions_and_locks_than_its_quotas() {
    let (mut engine, [session, _]) = Engine::new();
    let quota = |most| NonZeroU32::new(most).expect("not zero");
    let quotas = Quotas {
        sessions: Some(quota(2)),
        locks: Some(quota(2)),
        ..Quotas::default()
    };
    engine.quotas = [(IdentityHash::of("owner"), quotas)].into_iter().collect();
    let refused = |plan| match plan {
        Plan::Read(Err(Refusal::Overloaded(Resource::Quota(quota)))) => Some(quota),
        Plan::Propose(_) | Plan::Duplicate(_) => None,
        other => panic!("{other:?}"),
    };
    let open = |client| Request::OpenSession {
        client,
        terms: None,
    };
    let mine = refused(engine.plan(at(1), &open(client())));
    assert_eq!(mine, Some(Quota::Sessions(quota(2))));
    let others = client().seen_as(Some("other"));
    assert_eq!(refused(engine.plan(at(1), &open(others))), None);

    let lock = |engine: &mut Engine, verb, name: &str| Request::Call {
        id: engine.call_id(session),
        verb,
        name: name.parse().expect("a good name"),
    };
    let held = engine.acquire(session);
    engine.run(at(1), &held).expect("one lock");
    let unowned = lock(&mut engine, Verb::Lock, "unowned");
    engine.run(at(1), &unowned).expect("two locks");
    let third = engine.acquire(session);
    let exceeded = Some(Quota::Locks(quota(2)));
    assert_eq!(refused(engine.plan(at(1), &third)), exceeded);
    let third = lock(&mut engine, Verb::Lock, "third");
    assert_eq!(refused(engine.plan(at(1), &third)), exceeded);
    for allowed in [
        held,
        lock(&mut engine, Verb::Lock, "unowned"),
        lock(&mut engine, Verb::Unlock, "unowned"),
    ] {
        assert_eq!(refused(engine.plan(at(1), &allowed)), None, "{allowed:?}");
    }
    let unlock = lock(&mut engine, Verb::Unlock, "unowned");
    engine.run(at(1), &unlock).expect("it is held");
    assert_eq!(refused(engine.plan(at(1), &third)), None);
}

#[test]
fn a_session_without_a_lease_leaves_nothing_behind_when_it_is_closed_or_expires() {
    let (mut engine, leased) = Engine::new();
    let client = client();
    let terms = None;
    let open = Request::OpenSession { client, terms };
    let idle = engine.leader.last_seen.clone();
    engine.run(at(0), &open).expect("opened");
    let unleased = SessionId(engine.machine.op().0);
    for session in leased.into_iter().chain([unleased]) {
        let close = Request::CloseSession { client, session };
        engine.run(at(0), &close).expect("closed");
    }
    assert_eq!(engine.leader.last_seen, idle);

    engine.run(at(0), &open).expect("opened");
    assert_eq!(engine.expire(Now(TIME_TO_LIVE)).len(), 1);
    assert_eq!(engine.expire(Now(TIME_TO_LIVE * 2)), []);
}

#[test]
fn a_retention_keeps_its_timer_while_a_renewal_is_in_flight_that_is_then_rejected() {
    let (mut engine, [session, _]) = Engine::new();
    let token = engine.retain_new(session);
    let renewal = Request::Retain {
        id: engine.call_id(session),
        acquired: Seq(0),
        retention: Retention::new(LEASE).expect("a retention"),
    };
    let renewal = engine.propose(at(1), &renewal);
    assert_eq!(engine.expire(at(9)), []);
    engine.leader.restart(at(9), &engine.machine, &renewal);
    let left = Retention::ZERO;
    assert!(
        engine
            .expire(at(10))
            .contains(&Command::Elapse { token, left })
    );
}
