//! The short lease of a session that only waits.

use std::assert_matches;

use super::*;
use crate::config::WAITER_LEASE;

const HOUR: Duration = Duration::from_hours(1);

/// A holder of "job", and a session with a lease of an hour that has queued for it at second 0.
struct Waiter {
    engine: Engine,
    holder: SessionId,
    /// The call that has queued.
    acquire: Request,
    id: CallId,
}

impl Waiter {
    fn of(client: ClientId) -> Self {
        let (mut engine, [holder, other]) = Engine::new();
        let acquire = engine.acquire(holder);
        engine.run(at(0), &acquire).expect("granted");
        engine.leader.forget(holder);
        engine.leader.forget(other);
        let terms = Some(SessionTerms::nameless(Lease::new(HOUR).expect("a lease")));
        let opened = engine.run(at(0), &Request::OpenSession { client, terms });
        let Ok(Answer::Opened(opened)) = opened else {
            panic!("not opened: {opened:?}");
        };
        engine.next_seq = 0;
        let id = CallId {
            client,
            ..engine.call_id(opened.session)
        };
        let acquire = acquire_by(id, "job");
        let queued = Ok(Answer::Acquired(Acquired::Queued));
        assert_eq!(engine.run(at(0), &acquire), queued);
        Self {
            engine,
            holder,
            acquire,
            id,
        }
    }

    fn new() -> Self {
        Self::of(ClientId::of_clerk())
    }

    fn of_gateway() -> Self {
        let mut waiter = Self::of(stateless());
        waiter.fence(at(0));
        waiter
    }

    fn fence(&mut self, now: Now) {
        let id = self.next_id();
        let id = CallId {
            first_incomplete: id.seq,
            ..id
        };
        let acquired = id.seq;
        let fenced = self.engine.run(now, &Request::Release { id, acquired });
        assert_eq!(fenced, Ok(Answer::Call(false)));
    }

    /// The first release that the leader proposes within a minute, and its second.
    fn release(&mut self) -> Option<(u64, Command)> {
        (0..60).find_map(|second| {
            let mut commands = self.engine.expire(at(second)).into_iter();
            Some((
                second,
                commands.find(|it| matches!(it, Command::Release { .. }))?,
            ))
        })
    }

    fn entries(&self) -> usize {
        self.engine.machine.queue_entries_of(self.id.session)
    }

    fn next_id(&mut self) -> CallId {
        CallId {
            client: self.id.client,
            ..self.engine.call_id(self.id.session)
        }
    }

    fn grant(&mut self, now: Now) {
        let client = client();
        let session = self.holder;
        let close = Request::CloseSession { client, session };
        self.engine.run(now, &close).expect("closed");
    }

    fn renew(&mut self, now: Now) {
        let client = self.id.client;
        let session = self.id.session;
        let plan = self
            .engine
            .plan(now, &Request::KeepAlive { client, session });
        assert_matches!(plan, Plan::Read(Ok(Answer::Done)));
    }

    /// The second in which the session expires, if nothing more is heard of it.
    fn expiry(mut self) -> u64 {
        let waiter = self.id.session;
        let is_it =
            |it: &Command| matches!(it, Command::Expire { session, .. } if *session == waiter);
        let expires = |second: &u64| self.engine.expire(at(*second)).iter().any(is_it);
        (0..2 * HOUR.as_secs()).find(expires).expect("it expires")
    }
}

fn stateless() -> ClientId {
    ClientId::stateless(Lease::new(HOUR).expect("a lease"))
}

fn acquire_by(id: CallId, name: &str) -> Request {
    let mode = LockMode::Exclusive;
    let waits = true;
    Request::Acquire {
        id,
        name: name.parse().expect("a good name"),
        options: AcquireOptions { mode, waits },
    }
}

#[test]
fn a_silent_waiter_expires_after_the_default_lease_even_if_it_is_granted() {
    let ticket = ClientId::of_ticket(Lease::new(HOUR).expect("a lease"));
    for client in [ClientId::of_clerk(), ticket] {
        assert_eq!(Waiter::of(client).expiry(), 10);
        let mut waiter = Waiter::of(client);
        waiter.renew(at(3));
        waiter.grant(at(5));
        assert_eq!(waiter.expiry(), 13);
    }
}

#[test]
fn a_client_that_confirms_no_grants_waits_with_its_whole_lease() {
    assert_eq!(Waiter::of(ClientId::random()).release(), None);
    assert_eq!(Waiter::of(ClientId::random()).expiry(), 3_600);
}

#[test]
fn a_renewal_after_the_grant_counts_in_full() {
    let mut waiter = Waiter::new();
    waiter.grant(at(5));
    waiter.renew(at(6));
    assert_eq!(waiter.expiry(), 3_606);
}

#[test]
fn a_waiter_has_its_whole_lease_while_it_holds_another_lock_or_after_it_gives_up() {
    let holding = || {
        let mut waiter = Waiter::new();
        let id = waiter.next_id();
        let acquire = acquire_by(id, "other");
        waiter.engine.run(at(2), &acquire).expect("granted");
        (waiter, id.seq)
    };
    let release = |mut waiter: Waiter, acquired| {
        let id = waiter.next_id();
        let release = Request::Release { id, acquired };
        waiter.engine.run(at(4), &release).expect("released");
        waiter.expiry()
    };
    assert_eq!(holding().0.expiry(), 3_602);
    let (waiter, other) = holding();
    assert_eq!(release(waiter, other), 14);
    let waiter = Waiter::new();
    let queued = waiter.id.seq;
    assert_eq!(release(waiter, queued), 3_604);
}

#[test]
fn a_new_leader_gives_a_waiter_the_short_lease_and_a_holder_the_whole() {
    for (is_granted, expiry) in [(false, 17), (true, 3_607)] {
        let mut waiter = Waiter::new();
        if is_granted {
            waiter.grant(at(5));
        }
        waiter.engine.leader = Leader::new(&waiter.engine.machine, TIME_TO_LIVE, at(7));
        assert_eq!(waiter.expiry(), expiry);
    }
}

/// If the retry reported the grant, the client would rely on a lease of an hour while `Expire` is
/// in flight.
#[test]
fn a_retry_does_not_report_the_grant_of_an_expired_waiter() {
    let mut waiter = Waiter::new();
    waiter.grant(at(5));
    let Waiter {
        engine, acquire, ..
    } = &mut waiter;
    assert_eq!(engine.expire(at(10)).len(), 1);
    let plan = engine.plan(at(10), acquire);
    assert_matches!(plan, Plan::Read(Err(Refusal::Interrupted)));
    let Request::Acquire { id, name, options } = acquire.clone() else {
        panic!("it acquires");
    };
    let in_flight = Command::Acquire { id, name, options };
    assert_eq!(engine.apply(at(10), &in_flight), Err(Refusal::Interrupted));
}

#[test]
fn a_withdrawal_that_reports_a_grant_confirms_it_unless_the_waiter_has_expired() {
    for second in [9, 10] {
        let mut waiter = Waiter::new();
        waiter.grant(at(5));
        let is_expired = !waiter.engine.expire(at(second)).is_empty();
        assert_eq!(is_expired, second == 10);
        let withdraw = Request::Withdraw {
            id: waiter.next_id(),
            acquired: waiter.id.seq,
        };
        match waiter.engine.plan(at(second), &withdraw) {
            Plan::Read(Err(Refusal::Interrupted)) if is_expired => {}
            Plan::Read(Ok(Answer::Acquired(Acquired::Granted(_)))) if !is_expired => {
                assert_eq!(waiter.expiry(), 3_609);
            }
            plan => panic!("{second}: {plan:?}"),
        }
    }
}

#[test]
fn the_poll_of_a_waiter_ends_in_time_to_renew_it() {
    for mut waiter in [Waiter::new(), Waiter::of_gateway()] {
        let poll = Request::Poll {
            client: waiter.id.client,
            session: waiter.id.session,
            since: Revision(0),
            view: view(),
        };
        let plan = waiter.engine.plan(at(1), &poll);
        assert_matches!(plan, Plan::Park(_, lease) if lease.duration() == WAITER_LEASE);
    }
}

#[test]
fn a_silent_waiter_of_the_gateway_loses_its_entries_and_keeps_its_session() {
    let mut waiter = Waiter::of_gateway();
    let second = acquire_by(waiter.next_id(), "job");
    waiter.engine.run(at(1), &second).expect("queued");
    waiter.renew(at(3));
    waiter.grant(at(5));
    assert_eq!(waiter.engine.expire(at(12)), []);
    for release in waiter.engine.expire(at(13)) {
        waiter.engine.apply(at(13), &release).expect("released");
    }
    assert_eq!(waiter.entries(), 0);
    assert_eq!(waiter.release(), None);
    assert_eq!(waiter.expiry(), 3_603);
}

#[test]
fn the_gateway_keeps_a_grant_that_it_has_read_or_fenced() {
    let mut waiter = Waiter::of_gateway();
    waiter.grant(at(5));
    waiter.renew(at(6));
    assert_eq!(waiter.release(), None);

    let mut waiter = Waiter::of_gateway();
    waiter.grant(at(5));
    let (due, in_flight) = waiter.release().expect("it is silent");
    waiter.fence(at(due));
    let _ = waiter.engine.apply(at(due), &in_flight);
    assert_eq!((waiter.entries(), waiter.release()), (1, None));
}

#[test]
fn a_waiter_of_the_gateway_is_timed_by_a_new_leader_and_not_during_a_pause() {
    let mut waiter = Waiter::of_gateway();
    waiter.engine.leader = Leader::new(&waiter.engine.machine, TIME_TO_LIVE, at(7));
    waiter.engine.leader.discount_pause(Duration::from_secs(2));
    assert_eq!(waiter.release().map(|it| it.0), Some(19));
}

#[test]
fn a_waiter_of_the_gateway_is_not_timed_during_an_outage() {
    let outages: [fn(&mut Leader<()>); 2] = [
        |leader| leader.renew_all(at(7)),
        |leader| leader.discount_outage(Duration::from_secs(7), at(7)),
    ];
    for outage in outages {
        let mut waiter = Waiter::of_gateway();
        outage(&mut waiter.engine.leader);
        assert_eq!(waiter.release().map(|it| it.0), Some(17));
    }
}

#[test]
fn a_rejected_release_of_a_silent_waiter_is_proposed_again() {
    let mut waiter = Waiter::of_gateway();
    let (due, rejected) = waiter.release().expect("it is silent");
    let engine = &mut waiter.engine;
    engine.leader.restart(at(due), &engine.machine, &rejected);
    assert_eq!(waiter.release().map(|it| it.0), Some(due + 1));
}

#[test]
fn a_silent_waiter_of_the_gateway_keeps_the_notice_of_a_break() {
    let mut waiter = Waiter::of_gateway();
    waiter.grant(at(5));
    let engine = &mut waiter.engine;
    let breaker = engine.open();
    let request = Request::Break {
        id: engine.call_id(breaker),
        name: "job".parse().expect("a good name"),
        token: grant(&engine.machine, &waiter.id, waiter.id.seq).expect("it is granted"),
        reason: String::new(),
        address: None,
    };
    assert_eq!(engine.run(at(5), &request), Ok(Answer::Call(true)));
    assert_eq!(waiter.release(), None);
}

#[test]
fn a_closed_session_of_the_gateway_leaves_no_timer() {
    let Waiter { mut engine, id, .. } = Waiter::of_gateway();
    let close = Request::CloseSession {
        client: id.client,
        session: id.session,
    };
    engine.run(at(1), &close).expect("closed");
    assert_eq!(engine.leader.waits, Leases::default());
}

#[test]
fn the_long_poll_of_a_waiter_is_timed_by_its_whole_lease() {
    let Waiter { mut engine, id, .. } = Waiter::new();
    let poll = Request::LongPoll {
        client: id.client,
        session: id.session,
        since: Revision(0),
        view: view(),
    };
    let plan = engine.plan(at(1), &poll);
    assert_matches!(plan, Plan::Park(_, lease) if lease.duration() == HOUR);
}
