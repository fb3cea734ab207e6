//! A withdrawal never frees a lock, whichever commands are in flight before it.

use std::assert_matches;

use super::world::id;
use super::*;
use crate::types::{Retention, Seq, SessionId};

const STAYS: Option<Result<Answer, Refusal>> = Some(Ok(Answer::Acquired(Acquired::Queued)));
const LEAVES: Option<Result<Answer, Refusal>> = Some(Ok(Answer::Call(false)));

/// Queues a new session for `x`, by its call 1.
fn join(world: &mut World, mode: LockMode, lease: Duration) -> SessionId {
    let (session, seq) = world.open_leased(A, lease);
    let options = AcquireOptions { mode, waits: true };
    world.request(
        A,
        Request::Acquire {
            id: id(session, seq),
            name: name("x"),
            options,
        },
    );
    world.settle();
    session
}

fn withdraw(world: &mut World, session: SessionId) -> u32 {
    world.request(
        A,
        Request::Withdraw {
            id: id(session, 2),
            acquired: Seq(1),
        },
    )
}

fn release(world: &mut World, session: SessionId) {
    world.request(
        A,
        Request::Release {
            id: id(session, 3),
            acquired: Seq(1),
        },
    );
}

fn state(world: &mut World, session: SessionId) -> Acquired {
    world.core(A).machine().acquired(&id(session, 1))
}

/// Proposes a command that frees the lock of `holder`.
fn free(world: &mut World, holder: SessionId, how: &str) {
    let call = id(holder, 2);
    match (how, state(world, holder)) {
        ("release", _) => release(world, holder),
        ("close", _) => {
            world.request(
                A,
                Request::CloseSession {
                    client: call.client,
                    session: holder,
                },
            );
        }
        ("break", Acquired::Granted(token)) => {
            let reason = String::new();
            world.request(
                A,
                Request::Break {
                    id: call,
                    name: name("x"),
                    token,
                    reason,
                    address: None,
                },
            );
        }
        ("expire", _) => world.pass(LEASE / 2),
        ("elapse", _) => {
            let retention = Retention::new(LEASE / 10).expect("a retention");
            world.request(
                A,
                Request::Retain {
                    id: call,
                    acquired: Seq(1),
                    retention,
                },
            );
            release(world, holder);
            world.settle();
            world.pass(LEASE / 10);
        }
        ("unlock", _) => {
            release(world, holder);
            world.request(A, World::call(2, Verb::Unlock, "x"));
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_waiter_stays_if_a_command_in_flight_grants_it_the_lock() {
    for how in ["release", "close", "break", "expire", "elapse", "unlock"] {
        let world = &mut World::begun_by(A);
        if how == "unlock" {
            world.lock(A, 1, "x");
        }
        let holder = join(world, LockMode::Exclusive, LEASE / 2);
        let [early, next, late, last] = [(); 4].map(|()| join(world, LockMode::Exclusive, LEASE));
        let of_early = withdraw(world, early);
        free(world, holder, how);
        assert_eq!(state(world, next), Acquired::Queued, "{how}");
        let [of_next, of_late, of_last] = [next, late, last].map(|it| withdraw(world, it));
        world.settle();
        let answers = [of_early, of_next, of_late, of_last].map(|it| world.answer(it));
        let grant = Some(Ok(Answer::Acquired(state(world, next))));
        assert_eq!(answers, [LEAVES, grant.clone(), LEAVES, STAYS], "{how}");

        let copies = [early, next].map(|it| withdraw(world, it));
        world.settle();
        assert_eq!(copies.map(|it| world.answer(it)), [LEAVES, grant], "{how}");
        assert_matches!(state(world, next), Acquired::Granted(_), "{how}");
    }
}

/// The control is a second cluster, which applies the same releases without the withdrawal.
#[test]
fn in_every_short_queue_a_waiter_leaves_exactly_if_the_releases_in_flight_leave_it_waiting() {
    let pool = LockMode::Permits(2.try_into().expect("not zero"));
    let modes = [LockMode::Exclusive, LockMode::Shared, pool];
    for (queue, leaving) in (0..81).flat_map(|queue| (0..8).map(move |it| (queue, it))) {
        let run = |withdraws: bool| {
            let world = &mut World::begun_by(A);
            let [ahead @ .., own] =
                [1, 3, 9, 27].map(|it| join(world, modes[queue / it % 3], LEASE));
            join(world, LockMode::Exclusive, LEASE);
            for (index, session) in ahead.into_iter().enumerate() {
                if leaving & (1 << index) != 0 {
                    release(world, session);
                }
            }
            if withdraws {
                withdraw(world, own);
            }
            world.settle();
            state(world, own)
        };
        let expected = match run(false) {
            Acquired::Queued => Acquired::Ended,
            granted => granted,
        };
        assert_eq!(run(true), expected, "{queue}, {leaving}");
    }
}

#[test]
fn a_withdrawal_that_waits_for_a_batch_is_refused_if_that_is_rejected_or_its_leader_deposed() {
    for fail in [World::reject_last, World::depose] {
        let world = &mut World::begun_by(A);
        let [holder, next] = [(); 2].map(|()| join(world, LockMode::Exclusive, LEASE));
        release(world, holder);
        let withdrawal = withdraw(world, next);
        assert_eq!(world.answer(withdrawal), None);
        fail(world, A);
        assert_eq!(world.answer(withdrawal), Some(Err(Refusal::NotReady)));
    }
}

#[test]
fn a_withdrawal_does_not_wait_for_a_release_that_was_rejected_or_had_no_effect() {
    let fates: [fn(&mut World); 2] = [|world| world.reject_last(A), World::commit];
    for fate in fates {
        let world = &mut World::begun_by(A);
        let [holder, next] = [(); 2].map(|()| join(world, LockMode::Exclusive, LEASE));
        let retain = Request::Retain {
            id: id(holder, 2),
            acquired: Seq(1),
            retention: Retention::new(LEASE).expect("a retention"),
        };
        world.request(A, retain);
        world.settle();
        release(world, holder);
        withdraw(world, next);
        fate(world);
        let again = withdraw(world, next);
        world.settle();
        assert_eq!(world.answer(again), STAYS);
    }
}

#[test]
fn a_withdrawal_does_not_wait_for_a_release_that_cannot_grant_it_the_lock() {
    for is_unowned in [false, true] {
        let world = &mut World::begun_by(A);
        if is_unowned {
            world.lock(A, 1, "x");
        } else {
            world.acquire(A, 1, "x");
        }
        let [ahead, own] = [(); 2].map(|()| join(world, LockMode::Exclusive, LEASE));
        release(world, ahead);
        let withdrawal = withdraw(world, own);
        assert_eq!(world.confirmations(A), 1);
        world.confirm(A);
        assert_eq!(world.answer(withdrawal), STAYS);
    }
}
