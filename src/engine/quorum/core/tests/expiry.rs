//! Leases and retentions end neither early nor late.

use std::assert_matches;
use std::time::Duration;

use super::world::{World, id};
use super::{A, B, LEASE};
use crate::engine::Now;
use crate::engine::garbage::Garbage;
use crate::engine::leader::{LeaderEvent, MAX_UPKEEP_COMMANDS};
use crate::engine::quorum::core::{Effect, Input};
use crate::engine::report::report_leader;
use crate::metrics::Metrics;
use crate::service::{Answer, Refusal, Request};
use crate::types::{Retention, Seq, SessionId};

const SECOND: Duration = Duration::from_secs(1);
const INSTANT: Duration = Duration::from_millis(1);

/// A cluster that A leads, and the session that holds `x`.
fn holding_x() -> (World, SessionId) {
    let mut world = World::begun_by(A);
    let (session, seq) = world.open_leased(A, LEASE);
    world.acquire_as(A, session, seq, "x");
    world.settle();
    (world, session)
}

fn retain(world: &mut World, session: SessionId, seq: u64, time: Duration) -> u32 {
    let request = Request::Retain {
        id: id(session, seq),
        acquired: Seq(1),
        retention: Retention::new(time).expect("less than a day"),
    };
    world.request(A, request)
}

fn close(world: &mut World, session: SessionId) {
    let client = id(session, 0).client;
    world.request(A, Request::CloseSession { client, session });
}

fn keep_alive(world: &mut World, session: SessionId) -> u32 {
    let client = id(session, 0).client;
    world.request(A, Request::KeepAlive { client, session })
}

fn run(world: &mut World, time: Duration) {
    world.pass(time);
    world.settle();
}

#[track_caller]
fn assert_ends_after(world: &mut World, time: Duration) {
    run(world, time.saturating_sub(INSTANT));
    assert!(world.is_held("x"), "it ends early");
    run(world, INSTANT);
    assert!(!world.is_held("x"), "it ends late");
}

#[test]
fn each_pause_of_the_leader_extends_a_lease_by_its_own_length() {
    for pause in [Duration::from_millis(251), SECOND, LEASE * 100] {
        let (mut world, _) = holding_x();
        for _ in 0..9 {
            run(&mut world, LEASE / 10);
            world.pause(pause);
        }
        assert_ends_after(&mut world, LEASE / 10);
    }
}

#[test]
fn a_leader_that_is_only_slow_extends_no_lease() {
    let (mut world, _) = holding_x();
    let late = Duration::from_millis(250);
    world.pause(late);
    assert_ends_after(&mut world, LEASE.saturating_sub(late));
}

#[test]
fn a_pause_that_ends_with_a_lease_leaves_time_to_read_the_renewal() {
    let (mut world, session) = holding_x();
    world.pause(LEASE);
    let renewal = keep_alive(&mut world, session);
    world.settle();
    assert_eq!(world.answer(renewal), Some(Ok(Answer::Done)));
}

#[test]
fn a_pause_does_not_extend_a_lease_that_was_renewed_after_it() {
    let (mut world, session) = holding_x();
    world.stop_for(LEASE * 2);
    keep_alive(&mut world, session);
    assert_ends_after(&mut world, LEASE);
}

#[test]
fn a_retention_ends_although_it_is_renewed_while_its_session_closes() {
    let (mut world, session) = holding_x();
    retain(&mut world, session, 2, SECOND);
    world.settle();
    close(&mut world, session);
    let late = retain(&mut world, session, 3, LEASE);
    world.settle();
    assert_eq!(world.answer(late), Some(Err(Refusal::UnknownSession)));
    assert_ends_after(&mut world, SECOND);
}

#[test]
fn a_retention_ends_although_it_is_renewed_while_its_session_expires() {
    let (mut world, session) = holding_x();
    retain(&mut world, session, 2, LEASE + SECOND);
    world.settle();
    world.pass(LEASE);
    let late = retain(&mut world, session, 3, LEASE);
    world.settle();
    assert_eq!(world.answer(late), Some(Err(Refusal::UnknownSession)));
    assert_ends_after(&mut world, SECOND);
}

#[test]
fn an_earlier_retention_does_not_end_the_last_one_while_that_commits() {
    let (mut world, session) = holding_x();
    retain(&mut world, session, 2, INSTANT);
    retain(&mut world, session, 3, LEASE);
    world.commit_first();
    close(&mut world, session);
    run(&mut world, INSTANT);
    assert_ends_after(&mut world, LEASE);
}

#[test]
fn a_failover_extends_a_retention_by_at_most_a_minute() {
    let (mut world, session) = holding_x();
    let time = Duration::from_mins(10);
    let before = Duration::from_secs(149);
    retain(&mut world, session, 2, time);
    close(&mut world, session);
    world.settle();
    run(&mut world, before);
    world.depose(A);
    world.elect(B);
    world.settle();
    run(&mut world, time.saturating_sub(before));
    assert!(world.is_held("x"));
    run(&mut world, Duration::from_mins(1));
    assert!(!world.is_held("x"));
}

#[test]
fn a_handover_waits_until_a_majority_has_the_remaining_time_of_each_retention() {
    let (mut world, session) = holding_x();
    world.checkpoint(A);
    assert!(!world.is_checkpointing(A), "nothing is retained");
    retain(&mut world, session, 2, 10 * LEASE);
    close(&mut world, session);
    world.settle();
    run(&mut world, LEASE);
    world.checkpoint(A);
    world.reject_last(A);
    assert!(!world.is_checkpointing(A), "it would wait in vain");
    run(&mut world, LEASE);
    world.lock(A, 1, "y");
    world.checkpoint(A);
    world.commit_first();
    assert!(world.is_checkpointing(A));
    world.commit();
    assert!(!world.is_checkpointing(A));
    world.depose(A);
    world.elect(B);
    world.settle();
    // The rejected checkpoint restarted the retention at its full 10 leases, and one lease has
    // passed since.
    assert_ends_after(&mut world, 9 * LEASE);
}

#[test]
fn a_handover_does_not_shorten_a_retention_that_is_being_renewed() {
    let (mut world, session) = holding_x();
    retain(&mut world, session, 2, SECOND);
    world.settle();
    retain(&mut world, session, 3, LEASE);
    world.checkpoint(A);
    close(&mut world, session);
    world.settle();
    world.depose(A);
    world.elect(B);
    world.settle();
    assert_ends_after(&mut world, LEASE);
}

fn without_majority(world: &mut World, time: Duration) {
    let lag = SECOND;
    let majority = |is_followed| Input::Majority { is_followed, lag };
    world.step(A, majority(false));
    world.pass(time);
    assert_eq!(world.uncommitted(), 0, "nothing expires");
    world.step(A, majority(true));
}

#[test]
fn a_lease_restarts_when_a_majority_returns() {
    for outage in [2 * SECOND, 3 * LEASE] {
        let (mut world, _) = holding_x();
        without_majority(&mut world, outage);
        assert_ends_after(&mut world, LEASE);
    }
}

#[test]
fn further_outages_extend_a_lease_by_their_length_and_lag_but_not_beyond_a_restart() {
    for (between, rest) in [(3 * SECOND, 4 * SECOND), (INSTANT, LEASE)] {
        let (mut world, _) = holding_x();
        for _ in 0..4 {
            run(&mut world, between);
            without_majority(&mut world, 2 * LEASE);
        }
        assert_ends_after(&mut world, rest);
    }
}

#[test]
fn the_first_outage_after_each_renewal_restarts_a_lease() {
    let (mut world, session) = holding_x();
    for _ in 0..2 {
        keep_alive(&mut world, session);
        run(&mut world, LEASE / 2);
        without_majority(&mut world, 2 * SECOND);
    }
    assert_ends_after(&mut world, LEASE);
}

#[test]
fn a_majority_that_is_often_away_for_a_moment_keeps_no_dead_holder() {
    let (mut world, _) = holding_x();
    for _ in 0..LEASE.as_secs().div_ceil(2) {
        without_majority(&mut world, (2 * SECOND).saturating_sub(INSTANT));
        run(&mut world, INSTANT);
    }
    assert!(!world.is_held("x"));
}

#[test]
fn an_expiry_is_reported_only_when_it_is_applied() {
    let (mut world, _) = holding_x();
    world.pass(LEASE);
    world.reject_last(A);
    world.pass(LEASE);
    assert_eq!(world.reports, []);
    world.settle();
    let reports = &world.reports[..];
    assert_matches!(
        reports,
        [LeaderEvent::SessionsExpired {
            count: 1,
            lost: 1,
            owner: Some(_)
        }]
    );
}

#[test]
fn only_sessions_that_held_or_waited_count_as_lost() {
    let (mut world, _) = holding_x();
    let (waiter, seq) = world.open_leased(A, LEASE);
    world.acquire_as(A, waiter, seq, "x");
    let _empty = world.open_leased(A, LEASE);
    run(&mut world, LEASE);
    let metrics = Metrics::default();
    for event in &world.reports {
        report_leader(event, &metrics);
    }
    assert_eq!(metrics.sessions_expired.count(), 3);
    assert_eq!(metrics.sessions_lost.count(), 2);
}

/// A cluster that A leads, with two entries' worth of retentions and one more. All end in a second.
fn retaining_many() -> World {
    let mut world = World::begun_by(A);
    let (session, first) = world.open_leased(A, LEASE);
    for seq in (first..).step_by(2).take(2 * MAX_UPKEEP_COMMANDS + 1) {
        world.acquire_as(A, session, seq, &seq.to_string());
        let request = Request::Retain {
            id: id(session, seq + 1),
            acquired: Seq(seq),
            retention: Retention::new(SECOND).expect("less than a day"),
        };
        world.request(A, request);
        world.settle();
    }
    world
}

#[test]
fn a_leader_has_one_entry_of_upkeep_uncommitted() {
    let mut world = retaining_many();
    world.pass(SECOND);
    for left in [MAX_UPKEEP_COMMANDS + 1, 1, 0] {
        world.pass(50 * INSTANT);
        assert_eq!(world.uncommitted(), 1);
        world.commit();
        assert_eq!(world.core(A).machine().retained(), left as u64);
    }
}

#[test]
fn upkeep_that_was_rejected_takes_no_room() {
    let mut world = retaining_many();
    world.pass(SECOND);
    world.reject_last(A);
    world.pass(50 * INSTANT);
    assert_eq!(world.uncommitted(), 1);
}

#[test]
fn a_deposed_leader_leaves_its_timers_to_be_freed() {
    let mut world = retaining_many();
    let mut effects = Vec::new();
    let stepped = world
        .core(A)
        .step(Now::default(), Input::Deposed, &mut effects);
    assert_eq!(stepped, Ok(()));
    let [Effect::Dispose(garbage)] = &effects[..] else {
        panic!("{effects:?}");
    };
    assert_matches!(&**garbage, Garbage::Timers(it) if it.len() == 2 * MAX_UPKEEP_COMMANDS + 1);
}
