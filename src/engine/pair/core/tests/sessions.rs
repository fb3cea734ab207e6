//! What the pair promises to sessions: leases, queues and notifications, also across failures.

use std::assert_matches;
use std::time::Duration;

use super::world::{Client, Envelope, Message, PEER_TIMEOUT, World, name};
use super::{A, B};
use crate::config::Limits;
use crate::engine::leader::{LeaderEvent, SessionOwner};
use crate::engine::pair::core::{Effect, Event, Input, Now};
use crate::engine::pair::protocol::Frame;
use crate::service::{
    AcquireOptions, Acquired, Answer, CallId, LockMode, Notifications, Refusal, Request, Resource,
    Revision,
};
use crate::types::{ClientAddress, Lease, Seq, ServerId, Token, View};

pub(super) const LEASE: Duration = PEER_TIMEOUT.saturating_mul(4);

/// Shorter than the quarter of a lease that a poll waits.
const SOON: Duration = PEER_TIMEOUT.checked_div(4).expect("not by zero");

const WAITS: AcquireOptions = AcquireOptions {
    mode: LockMode::Exclusive,
    waits: true,
};

/// A session with the number of its next call.
pub(super) struct TestSession(pub(super) Client, u64);

impl TestSession {
    pub(super) fn open(world: &mut World, server: ServerId, client: u128) -> Self {
        let lease = Lease::new(LEASE).expect("a lease");
        Self(world.open_as(server, client, Some(lease)), 0)
    }

    pub(super) fn next(&mut self) -> CallId {
        let seq = Seq(self.1);
        self.1 += 1;
        CallId {
            client: self.0.id,
            session: self.0.session,
            seq,
            first_incomplete: seq,
        }
    }

    pub(super) fn acquire(&mut self, lock: &str) -> Request {
        Request::Acquire {
            id: self.next(),
            name: name(lock),
            options: WAITS,
        }
    }

    pub(super) fn release(&mut self, acquired: u64) -> Request {
        Request::Release {
            id: self.next(),
            acquired: Seq(acquired),
        }
    }

    pub(super) fn keep_alive(&self) -> Request {
        Request::KeepAlive {
            client: self.0.id,
            session: self.0.session,
        }
    }

    /// A poll of the first view.
    pub(super) fn poll(&self, since: u64) -> Request {
        self.poll_in(View::first(A), since)
    }

    pub(super) fn poll_in(&self, view: View, since: u64) -> Request {
        Request::Poll {
            client: self.0.id,
            session: self.0.session,
            since: Revision(since),
            view,
        }
    }

    pub(super) fn holdings(&self, from: u64) -> Request {
        Request::Holdings {
            client: self.0.id,
            session: self.0.session,
            from: Seq(from),
        }
    }
}

pub(super) fn granted(answer: Result<Answer, Refusal>) -> Token {
    match answer {
        Ok(Answer::Acquired(Acquired::Granted(token))) => token,
        other => panic!("not granted: {other:?}"),
    }
}

pub(super) fn notifications(answer: Option<Result<Answer, Refusal>>) -> Notifications {
    match answer {
        Some(Ok(Answer::Notifications(notifications))) => notifications.answer,
        other => panic!("no notifications: {other:?}"),
    }
}

/// Alice holds the lock `job`, and Bob waits for it.
fn contended() -> (World, TestSession, TestSession) {
    let mut world = World::new().whole();
    let mut alice = TestSession::open(&mut world, A, 1);
    let mut bob = TestSession::open(&mut world, B, 2);
    granted(world.answer(A, alice.acquire("job")));
    let queued = world.answer(B, bob.acquire("job"));
    assert_eq!(queued, Ok(Answer::Acquired(Acquired::Queued)));
    (world, alice, bob)
}

#[test]
fn a_poll_is_answered_when_the_lock_is_granted() {
    let (mut world, mut alice, bob) = contended();
    let poll = world.ask(B, bob.poll(0));
    world.run(SOON);
    assert_eq!(world.reply_to(poll), None);
    assert_eq!(world.answer(A, alice.release(0)), Ok(Answer::Call(true)));
    let notifications = notifications(world.reply_to(poll));
    assert_eq!(notifications.changes.len(), 1);
    assert_eq!(notifications.changes[0].acquired, Seq(0));
    assert_eq!(
        notifications.through,
        Revision(notifications.changes[0].token.0)
    );
}

/// Alice releases the lock, and Bob polls before the backup learns of the release.
fn released_and_polled() -> (World, u32) {
    let (mut world, mut alice, bob) = contended();
    world.ask(A, alice.release(0));
    let poll = world.ask(A, bob.poll(0));
    (world, poll)
}

fn has_commands(envelope: &Envelope) -> bool {
    let Message::Frame { frame, .. } = &envelope.message else {
        return false;
    };
    matches!(frame, Frame::Forward { commands, .. } if !commands.is_empty())
}

/// The first frame of a new stream is acknowledged, but the commands behind it are not.
#[test]
fn notifications_wait_for_the_ops_that_they_report_on_a_new_stream() {
    let (mut world, poll) = released_and_polled();
    world.reset();
    world.run_to_rest_but(has_commands);
    assert_eq!(world.reply_to(poll), None);
    world.run_to_rest();
    assert_eq!(notifications(world.reply_to(poll)).changes.len(), 1);
}

#[test]
fn notifications_wait_for_the_ops_that_they_report_when_a_heartbeat_is_acknowledged_first() {
    let (mut world, poll) = released_and_polled();
    world.run_but(PEER_TIMEOUT / 4, has_commands);
    assert_eq!(world.reply_to(poll), None);
    world.run_to_rest();
    assert_eq!(notifications(world.reply_to(poll)).changes.len(), 1);
}

#[test]
fn a_poll_without_notifications_is_answered_after_a_quarter_of_the_lease() {
    let (mut world, _, bob) = contended();
    let poll = world.ask(A, bob.poll(0));
    world.run(LEASE.saturating_sub(PEER_TIMEOUT / 2) / 4);
    assert_eq!(world.reply_to(poll), None);
    world.run(PEER_TIMEOUT / 4);
    assert_eq!(
        notifications(world.reply_to(poll)),
        Notifications::default()
    );
}

#[test]
fn a_poll_is_answered_when_the_backup_leaves_or_joins() {
    let (mut world, alice, _) = contended();
    for change in [World::halt, World::start] {
        let before = world.view(A).expect("a view");
        let Request::Poll {
            client,
            session,
            since,
            view,
        } = alice.poll_in(before, u64::MAX)
        else {
            unreachable!("it is a poll");
        };
        let poll = world.ask(
            A,
            Request::LongPoll {
                client,
                session,
                since,
                view,
            },
        );
        assert_eq!(world.reply_to(poll), None);
        change(&mut world, B);
        world.run(LEASE / 2);
        let Some(Ok(Answer::Notifications(told))) = world.reply_to(poll) else {
            panic!("it is not answered");
        };
        assert_ne!(told.view, before);
    }
}

/// Alice's poll waits at A, and then she is granted the lock `job` at once.
fn granted_beside_a_poll() -> (World, TestSession, Request, u32, Token) {
    let mut world = World::new().whole();
    let mut alice = TestSession::open(&mut world, A, 1);
    let poll = world.ask(A, alice.poll(0));
    let acquire = alice.acquire("job");
    let token = granted(world.answer(A, acquire.clone()));
    (world, alice, acquire, poll, token)
}

#[test]
fn an_immediate_grant_is_reported_by_its_answer_and_does_not_end_the_poll() {
    let (mut world, alice, _, poll, token) = granted_beside_a_poll();
    assert_eq!(world.reply_to(poll), None);
    world.run(LEASE / 4 + SOON);
    let notified = notifications(world.reply_to(poll));
    assert_eq!(notified.through, Revision(token.0), "{notified:?}");
    let next = world.ask(A, alice.poll(notified.through.0));
    world.run(SOON);
    assert_eq!(world.reply_to(next), None, "it is reported once");
}

#[test]
fn a_retry_and_the_next_poll_report_a_grant_whose_answer_was_lost() {
    let (mut world, alice, acquire, _, token) = granted_beside_a_poll();
    for server in [B, A] {
        assert_eq!(granted(world.answer(server, acquire.clone())), token);
    }
    let notified = notifications(Some(world.answer(B, alice.poll(0))));
    assert_eq!(notified.through, Revision(token.0), "{notified:?}");
}

#[test]
fn the_server_that_takes_over_reports_a_grant_to_the_session() {
    let (mut world, alice, acquire, _, token) = granted_beside_a_poll();
    world.halt(A);
    world.run(PEER_TIMEOUT / 2);
    let view = world.view(B).expect("it is primary");
    let notified = notifications(Some(world.answer(B, alice.poll_in(view, 0))));
    assert_eq!(notified.through, Revision(token.0), "{notified:?}");
    assert_eq!(granted(world.answer(B, acquire)), token);
}

#[test]
fn a_queued_grant_ends_an_earlier_poll() {
    let (mut world, mut alice, mut bob) = contended();
    let poll = world.ask(A, bob.poll(0));
    let queued = world.answer(A, bob.acquire("job"));
    assert_eq!(queued, Ok(Answer::Acquired(Acquired::Queued)));
    assert_eq!(world.answer(A, alice.release(0)), Ok(Answer::Call(true)));
    assert_eq!(
        notifications(world.reply_to(poll)).changes[0].acquired,
        Seq(0)
    );
}

#[test]
fn a_holder_is_notified_at_once_that_another_session_waits() {
    let (mut world, _, _, poll, token) = granted_beside_a_poll();
    let mut bob = TestSession::open(&mut world, B, 2);
    world.answer(B, bob.acquire("job")).expect("it is queued");
    let changes = notifications(world.reply_to(poll)).changes;
    assert_eq!(changes.len(), 1, "{changes:?}");
    assert_eq!((changes[0].token, changes[0].contended), (token, true));
}

#[test]
fn a_newer_poll_of_a_session_ends_the_older_one() {
    let (mut world, _, bob) = contended();
    let older = world.ask(A, bob.poll(0));
    world.run(SOON);
    let newer = world.ask(A, bob.poll(0));
    world.run(SOON);
    assert_eq!(
        notifications(world.reply_to(older)),
        Notifications::default()
    );
    assert_eq!(world.reply_to(newer), None);
}

#[test]
fn a_renewed_lease_continues_and_any_other_ends_on_time() {
    let (mut world, alice, bob) = contended();
    for _ in 0..8 {
        world.run(LEASE / 2);
        assert_eq!(world.answer(A, alice.keep_alive()), Ok(Answer::Done));
        assert_eq!(world.answer(B, bob.keep_alive()), Ok(Answer::Done));
    }
    let silent = until_granted(&mut world, A, &bob);
    assert!(
        LEASE <= silent && silent <= LEASE + PEER_TIMEOUT / 4,
        "{silent:?}"
    );
    let gone = world.answer(A, alice.poll(0));
    assert_eq!(gone, Err(Refusal::UnknownSession));
}

/// How long it takes until the session is granted the lock that it waits for.
fn until_granted(world: &mut World, server: ServerId, waiter: &TestSession) -> Duration {
    let mut elapsed = Duration::ZERO;
    let view = world.view(server).expect("it is primary");
    while elapsed < LEASE * 4 {
        let poll = world.ask(server, waiter.poll_in(view, 0));
        world.run_to_rest();
        if world
            .reply_to(poll)
            .is_some_and(|answer| notifications(Some(answer)) != Notifications::default())
        {
            break;
        }
        world.run(PEER_TIMEOUT / 16);
        elapsed += PEER_TIMEOUT / 16;
    }
    elapsed
}

#[test]
fn the_queue_survives_a_failover_and_so_does_a_poll_at_the_backup() {
    let (mut world, mut alice, bob) = contended();
    let poll = world.ask(B, bob.poll(0));
    world.run(SOON);
    world.halt(A);
    world.run(PEER_TIMEOUT / 2);
    let Some(Ok(Answer::Notifications(notified))) = world.reply_to(poll) else {
        panic!("the answer has the view");
    };
    let next = world.ask(B, bob.poll_in(notified.view, notified.answer.through.0));
    assert_eq!(world.reply_to(next), None);
    assert_eq!(world.answer(B, alice.release(0)), Ok(Answer::Call(true)));
    assert_eq!(notifications(world.reply_to(next)).changes.len(), 1);
}

#[test]
fn a_failover_delays_the_end_of_a_lease_by_at_most_one_lease() {
    let (mut world, _, bob) = contended();
    world.run(LEASE / 2);
    world.halt(A);
    world.run(PEER_TIMEOUT / 8);
    let silent = until_granted(&mut world, B, &bob);
    assert!(silent <= LEASE + PEER_TIMEOUT / 4, "{silent:?}");
    assert!(silent >= LEASE / 2);
}

#[test]
fn a_paused_primary_ends_no_lease_whose_renewal_lies_unread() {
    let (mut world, alice, _) = contended();
    world.halt(B);
    world.run(PEER_TIMEOUT / 2);
    world.stop(A);
    let renewal = world.ask(A, alice.poll(0));
    world.run(LEASE * 2);
    world.wake(A);
    world.run(PEER_TIMEOUT);
    assert_matches!(
        world.reply_to(renewal),
        Some(Ok(_)),
        "{:?}",
        world.reply_to(renewal)
    );
}

#[test]
fn each_pause_of_the_primary_extends_a_lease_by_its_own_length() {
    let (mut world, ..) = contended();
    let is_held_after_pause = |world: &mut World, running| {
        world.stop(A);
        world.run(PEER_TIMEOUT / 2);
        world.wake(A);
        world.run(running);
        world.is_held(A, "job")
    };
    for _ in 0..3 {
        assert!(is_held_after_pause(&mut world, LEASE / 4));
    }
    assert!(is_held_after_pause(&mut world, LEASE / 5));
    // The primary knows the start of each of the five pauses only to within a tick.
    let rest = LEASE / 20 + PEER_TIMEOUT / 8 * 5;
    assert!(!is_held_after_pause(&mut world, rest));
    world.assert_whole(A);
}

#[test]
fn a_primary_that_stepped_down_renews_nothing() {
    let (mut world, alice, _) = contended();
    world.stop(A);
    world.run(PEER_TIMEOUT * 2);
    let renewal = world.ask(A, alice.poll(0));
    world.run(LEASE * 3);
    world.wake(A);
    world.run(PEER_TIMEOUT * 2);
    let answer = world.reply_to(renewal);
    assert_matches!(answer, Some(Err(_)));
}

/// No poll waits at a server that stops. The backup holds the polls that it relayed, and the other
/// clients poll there.
#[test]
fn no_poll_waits_at_a_server_that_is_asked_to_stop() {
    for ends in [A, B] {
        let (mut world, alice, bob) = contended();
        let relayed = world.ask(B, bob.poll(0));
        let direct = world.ask(A, alice.poll(u64::MAX));
        world.run_to_rest();
        world.end(ends);
        world.run_to_rest();
        let gone = if ends == A { direct } else { relayed };
        assert_eq!(world.reply_to(gone), Some(Err(Refusal::NotReady)));
        // The poll at the other server is answered too, because that server has a new view.
        notifications(world.reply_to(if ends == A { relayed } else { direct }));
    }
}

/// When each holder of `job` acquired it, according to `server`.
fn since(world: &World, server: ServerId) -> Vec<u64> {
    let entries = world.machine(server).show(&name("job")).entries;
    let since = entries.iter().filter_map(|entry| entry.since);
    since.map(|since| since.0).collect()
}

#[test]
fn a_grant_keeps_the_time_of_the_primary_that_made_it_through_a_failover() {
    let mut world = World::new().whole();
    world.tell_time(A, 100);
    world.tell_time(B, 70);
    let mut alice = TestSession::open(&mut world, B, 1);
    let mut bob = TestSession::open(&mut world, A, 2);
    granted(world.answer(B, alice.acquire("job")));
    world.tell_time(A, 103);
    world.answer(A, bob.acquire("job")).expect("it is queued");
    world.run_to_rest();
    assert_eq!((since(&world, A), since(&world, B)), (vec![100], vec![100]));
    world.halt(A);
    world.run(PEER_TIMEOUT / 2);
    assert_eq!(since(&world, B), [100]);
    world.answer(B, alice.release(0)).expect("it was held");
    assert_eq!(since(&world, B), [70], "by the clock of B");
}

#[test]
fn the_end_of_a_lease_grants_the_lock_with_the_current_time() {
    let (mut world, _, bob) = contended();
    world.tell_time(A, 100);
    world.answer(A, bob.keep_alive()).expect("it is known");
    world.run(LEASE / 2);
    world.answer(A, bob.keep_alive()).expect("it is known");
    assert_eq!(since(&world, A), [0], "no request has set the time since");
    world.tell_time(A, 101);
    world.run(LEASE / 2 + PEER_TIMEOUT);
    assert_eq!((since(&world, A), since(&world, B)), (vec![101], vec![101]));
}

#[test]
fn the_time_costs_at_most_one_command_a_second_and_unowned_calls_none() {
    let (mut world, mut alice, mut bob) = contended();
    let mut unowned = world.open_session(A, 3);
    let ops = |world: &mut World, request| {
        let before = world.machine(A).op().0;
        world.answer(A, request).expect("an answer");
        world.machine(A).op().0 - before
    };
    world.tell_time(A, 100);
    assert_eq!(ops(&mut world, unowned.lock("other")), 1);
    assert_eq!(ops(&mut world, alice.acquire("one")), 2);
    assert_eq!(ops(&mut world, alice.acquire("two")), 1);
    world.tell_time(A, 101);
    assert_eq!(ops(&mut world, alice.keep_alive()), 0);
    assert_eq!(ops(&mut world, alice.release(1)), 2);
    assert_eq!(ops(&mut world, bob.release(0)), 1);
    world.tell_time(A, 102);
    assert_eq!(ops(&mut world, unowned.unlock("other")), 1);
    assert_eq!(ops(&mut world, unowned.close_session()), 1);
    // The recorded time also follows a wall clock that is set back.
    world.tell_time(A, 7);
    assert_eq!(ops(&mut world, alice.release(0)), 2);
}

#[test]
fn an_unlock_that_grants_the_lock_to_a_waiter_records_the_time() {
    let mut world = World::new().whole();
    let mut unowned = world.open_session(A, 3);
    let mut alice = TestSession::open(&mut world, A, 1);
    world.answer(A, unowned.lock("job")).expect("it is free");
    world.answer(A, alice.acquire("job")).expect("it is queued");
    world.tell_time(A, 100);
    world.answer(A, unowned.unlock("job")).expect("it was held");
    assert_eq!(since(&world, A), [100]);
}

#[test]
fn queue_entries_count_against_the_limit_of_locks() {
    let limits = Limits {
        locks: 2,
        ..Limits::default()
    };
    let mut world = World::new().with_limits(limits).whole();
    let mut alice = TestSession::open(&mut world, A, 1);
    granted(world.answer(A, alice.acquire("one")));
    let refused = world.answer(A, alice.acquire("other"));
    assert_eq!(refused, Err(Refusal::Overloaded(Resource::Locks)));
}

#[test]
fn a_primary_wakes_when_a_poll_has_waited_long_enough() {
    let (mut world, _, bob) = contended();
    world.halt(B);
    world.run(PEER_TIMEOUT);
    let pending = world.now;
    let instant = Duration::from_millis(1);
    let view = world.view(A).expect("it is alone");
    world.ask(A, bob.poll_in(view, 0));
    world.now = pending + (LEASE / 4).saturating_sub(instant);
    world.input(A, Input::Wake);
    assert!(world.core(A).next_wake() <= Now(pending + LEASE / 4));
}

#[test]
fn a_primary_that_steps_down_relays_its_waiting_polls_to_the_new_one() {
    let (mut world, _, bob) = contended();
    world.ask(A, bob.poll(0));
    let view = world.view(A).expect("A has a view").next(B);
    let mut effects = Vec::new();
    let mut core = world.core(A).clone();
    core.step(Now(world.now), Input::ViewAnnounced { view }, &mut effects);
    let handed_on = effects.iter().filter_map(|effect| match effect {
        Effect::Relay { request, .. } => Some(request.clone()),
        _ => None,
    });
    assert_eq!(handed_on.collect::<Vec<_>>(), [bob.poll(0)]);
}

#[test]
fn only_a_break_that_succeeds_is_reported() {
    let mut world = World::new().whole();
    let mut alice = TestSession::open(&mut world, A, 1);
    let mut admin = TestSession::open(&mut world, A, 2);
    let held = granted(world.answer(A, alice.acquire("job")));
    for (token, is_broken) in [(Token(held.get() + 1), false), (held, true)] {
        let request = Request::Break {
            id: admin.next(),
            name: name("job"),
            token,
            reason: String::from("it hangs"),
            address: Some(ClientAddress::new("10.0.0.9:1")),
        };
        // A repeated call breaks nothing.
        for _ in 0..2 {
            let answer = world.answer(A, request.clone());
            assert_eq!(answer, Ok(Answer::Call(is_broken)));
        }
        let event = Event::from(LeaderEvent::LockBroken {
            name: name("job"),
            token,
            holder: Some(SessionOwner {
                client: alice.0.id.prefix(),
                session: alice.0.session,
                name: None,
                address: None,
            }),
            client: admin.0.id.prefix(),
            address: Some(ClientAddress::new("10.0.0.9:1")),
            reason: String::from("it hangs"),
        });
        let is_break =
            |event: &&Event| matches!(event, Event::Leader(LeaderEvent::LockBroken { .. }));
        let reported: Vec<_> = world.events(A).iter().filter(is_break).collect();
        let expected = if is_broken { vec![&event] } else { vec![] };
        assert_eq!(reported, expected);
    }
}
