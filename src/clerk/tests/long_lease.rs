//! A session whose lease is above the default: it waits with a shorter one, and its end is retried.

use super::fake::Kind;
use super::*;
use crate::config::CLOSE_SESSION_TIMEOUT;
use crate::config::{LEASE, WAITER_LEASE};
use crate::service::Acquired::Queued;
use crate::types::View;

const HOUR: Duration = Duration::from_hours(1);

/// A request that waits in a queue, and whose keepalives get no answer.
async fn unconfirmed_waiter(
    pair: &Pair,
    lease: Duration,
) -> JoinHandle<Result<LockGuard, AcquireError>> {
    let clerk = pair.builder().lease(lease).connect().await.expect("up");
    pair.a.on_acquires([Queued]);
    let waiter = tokio::spawn(clerk.request("x").acquire());
    pair.a.was_asked_to(Kind::KeepAlive, 1).await;
    sleep(HEDGE_DELAY).await;
    for server in [&pair.a, &pair.b] {
        server.on(Kind::KeepAlive, Reply::No(Refusal::NotReady));
    }
    waiter
}

#[tokio::test(start_paused = true)]
async fn a_grant_from_the_queue_waits_for_a_renewal_only_if_the_lease_is_long() {
    for (lease, must_confirm) in [(LEASE, false), (HOUR, true)] {
        let pair = Pair::up().await;
        let waiter = unconfirmed_waiter(&pair, lease).await;
        pair.a.tell(0, 7, false);
        sleep(LEASE / 10).await;
        assert_eq!(waiter.is_finished(), !must_confirm, "{lease:?}");
        pair.a.on(Kind::KeepAlive, Reply::Yes);
        let guard = timed(waiter).await.0.expect("no panic").expect("granted");
        assert_eq!(guard.token().0, 7);
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_the_servers_took_for_dead_queues_again() {
    for (silence, queues_again) in [(Duration::ZERO, false), (WAITER_LEASE, true)] {
        let pair = Pair::up().await;
        let waiter = unconfirmed_waiter(&pair, HOUR).await;
        sleep(silence).await;
        pair.a.lose_the_leased_session();
        let acquired = timed(waiter).await.0.expect("no panic");
        let expected = (!queues_again).then_some(AcquireError::SessionLost);
        assert_eq!(acquired.err(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn closing_a_session_with_a_lock_is_retried_for_a_lease() {
    for (outage, is_retried) in [(HOUR / 2, true), (HOUR + TIMEOUT, false)] {
        let pair = Pair::up().await;
        let clerk = pair.builder().lease(HOUR).connect().await.expect("up");
        let _guard = clerk.acquire("x").await.expect("granted");
        for server in [&pair.a, &pair.b] {
            server.on(Kind::CloseSession, Reply::Never);
        }
        let ((), took) = timed(clerk.close()).await;
        assert!(is_about(took, CLOSE_SESSION_TIMEOUT), "{took:?}");
        sleep(outage).await;
        let closings = || pair.a.count(Kind::CloseSession) + pair.b.count(Kind::CloseSession);
        let unanswered = closings();
        for server in [&pair.a, &pair.b] {
            server.on(Kind::CloseSession, Reply::Yes);
        }
        sleep(HOUR).await;
        assert_eq!(closings() - unanswered, usize::from(is_retried));
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_waits_for_the_release_of_a_dropped_ticket() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    let (ticket, token) = clerk.acquire_ticket("x", HOUR).await.expect("granted");
    pair.a
        .enters(View::first(ServerId::A), &[(0, Some(token.0))]);
    let guard = clerk.resume_ticket(&ticket).await.expect("held");
    assert_eq!(guard.name().map(LockName::as_str), Some("x"));
    let slow = HEDGE_DELAY / 2;
    pair.a.on(Kind::CloseSession, Reply::Late(slow));
    drop(guard);
    let (tried, took) = timed(clerk.try_acquire("x")).await;
    assert!(tried.is_ok() && is_about(took, slow), "{took:?}");
}

/// The secret of an HTTP session is a ticket too, and that session may have another lock by now.
#[tokio::test(start_paused = true)]
async fn a_lost_ticket_neither_renews_nor_closes_its_session() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    let view = View::first(ServerId::A);
    let (ticket, token) = clerk.acquire_ticket("x", HOUR).await.expect("granted");
    pair.a.enters(view, &[(0, Some(token.0))]);
    let guard = clerk.resume_ticket(&ticket).await.expect("held");
    pair.a.enters(view, &[(2, Some(token.0 + 1))]);
    assert_eq!(timed(guard.lost()).await.0, LossReason::SessionLost);
    let counts = || [Kind::Holdings, Kind::Release, Kind::CloseSession].map(|it| pair.a.count(it));
    let before = counts();
    sleep(TIMEOUT).await;
    clerk.close().await;
    drop(guard);
    sleep(TIMEOUT).await;
    assert_eq!(counts(), before);
}
