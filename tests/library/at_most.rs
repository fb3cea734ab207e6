//! The exact times of a hold limit, by a paused clock. `owned/at_most.rs` blocks real threads.

use std::convert::Infallible;
use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use futures::{FutureExt as _, poll};
use lockservice::clerk::OnceError;
use lockservice::internals::config::LEASE;
use lockservice::{AcquireError, Clerk, GuardState, LossReason, ReleaseError, WithLockError};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};

use crate::alone::Alone;

const LIMIT: Duration = Duration::from_secs(2);
/// As the manual states it.
const MARGIN: Duration = Duration::from_secs(1);
/// Covers the ticks of Tokio's clock, and the pause between two polls of a session.
const SLACK: Duration = Duration::from_millis(20);

/// A server, a holder and its rival.
async fn start() -> (Alone, Clerk, Clerk) {
    let server = Alone::start().await;
    let holder = server.clerk().await;
    let rival = server.clerk().await;
    (server, holder, rival)
}

#[track_caller]
fn assert_elapsed(since: Instant, expected: Duration) {
    let elapsed = since.elapsed();
    assert!(elapsed.abs_diff(expected) <= SLACK, "{elapsed:?}");
}

async fn take_over(rival: &Clerk, name: &str) {
    let guard = rival.request(name).timeout(LEASE).acquire().await;
    let released = guard.expect("it comes free").release().await;
    released.expect("held");
}

#[tokio::test(start_paused = true)]
async fn a_guard_is_lost_at_its_limit_and_only_its_lock_is_freed_after_the_margin() {
    let (_server, holder, rival) = start().await;
    let other = holder.acquire("other").await.expect("free");
    let guard = holder
        .request("x")
        .at_most(LIMIT)
        .acquire()
        .await
        .expect("free");
    let granted = Instant::now();
    assert_eq!(guard.safe_until(), (granted + LIMIT).into_std());
    // The notification about a new waiter repeats the grant, and must not restart the time limit.
    sleep(LIMIT / 2).await;
    let next = tokio::spawn(rival.request("x").timeout(LEASE).acquire());
    assert_eq!(guard.lost().await, LossReason::HeldTooLong);
    assert_elapsed(granted, LIMIT);
    assert_eq!(guard.watcher().state(), GuardState::Lost);
    let next = next.await.expect("no panic").expect("it comes free");
    assert_elapsed(granted, LIMIT + MARGIN);
    assert_eq!(
        guard.release().await,
        Err(ReleaseError::Lost(LossReason::HeldTooLong))
    );
    sleep(LEASE).await;
    next.release().await.expect("held");
    other.release().await.expect("held");
}

#[tokio::test(start_paused = true)]
async fn work_that_stops_at_the_limit_frees_its_lock_at_once() {
    let (_server, holder, rival) = start().await;
    let granted = Instant::now();
    let request = holder.request("x").at_most(LIMIT);
    let worked = request.with_lock(sleep(LEASE)).await;
    assert_eq!(worked, Err(WithLockError::Lost(LossReason::HeldTooLong)));
    take_over(&rival, "x").await;
    assert_elapsed(granted, LIMIT);
}

#[tokio::test(start_paused = true)]
async fn the_limit_counts_from_the_grant_although_nobody_polls_the_request() {
    let (_server, holder, rival) = start().await;
    let first = rival.acquire("x").await.expect("free");
    let mut request = pin!(holder.request("x").at_most(LIMIT).acquire());
    assert!(poll!(&mut request).is_pending());
    sleep(LIMIT * 2).await;
    first.release().await.expect("held");
    let granted = Instant::now();
    take_over(&rival, "x").await;
    assert_elapsed(granted, LIMIT + MARGIN);
    assert_eq!(request.await.err(), Some(AcquireError::HeldTooLong));
}

#[tokio::test(start_paused = true)]
async fn the_limit_of_a_free_lock_counts_although_nobody_polls_the_request() {
    let (_server, holder, rival) = start().await;
    let _session = holder.acquire("other").await.expect("free");
    let one = || holder.request("x").at_most(LIMIT);
    let any = holder.request_any(["x"]).at_most(LIMIT);
    let all = holder.request_all(["x", "y"]).at_most(LIMIT);
    for mut request in [
        one().acquire().map(Result::err).boxed(),
        one().try_acquire().map(Result::err).boxed(),
        any.try_acquire().map(Result::err).boxed(),
        all.acquire().map(Result::err).boxed(),
    ] {
        sleep(LIMIT).await;
        assert!(poll!(&mut request).is_pending());
        // The rival comes late, because the news of a waiter would tell the session of its grant.
        sleep(LIMIT + MARGIN + SLACK).await;
        assert!(rival.list("x").await.expect("answered").is_empty());
        assert_eq!(request.await, Some(AcquireError::HeldTooLong));
    }
}

#[tokio::test(start_paused = true)]
async fn the_limit_of_all_counts_from_the_last_grant() {
    let (_server, holder, rival) = start().await;
    let last = rival.acquire("b").await.expect("free");
    let all = tokio::spawn(holder.request_all(["a", "b"]).at_most(LIMIT).acquire());
    sleep(LIMIT * 2).await;
    last.release().await.expect("held");
    let guards = all.await.expect("no panic").expect("granted");
    let granted = Instant::now();
    for name in ["a", "b"] {
        take_over(&rival, name).await;
        assert_elapsed(granted, LIMIT + MARGIN);
    }
    assert_eq!(guards.lost().await, LossReason::HeldTooLong);
}

#[tokio::test(start_paused = true)]
async fn the_limit_of_any_counts_from_the_grant_that_it_keeps() {
    let (_server, holder, rival) = start().await;
    let both = rival.acquire_all(["a", "b"]).await.expect("free");
    let any = tokio::spawn(holder.request_any(["a", "b"]).at_most(LIMIT).acquire());
    sleep(LIMIT * 2).await;
    both.release().await.expect("held");
    let guard = any.await.expect("no panic").expect("granted");
    let granted = Instant::now();
    take_over(&rival, guard.name().as_str()).await;
    assert_elapsed(granted, LIMIT + MARGIN);
}

#[tokio::test(start_paused = true)]
async fn a_job_that_ends_within_the_margin_records_no_success() {
    let (_server, holder, rival) = start().await;
    let begun = holder
        .once("job", "key")
        .remember_forever()
        .at_most(LIMIT)
        .begin()
        .await;
    let job = begun.expect("free").due().expect("not done");
    sleep(LIMIT + MARGIN / 2).await;
    assert_eq!(
        job.succeed().await,
        Err(OnceError::Lost(LossReason::HeldTooLong))
    );
    let again = rival.once("job", "key").remember_forever().begin().await;
    assert!(again.expect("free").due().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_job_that_ends_in_time_is_recorded_although_that_outlasts_its_limit() {
    let (server, _, rival) = start().await;
    let (uplink, holder) = server.distant_clerk(SLACK).await;
    let job = holder
        .once("job", "key")
        .remember_forever()
        .at_most(LIMIT)
        .with_guard(async |_| {
            uplink.cut();
            Ok::<_, Infallible>(())
        });
    let next = async {
        sleep(LIMIT + MARGIN * 2).await;
        uplink.mend();
        rival.once("job", "key").remember_forever().begin().await
    };
    let (recorded, next) = tokio::join!(job, next);
    assert_eq!(recorded, Ok(Ok(Some(()))));
    assert!(next.expect("answered").due().is_none());
}

#[tokio::test(start_paused = true)]
async fn a_guard_that_ends_in_time_leaves_no_timer_and_reports_no_loss() {
    let (_server, holder, _) = start().await;
    take_over(&holder, "x").await;
    sleep(LIMIT).await;
    let tasks = || Handle::current().metrics().num_alive_tasks();
    let before = tasks();
    for limit in [LIMIT, Duration::MAX] {
        let guard = holder
            .request("x")
            .at_most(limit)
            .acquire()
            .await
            .expect("free");
        let watcher = guard.watcher();
        guard.release().await.expect("held");
        sleep(LIMIT * 2).await;
        assert_eq!(watcher.lost().await, None);
    }
    assert!(tasks() <= before);
}

#[tokio::test(start_paused = true)]
async fn an_earlier_loss_keeps_its_reason() {
    let (_server, holder, _) = start().await;
    let guard = holder
        .request("x")
        .at_most(LIMIT)
        .acquire()
        .await
        .expect("free");
    holder.close().await;
    sleep(LIMIT * 2).await;
    assert_eq!(guard.lost().await, LossReason::Closed);
}

#[tokio::test(start_paused = true)]
async fn a_limit_of_zero_and_a_limit_on_a_ticket_are_refused() {
    let (_server, holder, _) = start().await;
    let zero = holder.request("x").at_most(Duration::ZERO);
    let refused = zero.with_lock(pending::<()>()).await;
    assert_eq!(refused, Err(AcquireError::ZeroAtMost.into()));
    let one = holder.request("x").at_most(LIMIT).acquire_ticket(LEASE);
    assert_eq!(one.await.err(), Some(AcquireError::AtMostOnTicket));
    let any = holder
        .request_any(["x"])
        .at_most(LIMIT)
        .try_acquire_ticket(LEASE);
    assert_eq!(any.await.err(), Some(AcquireError::AtMostOnTicket));
}
