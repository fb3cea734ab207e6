//! Each request that waits at a leader gets its answer: reads, polls and watches.

use super::*;
use crate::service::{Mirror, Scope};

const HOLD: Duration = Duration::from_secs(1);

/// Leaves a watch of the lock `x` waiting at A.
fn watch(world: &mut World) -> u32 {
    let mut mirror = Mirror::new(Scope::Holders(name("x")));
    loop {
        let watch = world.request(A, mirror.request(HOLD));
        world.settle();
        match world.answer(watch) {
            None => return watch,
            Some(Ok(Answer::Updates(updates))) => drop(mirror.apply(*updates)),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_watch_is_answered_at_the_end_of_its_hold_or_with_the_batch_that_wakes_it() {
    let mut world = World::begun_by(A);
    let idle = watch(&mut world);
    world.pass(HOLD);
    world.settle();
    assert_succeeded(&world, idle);

    let woken = watch(&mut world);
    world.lock(A, 1, "x");
    world.commit();
    assert_succeeded(&world, woken);
}

#[test]
fn a_poll_is_answered_when_another_replaces_it_or_in_time_for_a_renewal() {
    let mut world = World::begun_by(A);
    let (session, _) = world.open_leased(A, LEASE);
    let [first, second] = [(); 2].map(|()| world.poll(A, session));
    world.settle();
    assert_succeeded(&world, first);
    assert_eq!(world.answer(second), None);
    world.pass(LEASE / 2);
    world.settle();
    assert_succeeded(&world, second);
}

#[test]
fn a_leader_that_is_deposed_or_elected_again_refuses_all_that_wait() {
    for end in [World::depose, World::elect] {
        let mut world = World::begun_by(A);
        let (session, _) = world.open_leased(A, LEASE);
        let reads = [
            watch(&mut world),
            world.poll(A, session),
            world.show(A, "x"),
        ];
        let call = world.lock(A, 1, "x");
        end(&mut world, A);
        assert_eq!(world.answer(call), Some(Err(Refusal::Interrupted)));
        for read in reads {
            assert_eq!(world.answer(read), Some(Err(Refusal::NotReady)));
        }
    }
}

#[test]
fn a_rejected_batch_refuses_the_reads_that_wait_for_its_round() {
    let mut world = World::begun_by(A);
    let read = world.request_unflushed(A, Request::Show { name: name("x") });
    world.lock(A, 1, "x");
    world.reject_last(A);
    assert_eq!(world.answer(read), Some(Err(Refusal::NotReady)));
}
