//! Calls whose futures are not polled.

use std::assert_matches;

use futures::poll;

use super::fake::Kind;
use super::*;
use crate::config::{CALLS_IN_FLIGHT, LEASE};
use crate::service::Acquired;
use crate::types::Token;

#[tokio::test(start_paused = true)]
async fn calls_of_every_kind_fail_over_and_free_their_permits_unpolled() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    let guards = clerk.acquire_all(["a", "b"]).await.expect("granted");
    let [kept, released] = <[_; 2]>::try_from(Vec::from_iter(guards)).expect("two");
    pair.a.on_every_call(Reply::Never);
    pair.a.on_others(Reply::Never);
    pair.a.on_session(Reply::Never);
    let mut calls = [
        clerk.lock("c").map(|it| it.is_ok()).boxed(),
        clerk.show("d").map(|it| it.is_ok()).boxed(),
        clerk.acquire("e").map(|it| it.is_ok()).boxed(),
        kept.set_value("v").map(|it| it.is_ok()).boxed(),
        released.release().map(|it| it.is_ok()).boxed(),
    ];
    // The fake cannot answer a break, so the test only checks that the break returns its permit.
    let mut broken = clerk.break_lock("f", Token(1), "a test").boxed();
    assert!(poll!(&mut broken).is_pending());
    for call in &mut calls {
        assert!(poll!(call).is_pending());
    }
    sleep(2 * TIMEOUT).await;
    let permits = clerk.shared.servers.free_permits();
    assert_eq!(permits, CALLS_IN_FLIGHT);
    assert_eq!(calls.map(FutureExt::now_or_never), [Some(true); 5]);
}

#[tokio::test(start_paused = true)]
async fn a_grant_that_has_outlived_its_session_unpolled_is_requested_again() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    let mut request = clerk.acquire("x").boxed();
    assert!(poll!(&mut request).is_pending());
    pair.a.was_asked_to(Kind::Poll, 1).await;
    sleep(LEASE).await;
    pair.a.lose_the_leased_session();
    sleep(2 * TIMEOUT).await;
    let guard = request.await.expect("granted");
    assert_eq!(guard.state(), GuardState::Held);
    assert_eq!(pair.a.count(Kind::Acquire), 2);
}

#[tokio::test(start_paused = true)]
async fn a_waiter_leaves_the_queue_at_its_timeout_unpolled() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    pair.a.on_acquires([Acquired::Queued]);
    let mut request = clerk.request("x").timeout(LEASE).acquire().boxed();
    assert!(poll!(&mut request).is_pending());
    pair.a.was_asked_to(Kind::Release, 1).await;
    assert_matches!(request.await, Err(AcquireError::TimedOut { .. }));
}

#[tokio::test(start_paused = true)]
async fn calls_that_wait_for_a_permit_fail_at_once_when_the_clerk_is_closed() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    pair.a.on_others(Reply::Late(HEDGE_DELAY / 2));
    let calls = join_all((0..4 * CALLS_IN_FLIGHT).map(|_| clerk.show("x")));
    let ((shown, ()), elapsed) = timed(async { tokio::join!(calls, clerk.clone().close()) }).await;
    assert_eq!(shown.last(), Some(&Err(InspectError::Closed)));
    assert!(elapsed < TIMEOUT / 2, "{elapsed:?}");
}
