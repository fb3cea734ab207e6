//! After a slow commit, a waiter's request waits briefly for a release.

use super::world::id;
use super::*;

const SLOW: Duration = Duration::from_millis(160);
const LINGER: Duration = Duration::from_millis(10);
const INSTANT: Duration = Duration::from_millis(1);

/// Commits a waiter for `x` in `commit`, and then asks for `lock`.
fn asked_after(commit: Duration, lock: &str, mode: LockMode, waits: bool) -> World {
    let mut world = World::begun_by(A);
    let [holder, waiter, next] = [(); 3].map(|()| world.open_leased(A, Duration::from_mins(1)));
    let acquire = |(session, seq), lock, mode, waits| Request::Acquire {
        id: id(session, seq),
        name: name(lock),
        options: AcquireOptions { mode, waits },
    };
    for session in [holder, waiter] {
        world.request(A, acquire(session, "x", LockMode::Exclusive, true));
        world.pass(commit);
        world.commit();
    }
    world.request(A, acquire(next, lock, mode, waits));
    world
}

#[test]
fn a_writer_behind_a_waiter_is_proposed_after_a_fraction_of_a_slow_commit() {
    let mut world = asked_after(SLOW, "x", LockMode::Exclusive, true);
    world.pass(LINGER.saturating_sub(INSTANT));
    assert_eq!(world.uncommitted(), 0);
    world.pass(INSTANT);
    assert_eq!(world.uncommitted(), 1);
}

#[test]
fn any_other_command_ends_the_wait() {
    let mut world = asked_after(SLOW, "x", LockMode::Exclusive, true);
    world.lock(A, 1, "y");
    assert_eq!(world.uncommitted(), 1);
}

#[test]
fn nothing_waits_after_a_fast_commit_and_no_try_reader_or_free_lock_does() {
    for (commit, lock, mode, waits) in [
        (SLOW / 4, "x", LockMode::Exclusive, true),
        (SLOW, "x", LockMode::Exclusive, false),
        (SLOW, "x", LockMode::Shared, true),
        (SLOW, "y", LockMode::Exclusive, true),
    ] {
        assert_eq!(asked_after(commit, lock, mode, waits).uncommitted(), 1);
    }
}
