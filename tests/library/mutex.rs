//! What the tasks of one [`CohortMutex`] do to each other. The contract's table has the rest.

use std::pin::pin;
use std::time::Duration;

use futures::future::join_all;
use futures::poll;
use lockservice::config::{CALL_TIMEOUT, LEASE};
use lockservice::{Clerk, CohortGuard, CohortMutex, GuardState};
use tokio::runtime::Builder;
use tokio::time::{Instant, sleep, timeout};

use crate::alone::Alone;

const TURN: Duration = Duration::from_millis(10);

/// A server, a clerk with a mutex, and another clerk.
async fn start() -> (Alone, CohortMutex, Clerk) {
    let server = Alone::start().await;
    let mutex = server.clerk().await.mutex("x").expect("a name");
    let other = server.clerk().await;
    (server, mutex, other)
}

async fn is_free(clerk: &Clerk) -> bool {
    let acquired = timeout(Duration::from_secs(1), clerk.acquire("x")).await;
    acquired.is_ok_and(|it| it.is_ok())
}

/// Ends the turn of `guard` while another task waits, and returns the guard of that one.
async fn next(mutex: &CohortMutex, guard: CohortGuard) -> CohortGuard {
    let mut waiter = pin!(mutex.lock());
    assert!(poll!(&mut waiter).is_pending(), "the lock is exclusive");
    drop(guard);
    waiter.await.expect("granted")
}

#[tokio::test(start_paused = true)]
async fn tasks_share_a_grant_for_as_long_as_nobody_else_waits_and_the_last_releases_it() {
    let (_server, mutex, other) = start().await;
    let first = mutex.lock().await.expect("granted");
    let token = first.token();
    sleep(100 * TURN).await;
    let second = next(&mutex.clone(), first).await;
    assert_eq!(second.token(), token);
    second.release().await.expect("held");
    assert!(
        other
            .try_acquire("x")
            .await
            .expect("answered")
            .is_acquired()
    );
}

#[tokio::test(start_paused = true)]
async fn another_client_gets_the_lock_after_a_turn() {
    let (_server, mutex, other) = start().await;
    let mut guard = mutex.lock().await.expect("granted");
    let (token, granted) = (guard.token(), Instant::now());
    let waiter = tokio::spawn(async move { other.acquire("x").await.map(|it| it.token()) });
    while guard.token() == token {
        assert!(granted.elapsed() < TURN, "it was passed on after its turn");
        sleep(TURN / 10).await;
        guard = next(&mutex, guard).await;
    }
    assert!(granted.elapsed() >= TURN);
    let between = waiter.await.expect("no panic").expect("granted");
    assert!(token < between && between < guard.token());
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_was_left_for_a_task_that_gives_up_is_released() {
    let (_server, mutex, other) = start().await;
    let guard = mutex.lock().await.expect("granted");
    let mut waiter = Box::pin(mutex.lock());
    assert!(poll!(&mut waiter).is_pending());
    guard.release().await.expect("held");
    assert!(!is_free(&other).await);
    drop(waiter);
    assert!(is_free(&other).await);
}

#[tokio::test(start_paused = true)]
async fn a_lost_lock_is_not_passed_on_even_if_it_is_lost_between_two_holders() {
    for is_left in [false, true] {
        let (_server, mutex, other) = start().await;
        let mut guard = Some(mutex.lock().await.expect("granted"));
        let token = guard.as_ref().map(CohortGuard::token).expect("it is there");
        let mut waiter = pin!(mutex.lock());
        assert!(poll!(&mut waiter).is_pending());
        drop(guard.take_if(|_| is_left));
        let _ = other.break_lock("x", token, "").await.expect("answered");
        sleep(TURN / 2).await;
        if let Some(guard) = guard {
            guard.release().await.expect_err("it is lost");
        }
        assert!(waiter.await.expect("granted").token() > token);
    }
}

#[tokio::test(start_paused = true)]
async fn no_task_begins_under_a_lease_that_is_at_risk() {
    let (mut server, mutex, _) = start().await;
    let guard = mutex.lock().await.expect("granted");
    server.kill();
    sleep(LEASE * 3 / 4).await;
    assert_eq!(guard.state(), GuardState::AtRisk);
    assert!(timeout(TURN, next(&mutex, guard)).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn an_outage_fails_all_queued_tasks_within_two_timeouts_and_no_later_one() {
    let (mut server, mutex, _) = start().await;
    server.kill();
    let begun = Instant::now();
    let locked = join_all((0..5).map(|_| mutex.lock())).await;
    assert!(locked.iter().all(Result::is_err) && begun.elapsed() < 3 * CALL_TIMEOUT);
    server.restart().await;
    let _guard = mutex.lock().await.expect("granted");
}

#[tokio::test]
async fn a_guard_that_a_shutdown_drops_is_not_passed_to_another_runtime() {
    let (_server, mutex, _) = start().await;
    let guard = mutex.lock().await.expect("granted");
    let mut waiter = pin!(mutex.lock());
    assert!(poll!(&mut waiter).is_pending());
    let ending = std::thread::spawn(|| {
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.expect("a runtime");
        runtime.spawn(async move { guard.lost().await });
        runtime.block_on(tokio::task::yield_now());
    });
    ending.join().expect("no panic");
    assert!(timeout(20 * TURN, waiter).await.is_err());
}
