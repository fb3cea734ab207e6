//! Tests of the core, over a model of Raft that each test steps.

mod divergence;
mod driver;
mod election;
mod expiry;
mod explore;
mod linger;
mod waiting;
mod withdrawal;
mod world;

use std::assert_matches;
use std::time::Duration;

use self::world::World;
use super::*;
use crate::config::MAX_FRAME_BYTES;
use crate::service::{AcquireOptions, Acquired, LockMode, Opened, Resource, Verb};
use crate::types::{ClientId, LockName};

const LEASE: Duration = Duration::from_secs(10);

/// Members A, B and C.
const A: usize = 0;
const B: usize = 1;
const C: usize = 2;

#[test]
fn a_call_is_answered_when_it_is_committed_and_applied_and_not_before() {
    let mut world = World::begun_by(A);
    let call = world.lock(A, 1, "x");
    assert_eq!(world.answer(call), None);
    world.replicate();
    assert_eq!(world.answer(call), None, "it is on one disk alone");
    world.commit();
    assert_eq!(world.answer(call), Some(Ok(Answer::Call(true))));
}

#[test]
fn a_small_batch_waits_while_a_larger_one_is_under_way() {
    let mut world = World::begun_by(A);
    let [first, second] =
        [1, 2].map(|client| world.request_unflushed(A, World::call(client, Verb::Lock, "x")));
    let other = world.lock(A, 3, "y");
    let late = world.lock(A, 4, "z");
    world.commit();
    for call in [first, second, other] {
        assert!(world.answer(call).is_some());
    }
    assert_eq!(world.answer(late), None);
    world.settle();
    assert_eq!(world.answer(late), Some(Ok(Answer::Call(true))));
}

#[test]
fn a_member_that_does_not_lead_answers_nobody() {
    let mut world = World::begun_by(A);
    let call = world.lock(B, 1, "x");
    assert_eq!(world.answer(call), Some(Err(Refusal::NotReady)));
}

#[test]
fn a_new_leader_answers_only_when_it_has_applied_what_the_last_one_answered() {
    let mut world = World::begun_by(A);
    let call = world.lock(A, 1, "x");
    world.settle();
    assert_eq!(world.answer(call), Some(Ok(Answer::Call(true))));
    world.elect(B);
    let early = world.lock(B, 2, "x");
    assert_eq!(world.answer(early), Some(Err(Refusal::NotReady)));
    world.settle();
    let late = world.lock(B, 2, "x");
    world.settle();
    assert_eq!(world.answer(late), Some(Ok(Answer::Call(false))));
}

#[test]
fn a_retry_at_the_next_leader_gets_the_answer_that_the_first_try_earned() {
    let mut world = World::begun_by(A);
    world.lock(A, 1, "x");
    world.replicate();
    world.elect(B);
    world.settle();
    let retried = world.lock(B, 1, "x");
    assert_eq!(world.answer(retried), Some(Ok(Answer::Call(true))));
    let other = world.lock(B, 2, "x");
    world.settle();
    assert_eq!(world.answer(other), Some(Ok(Answer::Call(false))));
}

#[test]
fn a_leader_that_was_replaced_says_what_may_have_happened() {
    let mut world = World::begun_by(A);
    let proposed = world.lock(A, 1, "x");
    let planned = world.request_unflushed(A, World::call(2, Verb::Lock, "y"));
    world.elect(B);
    world.depose(A);
    assert_eq!(world.answer(proposed), Some(Err(Refusal::Interrupted)));
    assert_eq!(world.answer(planned), Some(Err(Refusal::NotReady)));
}

#[test]
fn what_consensus_rejects_was_certainly_not_executed() {
    let mut world = World::begun_by(A);
    let rejected = world.lock(A, 1, "x");
    world.reject_last(A);
    assert_eq!(world.answer(rejected), Some(Err(Refusal::NotReady)));
    let next = world.lock(A, 2, "x");
    world.settle();
    assert_eq!(world.answer(next), Some(Ok(Answer::Call(true))));
}

#[test]
fn a_read_waits_until_a_majority_has_confirmed_the_leader_after_it_came() {
    let mut world = World::begun_by(A);
    let read = world.show(A, "x");
    assert_eq!(world.answer(read), None);
    world.elect(B);
    world.confirm(A);
    assert_eq!(world.answer(read), Some(Err(Refusal::NotReady)));
}

#[track_caller]
fn assert_succeeded(world: &World, request: u32) {
    let answer = world.answer(request);
    assert_matches!(answer, Some(Ok(_)));
}

#[test]
fn reads_share_a_round_and_one_that_comes_during_it_waits_for_the_next() {
    let mut world = World::begun_by(A);
    let one = world.show(A, "x");
    let other = world.show(A, "x");
    assert_eq!(world.confirmations(A), 1);
    world.confirm(A);
    assert_succeeded(&world, one);
    assert_eq!(world.answer(other), None, "it came after the round began");
    world.confirm(A);
    assert_succeeded(&world, other);
}

#[test]
fn an_entry_that_is_proposed_after_a_read_confirms_the_leader_too() {
    let mut world = World::begun_by(A);
    let read = world.request_unflushed(A, Request::Show { name: name("x") });
    world.lock(A, 1, "y");
    world.settle_log();
    assert_succeeded(&world, read);
}

#[test]
fn a_read_waits_neither_for_a_batch_nor_for_commands_that_are_held_back() {
    let mut world = World::begun_by(A);
    let first = world.request_unflushed(A, Request::Show { name: name("x") });
    world.request_unflushed(A, World::call(1, Verb::Lock, "y"));
    let proposed = world.lock(A, 2, "y");
    world.confirm(A);
    world.lock(A, 3, "y");
    let second = world.show(A, "x");
    world.confirm(A);
    assert_succeeded(&world, first);
    assert_succeeded(&world, second);
    assert_eq!((world.answer(proposed), world.uncommitted()), (None, 1));
}

#[test]
fn a_clerks_retries_open_and_close_a_session_once() {
    for (client, sessions) in [(ClientId::of_clerk(), 1), (ClientId::random(), 2)] {
        let mut world = World::begun_by(A);
        let twice = |world: &mut World, request: Request| {
            let before = world.core(A).machine().op().0;
            let attempts = [(); 2].map(|()| world.request(A, request.clone()));
            world.settle();
            let commands = world.core(A).machine().op().0 - before;
            (attempts.map(|it| world.answer(it)), commands)
        };
        let terms = None;
        let ([first, second], commands) = twice(&mut world, Request::OpenSession { client, terms });
        let is_refused = second == Some(Err(Refusal::NotReady));
        assert_eq!((commands, is_refused), (sessions, sessions == 1));
        let Some(Ok(Answer::Opened(Opened { session, .. }))) = first else {
            panic!("{first:?}");
        };
        let done = Some(Ok(Answer::Done));
        let closed = twice(&mut world, Request::CloseSession { client, session });
        assert_eq!(closed, ([done.clone(), done], 1));
    }
}

#[test]
fn a_retry_of_a_call_in_flight_shares_its_entry_and_its_fate() {
    let fates: [(fn(&mut World), _); 3] = [
        (World::commit, Ok(Answer::Call(true))),
        (|world| world.reject_last(A), Err(Refusal::NotReady)),
        (|world| world.depose(A), Err(Refusal::Interrupted)),
    ];
    for (fate, answer) in fates {
        let mut world = World::begun_by(A);
        let attempts = [(); 3].map(|()| world.lock(A, 1, "x"));
        assert_eq!(world.uncommitted(), 1);
        fate(&mut world);
        for attempt in attempts {
            assert_eq!(world.answer(attempt), Some(answer.clone()));
        }
    }
}

#[test]
fn a_poll_is_answered_by_a_grant_only_if_the_leader_is_confirmed_after_it_came() {
    let mut world = World::begun_by(A);
    let holder = world.acquire(A, 1, "x");
    let (session, seq) = world.open_leased(A, LEASE);
    let waiter = world.acquire_as(A, session, seq, "x");
    world.settle();
    assert_eq!(
        world.answer(holder),
        Some(Ok(Answer::Acquired(world.granted(1))))
    );
    assert_eq!(
        world.answer(waiter),
        Some(Ok(Answer::Acquired(Acquired::Queued)))
    );
    // The release is proposed before the poll arrives, so its commit does not prove that A still
    // led when the poll arrived.
    let release = world.release(A, 1);
    let poll = world.poll(A, session);
    world.settle_log();
    assert_eq!(world.answer(release), Some(Ok(Answer::Call(true))));
    assert_eq!(world.answer(poll), None);
    world.confirm(A);
    assert_matches!(world.answer(poll), Some(Ok(Answer::Notifications(_))));
}

/// A cluster that A leads, in which a session with a lease of [`LEASE`] holds `x`.
fn holding_x() -> World {
    let mut world = World::begun_by(A);
    let (session, seq) = world.open_leased(A, LEASE);
    world.acquire_as(A, session, seq, "x");
    world.settle();
    world
}

#[test]
fn a_new_leader_renews_every_lease_in_full() {
    let mut world = holding_x();
    world.pass(LEASE * 3 / 4);
    world.elect(B);
    world.settle();
    world.pass(LEASE / 2);
    world.settle();
    assert!(
        world.is_held("x"),
        "it would be over by the time of the last leader"
    );
    world.pass(LEASE);
    world.settle();
    assert!(!world.is_held("x"));
}

#[test]
fn a_leader_that_did_not_run_drops_no_session_for_that() {
    let mut world = holding_x();
    world.pause(LEASE * 2);
    world.settle();
    assert!(world.is_held("x"), "renewals may lie unread");
    world.pass(LEASE + LEASE / 8);
    world.settle();
    assert!(!world.is_held("x"));
}

#[test]
fn a_lease_ends_although_consensus_first_takes_no_proposal() {
    let mut world = holding_x();
    world.pass(LEASE + LEASE / 8);
    world.reject_last(A);
    assert!(world.is_held("x"));
    world.pass(LEASE + LEASE / 8);
    world.settle();
    assert!(!world.is_held("x"));
}

#[test]
fn an_expiry_of_a_replaced_leader_drops_no_session_that_lives() {
    let mut world = holding_x();
    world.elect(B);
    // A does not know yet that B was elected, and A's proposals reach nobody.
    world.pass_at(A, LEASE * 2);
    world.commit();
    world.settle();
    assert!(world.is_held("x"));
}

#[test]
fn the_first_genesis_counts() {
    let mut world = World::new();
    world.elect(A);
    world.settle();
    let cluster = world.cluster_of(A);
    assert!(cluster.is_some());
    world.elect(B);
    world.settle();
    for member in [A, B, C] {
        assert_eq!(world.cluster_of(member), cluster);
    }
}

#[test]
fn a_genesis_that_was_rejected_is_proposed_again() {
    let mut world = World::new();
    world.elect(A);
    world.commit();
    world.reject_last(A);
    assert_eq!(world.cluster_of(A), None);
    world.pass(GENESIS_RETRY_DELAY);
    world.settle();
    assert!(world.cluster_of(A).is_some());
}

#[test]
fn an_entry_that_cannot_be_read_stops_the_member() {
    let mut core = Core::<()>::new(world::settings(A));
    let entry = Bytes::from_static(&[200, 1, 2]);
    let input = Input::Committed {
        term: Term(1),
        entry,
    };
    let stopped = core.step(Now::default(), input, &mut Vec::new());
    assert_eq!(stopped, Err(Fault::Unreadable(UnreadableEntry)));
}

#[test]
fn many_long_commands_are_cut_into_entries_that_fit_into_frames() {
    let mut world = World::begun_by(A);
    let long = "x".repeat(LockName::MAX_BYTES - 4);
    let calls = (0..200).map(|number| {
        let name = format!("{long}{number}");
        world.request_unflushed(A, World::call(number + 1, Verb::Lock, &name))
    });
    let calls: Vec<_> = calls.collect();
    world.flush(A);
    assert!(world.longest_entry() < MAX_FRAME_BYTES);
    world.settle();
    for call in calls {
        assert_eq!(world.answer(call), Some(Ok(Answer::Call(true))));
    }
}

#[test]
fn a_full_table_refuses_by_name_once_the_leader_is_confirmed() {
    let mut world = World::begun_by(A);
    world.lock(A, 1, "x");
    world.settle();
    world.limit_locks(1);
    let refused = world.lock(A, 2, "y");
    world.confirm(A);
    let full = Refusal::Overloaded(Resource::Locks);
    assert_eq!(world.answer(refused), Some(Err(full)));
}

fn name(name: &str) -> LockName {
    LockName::new(name).expect("a name")
}

const fn exclusive() -> AcquireOptions {
    AcquireOptions {
        mode: LockMode::Exclusive,
        waits: true,
    }
}
