//! The gateway's requests, with other commands between their plans and their application.

use std::sync::Arc;

use super::*;
use crate::service::{EntryChange, HoldingState};
use crate::types::LockName;

/// A holder of "job", and a session of the gateway with a lease of an hour.
struct Gateway {
    engine: Engine,
    holder: SessionId,
    /// The first call that the leader numbers.
    id: CallId,
}

fn name(text: &str) -> LockName {
    text.parse().expect("a name")
}

impl Gateway {
    fn new() -> Self {
        let (mut engine, [holder, other]) = Engine::new();
        let acquire = engine.acquire(holder);
        engine.run(at(0), &acquire).expect("granted");
        engine.leader.forget(holder);
        engine.leader.forget(other);
        let lease = Lease::new(Duration::from_hours(1)).expect("a lease");
        let client = ClientId::stateless(lease);
        let terms = Some(SessionTerms::nameless(lease));
        let opened = engine.run(at(0), &Request::OpenSession { client, terms });
        let Ok(Answer::Opened(opened)) = opened else {
            panic!("not opened: {opened:?}");
        };
        let id = CallId {
            client,
            session: opened.session,
            seq: Seq(1),
            first_incomplete: Seq(1),
        };
        Self { engine, holder, id }
    }

    /// The session has queued for "job" at second 0.
    fn queued() -> Self {
        let mut gateway = Self::new();
        let queued = gateway.engine.run(at(0), &gateway.acquire("job", true));
        assert_eq!(queued, Ok(Answer::Acquired(Acquired::Queued)));
        gateway
    }

    fn acquire(&self, lock: &str, waits: bool) -> Request {
        let mode = LockMode::Exclusive;
        Request::AcquireEntry {
            client: self.id.client,
            session: self.id.session,
            name: name(lock),
            options: AcquireOptions { mode, waits },
            attributes: Arc::default(),
        }
    }

    /// Changes the session's first entry.
    fn change(&self, change: EntryChange) -> Request {
        Request::ChangeEntry {
            id: self.id,
            name: name("job"),
            acquired: self.id.seq,
            change,
        }
    }

    fn decline(&self, is_own: bool) -> Request {
        self.change(EntryChange::Decline { is_own })
    }

    /// The read by which an acquire confirms the session's first grant.
    fn confirm(&self) -> Request {
        Request::Grants {
            client: self.id.client,
            session: self.id.session,
            from: self.id.seq,
        }
    }

    fn find(&self) -> Request {
        Request::FindEntry {
            client: self.id.client,
            session: self.id.session,
            name: name("job"),
        }
    }

    const fn grants(&self) -> Request {
        Request::Grants {
            client: self.id.client,
            session: self.id.session,
            from: Seq(0),
        }
    }

    /// The answer to a request that must write nothing.
    fn read(&mut self, request: &Request) -> Result<Answer, Refusal> {
        match self.engine.plan(at(10), request) {
            Plan::Read(answer) => answer,
            other => panic!("not a read: {other:?}"),
        }
    }

    /// How many grants a renewal reports.
    fn reported(&mut self) -> usize {
        let Ok(Answer::Grants(Some(page))) = self.read(&self.grants()) else {
            panic!("no page");
        };
        let states = page.holdings.iter().map(|holding| holding.state);
        states
            .filter(|state| matches!(state, HoldingState::Held { .. }))
            .count()
    }

    fn free_job(&mut self) {
        let close = Request::CloseSession {
            client: client(),
            session: self.holder,
        };
        self.engine.run(at(0), &close).expect("closed");
    }
}

#[test]
fn acquires_of_distinct_locks_are_in_flight_together() {
    let mut gateway = Gateway::new();
    let requests = ["a", "b", "c"].map(|lock| gateway.acquire(lock, false));
    for command in requests.map(|request| gateway.engine.propose(at(0), &request)) {
        gateway.engine.apply(at(0), &command).expect("granted");
    }
    assert_eq!(gateway.reported(), 3);
    assert_eq!(gateway.engine.leader.in_flight, CallsInFlight::default());
}

#[test]
fn a_session_gets_one_entry_for_a_lock_and_a_failed_try_writes_nothing() {
    let mut gateway = Gateway::new();
    let tried = gateway.read(&gateway.acquire("job", false));
    assert_eq!(tried, Ok(Answer::Acquired(Acquired::Held)));
    let acquire = gateway.acquire("job", true);
    let first = gateway.engine.propose(at(10), &acquire);
    assert_eq!(gateway.read(&acquire), Err(Refusal::NotReady));
    gateway.engine.apply(at(10), &first).expect("queued");
    assert_eq!(
        gateway.read(&acquire),
        Ok(Answer::Acquired(Acquired::Ended))
    );
}

#[test]
fn a_withdrawal_that_arrives_after_the_grant_changes_nothing() {
    let mut gateway = Gateway::queued();
    gateway.free_job();
    let withdrawn = gateway.read(&gateway.change(EntryChange::Withdraw));
    assert_eq!(withdrawn, Ok(Answer::Call(false)));
    assert_eq!(gateway.reported(), 1);
}

#[test]
fn a_grant_that_an_acquire_may_have_returned_is_not_declined() {
    let reports: [fn(&mut Gateway); 2] = [
        |gateway| drop(gateway.read(&gateway.confirm())),
        |Gateway { engine, .. }| {
            engine.leader = Leader::new(&engine.machine, Duration::from_hours(1), at(10));
        },
    ];
    for report in reports {
        let mut gateway = Gateway::queued();
        gateway.free_job();
        report(&mut gateway);
        let id = gateway.id;
        let fence = Command::Release {
            id,
            acquired: id.seq,
            note: None,
        };
        let _ = gateway.engine.apply(at(10), &fence);
        let withdrawn = gateway.read(&gateway.decline(true));
        assert_eq!(withdrawn, Ok(Answer::Call(false)));
        assert_eq!(gateway.reported(), 1);
        gateway.engine.leader.forget(id.session);
        assert!(gateway.engine.leader.reported.is_empty());
    }
}

#[test]
fn a_grant_that_only_a_renewal_has_shown_is_declined() {
    let mut gateway = Gateway::queued();
    drop(gateway.read(&gateway.confirm()));
    gateway.free_job();
    assert_eq!(gateway.reported(), 1);
    drop(gateway.read(&gateway.find()));
    let withdrawn = gateway.engine.run(at(10), &gateway.decline(false));
    assert_eq!(withdrawn, Ok(Answer::Call(true)));
}

#[test]
fn only_its_own_request_declines_an_immediate_grant() {
    let mut gateway = Gateway::new();
    gateway.free_job();
    let acquire = gateway.acquire("job", true);
    gateway.engine.run(at(0), &acquire).expect("granted");
    let withdrawn = gateway.read(&gateway.decline(false));
    assert_eq!(withdrawn, Ok(Answer::Call(false)));
    let own = gateway.decline(true);
    assert_eq!(gateway.engine.run(at(10), &own), Ok(Answer::Call(true)));
    assert!(gateway.engine.leader.reported.is_empty());
}

#[test]
fn a_late_release_spares_the_next_entry() {
    let mut gateway = Gateway::queued();
    let release = gateway.change(EntryChange::Release);
    gateway.engine.run(at(0), &release).expect("released");
    gateway
        .engine
        .run(at(0), &gateway.acquire("job", true))
        .expect("queued");
    assert_eq!(gateway.read(&release), Ok(Answer::Call(false)));
}

#[test]
fn a_grant_is_not_reported_while_its_withdrawal_is_in_flight() {
    for is_silent in [false, true] {
        let mut gateway = Gateway::queued();
        let release = if is_silent {
            gateway.engine.expire(at(10)).remove(0)
        } else {
            gateway
                .engine
                .propose(at(0), &gateway.change(EntryChange::Withdraw))
        };
        gateway.free_job();
        assert_eq!(gateway.reported(), 0);
        assert_eq!(gateway.read(&gateway.find()), Err(Refusal::NotReady));
        assert_eq!(
            gateway.engine.apply(at(10), &release),
            Ok(Answer::Call(true))
        );
    }
}

#[cfg(feature = "quorum")]
#[test]
fn a_grant_is_reported_once_its_withdrawal_was_rejected() {
    let mut gateway = Gateway::queued();
    let release = gateway
        .engine
        .propose(at(0), &gateway.change(EntryChange::Withdraw));
    gateway.free_job();
    gateway
        .engine
        .leader
        .restart(at(0), &gateway.engine.machine, &release);
    assert_eq!(gateway.reported(), 1);
}

#[test]
fn the_fence_of_a_gateway_neither_takes_the_leaders_number_nor_hides_a_grant() {
    for fence_is_first in [true, false] {
        let mut gateway = Gateway::new();
        let fence = Request::Release {
            id: gateway.id,
            acquired: gateway.id.seq,
        };
        let earlier = fence_is_first.then(|| gateway.engine.propose(at(0), &fence));
        let acquire = gateway.engine.propose(at(0), &gateway.acquire("a", false));
        gateway.engine.propose(at(0), &fence);
        for command in earlier.into_iter().chain([acquire]) {
            gateway.engine.apply(at(0), &command).expect("applied");
        }
        assert_eq!(gateway.reported(), 1);
    }
}

#[test]
fn silence_counts_from_a_slow_acquire_and_causes_one_release() {
    let mut gateway = Gateway::new();
    let acquire = gateway.engine.propose(at(0), &gateway.acquire("job", true));
    gateway.engine.apply(at(6), &acquire).expect("queued");
    let releases = [15, 16, 17].map(|second| gateway.engine.expire(at(second)).len());
    assert_eq!(releases, [0, 1, 0]);
}

#[test]
fn a_waiter_that_is_granted_another_lock_at_once_keeps_it_in_silence() {
    let mut gateway = Gateway::queued();
    gateway
        .engine
        .run(at(1), &gateway.acquire("a", false))
        .expect("granted");
    assert_eq!(gateway.engine.expire(at(60)), []);
}

#[test]
fn the_leader_numbers_no_call_of_a_clerk() {
    let mut gateway = Gateway::new();
    gateway.id = gateway.engine.call_id(gateway.holder);
    assert_eq!(
        gateway.read(&gateway.acquire("a", false)),
        Err(Refusal::UnknownSession)
    );
}
