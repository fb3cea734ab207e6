//! What the tasks of one [`CohortMutex`] do to each other. The contract's table has the rest.

use std::pin::pin;
use std::time::Duration;

use futures::future::join_all;
use futures::poll;
use lockservice::internals::config::{CALL_TIMEOUT, LEASE};
use lockservice::testkit::{Pair, PairOptions, wait_until};
use lockservice::{Clerk, CohortGuard, CohortMutex, GuardState, LossReason, WithLockError};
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
    let token = guard.token();
    let granted = Instant::now();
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

#[tokio::test(start_paused = true)]
async fn a_task_that_gives_up_leaves_the_place_in_the_queue_to_the_others() {
    let (_server, mutex, other) = start().await;
    let held = other.acquire("x").await.expect("granted");
    let mut first = Box::pin(mutex.lock());
    assert!(timeout(TURN, &mut first).await.is_err());
    let mut second = pin!(mutex.lock());
    assert!(poll!(&mut second).is_pending());
    let mut rival = pin!(other.acquire("x"));
    assert!(timeout(TURN, &mut rival).await.is_err());

    drop(first);
    drop(held);
    let granted = timeout(LEASE, second).await;
    let _guard = granted.expect("it is ahead of the rival").expect("granted");
}

#[tokio::test(start_paused = true)]
async fn the_last_task_that_gives_up_leaves_the_queue() {
    let (_server, mutex, other) = start().await;
    let held = other.acquire("x").await.expect("granted");
    assert!(timeout(TURN, mutex.lock()).await.is_err());
    drop(held);
    assert!(is_free(&other).await);
}

#[tokio::test(start_paused = true)]
async fn the_task_after_a_panic_has_a_higher_token() {
    let (_server, mutex, _) = start().await;
    let guard = mutex.lock().await.expect("granted");
    let token = guard.token();
    let mut waiter = pin!(mutex.lock());
    assert!(poll!(&mut waiter).is_pending());
    let holder = tokio::spawn(async move { panic!("while {} writes", guard.token()) });
    assert!(holder.await.is_err());
    assert!(waiter.await.expect("granted").token() > token);
}

#[tokio::test]
async fn the_place_in_the_queue_outlives_the_runtime_that_took_it() {
    let pair = Pair::start(PairOptions::threads()).await;
    let mutex = pair.clerk().await.mutex("x").expect("a name");
    let other = pair.clerk().await;
    let has_waiters = async |count| {
        let has = async || other.show("x").await.expect("answered").waiters == count;
        wait_until("the queue has that length", 6 * LEASE, has).await;
    };
    let held = other.acquire("x").await.expect("granted");
    let runtime = Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.expect("a runtime");
    let first = mutex.clone();
    runtime.spawn(async move { first.lock().await });
    has_waiters(1).await;
    let mut second = pin!(mutex.lock());
    assert!(poll!(&mut second).is_pending());
    let rival = tokio::spawn(other.request("x").with_guard(async |it| it.token()));
    has_waiters(2).await;

    runtime.shutdown_background();
    drop(held);
    let token = second.await.expect("granted").token();
    assert!(token < rival.await.expect("no panic").expect("granted"));
}

#[tokio::test(start_paused = true)]
async fn with_guard_passes_its_token_on_only_after_work_that_has_ended() {
    for (work_time, is_passed_on) in [(TURN, true), (LEASE, false)] {
        let (_server, mutex, _) = start().await;
        let mut token = None;
        let first = mutex.with_guard(async |guard| {
            token = Some(guard.token());
            sleep(work_time).await;
        });
        let second = mutex.with_guard(async |guard| guard.token());
        let (first, next) = tokio::join!(timeout(LEASE / 2, first), second);
        assert_eq!(first.is_ok(), is_passed_on);
        assert_eq!(next.expect("held") == token.expect("it ran"), is_passed_on);
    }
}

#[tokio::test(start_paused = true)]
async fn with_guard_stops_work_whose_lock_is_lost() {
    let (_server, mutex, other) = start().await;
    let work = mutex.with_guard(async |guard| {
        let _ = other.break_lock("x", guard.token(), "").await;
        sleep(LEASE).await;
        unreachable!("the work goes on without its lock");
    });
    assert_eq!(
        work.await,
        Err::<(), _>(WithLockError::Lost(LossReason::Broken))
    );
}

#[tokio::test(start_paused = true)]
async fn a_try_takes_only_a_lock_that_no_task_and_no_other_client_has() {
    let (_server, mutex, other) = start().await;
    let tried = async || mutex.try_lock().await.expect("answered").acquired();
    let held = other.acquire("x").await.expect("granted");
    assert!(tried().await.is_none());
    held.release().await.expect("held");
    {
        let mut cancelled = pin!(mutex.try_lock());
        assert!(poll!(&mut cancelled).is_pending());
    }

    let guard = tried().await.expect("it is free");
    let token = guard.token();
    assert!(tried().await.is_none());
    assert!(
        !other
            .try_acquire("x")
            .await
            .expect("answered")
            .is_acquired()
    );
    let guard = next(&mutex, guard).await;
    assert_eq!(guard.token(), token);
    drop(guard);
    assert!(tried().await.is_some_and(|it| it.token() > token));
    assert!(is_free(&other).await);
}
