//! What the pair promises about retained locks, which stay held even when their session ends.

use std::time::Duration;

use super::sessions::{LEASE, TestSession, granted, notifications};
use super::world::{Envelope, Message, PEER_TIMEOUT, World, name};
use super::{A, B};
use crate::config::RETENTION_STEPS;
use crate::service::{Acquired, Answer, LockInfo, Notifications, QueueEntryInfo, Refusal, Request};
use crate::types::{Retention, Seq, ServerId, Token};

/// Longer than a lease, so that the lease does not end first.
const TIME: Duration = LEASE.saturating_mul(4);

fn retain(session: &mut TestSession, acquired: u64, time: Duration) -> Request {
    Request::Retain {
        id: session.next(),
        acquired: Seq(acquired),
        retention: Retention::new(time).expect("less than a day"),
    }
}

/// Alice holds the lock `job` and retains it, and Bob waits for it. Both servers know of all this.
fn retained(time: Duration) -> (World, TestSession, TestSession, Token) {
    let mut world = World::new().whole();
    let mut alice = TestSession::open(&mut world, A, 1);
    let mut bob = TestSession::open(&mut world, B, 2);
    let token = granted(world.answer(A, alice.acquire("job")));
    let request = retain(&mut alice, 0, time);
    assert_eq!(world.answer(B, request), Ok(Answer::Call(true)));
    let queued = world.answer(B, bob.acquire("job"));
    assert_eq!(queued, Ok(Answer::Acquired(Acquired::Queued)));
    (world, alice, bob, token)
}

fn show(world: &mut World, server: ServerId) -> LockInfo {
    let name = name("job");
    match world.answer(server, Request::Show { name }) {
        Ok(Answer::Lock(lock)) => *lock,
        other => panic!("not shown: {other:?}"),
    }
}

fn holder(lock: &LockInfo) -> &QueueEntryInfo {
    lock.holders().next().expect("somebody holds it")
}

/// The answer to a poll, which may take a part of a lease.
fn polled(world: &mut World, server: ServerId, session: &TestSession) -> Notifications {
    let view = world.view(server).expect("it has one");
    let poll = world.ask(server, session.poll_in(view, 0));
    let start = world.now;
    while world.reply_to(poll).is_none() && world.now < start + LEASE {
        world.run(PEER_TIMEOUT / 16);
    }
    notifications(world.reply_to(poll))
}

/// How long it takes until Bob is granted the lock. He renews his lease meanwhile.
fn until_granted(world: &mut World, server: ServerId, bob: &TestSession) -> Duration {
    let start = world.now;
    while world.now < start + TIME * 3 {
        let notified = polled(world, server, bob);
        if !notified.changes.is_empty() {
            break;
        }
    }
    world.now.saturating_sub(start)
}

#[test]
fn a_released_lock_is_held_until_its_retention_ends() {
    let (mut world, mut alice, bob, token) = retained(TIME);
    assert_eq!(world.answer(A, alice.release(0)), Ok(Answer::Call(true)));
    let lock = show(&mut world, B);
    let shown = holder(&lock);
    assert_eq!((shown.token, shown.is_left), (Some(token), true));
    assert_eq!(shown.client, alice.0.id.prefix());
    let left = shown.retained_for.expect("it is retained");
    assert!(
        TIME.saturating_sub(PEER_TIMEOUT) <= left && left <= TIME,
        "{left:?}"
    );
    let waited = until_granted(&mut world, B, &bob);
    assert!(waited + PEER_TIMEOUT / 2 >= left, "{waited:?}");
    assert!(waited <= left + PEER_TIMEOUT / 2, "{waited:?}");
    assert_eq!(world.machine(A).retained(), 0);
}

#[test]
fn a_retained_lock_outlives_its_session_until_its_retention_ends() {
    let (mut world, alice, bob, token) = retained(TIME);
    let waited = until_granted(&mut world, B, &bob);
    assert!(waited + PEER_TIMEOUT >= TIME, "{waited:?}");
    let gone = world.answer(A, alice.keep_alive());
    assert_eq!(
        gone,
        Err(Refusal::UnknownSession),
        "its lease was over before"
    );
    let lock = show(&mut world, A);
    assert!(holder(&lock).token > Some(token), "{lock:?}");
}

#[test]
fn the_primary_shows_how_much_of_a_retention_is_left() {
    let (mut world, alice, ..) = retained(TIME);
    let first = holder(&show(&mut world, A)).retained_for;
    world.run(PEER_TIMEOUT / 2);
    let later = holder(&show(&mut world, A)).retained_for;
    assert!(later < first, "{first:?}, {later:?}");
    assert_eq!(world.answer(A, alice.keep_alive()), Ok(Answer::Done));
}

#[test]
fn a_lock_whose_session_lives_stays_held_after_its_retention() {
    let (mut world, alice, ..) = retained(LEASE / 4);
    world.run(LEASE / 2);
    let lock = show(&mut world, A);
    let holder = holder(&lock);
    assert_eq!((holder.retained_for, holder.is_left), (None, false));
    assert_eq!(holder.session, alice.0.session);
}

#[test]
fn a_server_that_takes_over_counts_a_retention_from_its_last_step() {
    let (mut world, mut alice, bob, _) = retained(TIME);
    assert_eq!(world.answer(A, alice.release(0)), Ok(Answer::Call(true)));
    let start = world.now;
    while world.now < start + TIME / 2 {
        polled(&mut world, A, &bob);
    }
    let before = world.now.saturating_sub(start);
    let left = TIME.saturating_sub(before);
    world.halt(A);
    world.run(PEER_TIMEOUT / 2);
    let waited = until_granted(&mut world, B, &bob);
    let late = left / RETENTION_STEPS * 2 + PEER_TIMEOUT;
    assert!(waited + PEER_TIMEOUT >= left, "{waited:?} of {left:?}");
    assert!(waited <= left + late, "{waited:?} of {left:?}");
}

const DAILY: Duration = Duration::from_hours(23);

/// By how much a retention is longer at B than it was at A, before A was `replaced`.
fn added(world: &mut World, replaced: impl FnOnce(&mut World)) -> Duration {
    let left = |world: &mut World, server| {
        let left = holder(&show(world, server)).retained_for;
        left.expect("it is retained")
    };
    let start = world.now;
    let before = left(world, A);
    replaced(world);
    let after = left(world, B) + world.now.saturating_sub(start);
    after.checked_sub(before).expect("it does not end early")
}

#[test]
fn a_failover_extends_a_retention_by_at_most_a_minute() {
    let (mut world, ..) = retained(DAILY);
    world.run(Duration::from_secs(99));
    let added = added(&mut world, |world| {
        world.halt(A);
        world.run(PEER_TIMEOUT / 2);
    });
    assert!(added <= Duration::from_mins(1), "{added:?}");
}

#[test]
fn a_handover_extends_a_retention_by_at_most_a_second() {
    let (mut world, ..) = retained(DAILY);
    world.run(Duration::from_secs(10));
    let added = added(&mut world, |world| {
        world.end(A);
        world.run(PEER_TIMEOUT / 2);
    });
    assert!(added <= Duration::from_secs(1), "{added:?}");
}

#[test]
fn a_handover_that_waits_for_a_sync_does_not_add_that_time() {
    let (mut world, ..) = retained(DAILY);
    world.halt(B);
    world.run(PEER_TIMEOUT);
    let is_frame = |it: &Envelope| matches!(it.message, Message::Frame { .. });
    let added = added(&mut world, |world| {
        world.start(B);
        world.run_but(PEER_TIMEOUT / 4, is_frame);
        assert!(world.wire.iter().any(is_frame), "the sync has begun");
        world.end(A);
        world.run_but(PEER_TIMEOUT / 2, is_frame);
        world.run(PEER_TIMEOUT / 2);
    });
    assert!(added < PEER_TIMEOUT / 4, "{added:?}");
}

#[test]
fn a_repeated_call_does_not_restart_a_retention() {
    let (mut world, mut alice, bob, _) = retained(TIME);
    let again = retain(&mut alice, 0, TIME);
    assert_eq!(world.answer(A, again.clone()), Ok(Answer::Call(true)));
    world.run(LEASE / 2);
    assert_eq!(world.answer(B, again), Ok(Answer::Call(true)));
    let left = holder(&show(&mut world, A)).retained_for;
    assert!(left <= Some(TIME.saturating_sub(LEASE / 4)), "{left:?}");
    assert_eq!(world.answer(A, alice.release(0)), Ok(Answer::Call(true)));
    let waited = until_granted(&mut world, A, &bob);
    assert!(waited <= TIME.saturating_sub(LEASE / 4), "{waited:?}");
}

#[test]
fn a_retained_lock_can_be_broken_after_its_session_is_gone() {
    let (mut world, mut alice, mut bob, token) = retained(TIME);
    assert_eq!(world.answer(A, alice.release(0)), Ok(Answer::Call(true)));
    let request = Request::Break {
        id: bob.next(),
        name: name("job"),
        token,
        reason: String::from("it is wanted"),
        address: None,
    };
    assert_eq!(world.answer(B, request), Ok(Answer::Call(true)));
    let notified = notifications(Some(world.answer(B, bob.poll(0))));
    assert_eq!(notified.changes.len(), 1, "{notified:?}");
    assert_eq!(world.machine(A).retained(), 0);
    world.run(PEER_TIMEOUT / 4);
    assert_eq!(world.machine(B).retained(), 0);
}
