//! A clerk that is created without a connection.

use std::assert_matches;

use super::*;
use crate::suspension::tests::suspend;
use crate::types::Lease;

fn opens(asked: &[Request]) -> usize {
    let opens = |request: &&Request| matches!(request, Request::OpenSession { .. });
    asked.iter().filter(opens).count()
}

#[tokio::test(start_paused = true)]
async fn nothing_is_asked_before_the_first_call() {
    let pair = Pair::up().await;
    let clerk = pair.builder().connect_lazily().expect("described well");
    sleep(TIME_TO_LIVE).await;
    assert_eq!((pair.a.connections(), pair.b.connections()), (0, 0));
    assert!(!clerk.is_closed());
    drop(clerk);
    sleep(TIME_TO_LIVE).await;
    assert_eq!((pair.a.connections(), pair.b.connections()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn the_first_calls_connect_once_for_all() {
    let pair = Pair::up().await;
    let clerk = pair.builder().connect_lazily().expect("described well");
    let names: Vec<_> = (0..20).map(|n| n.to_string()).collect();
    for done in join_all(names.iter().map(|name| clerk.lock(name))).await {
        assert_matches!(done, Ok(true));
    }
    assert_eq!(opens(&pair.a.asked()), 1);
    sleep(TIME_TO_LIVE).await;
    let asked = pair.a.asked();
    let is_keepalive = |request: &&Request| matches!(request, Request::KeepAlive { .. });
    assert!(
        asked.iter().any(|request| is_keepalive(&request)),
        "{asked:?}"
    );
    clerk.close().await;
    let asked = pair.a.asked();
    assert_matches!(
        asked.last(),
        Some(Request::CloseSession { .. }),
        "{asked:?}"
    );
}

/// Each kind of call can be the first.
#[tokio::test(start_paused = true)]
async fn whichever_call_is_first_connects() {
    let pair = Pair::up().await;
    let clerk = pair.builder().connect_lazily().expect("described well");
    let lock = clerk.show("x").await.expect("answered");
    assert!(!lock.is_held());
    assert_eq!(opens(&pair.a.asked()), 0, "an inspection needs no session");

    let pair = Pair::up().await;
    let clerk = pair.builder().connect_lazily().expect("described well");
    let guard = clerk.acquire("x").await.expect("it is free");
    assert_eq!(opens(&pair.a.asked()), 1, "only the session with a lease");
    drop(guard);
}

#[tokio::test(start_paused = true)]
async fn a_first_call_in_vain_has_not_happened_and_the_next_one_connects() {
    let mut pair = Pair::down();
    let clerk = pair.builder().connect_lazily().expect("described well");
    let (done, elapsed) = timed(clerk.lock("x")).await;
    let error = done.expect_err("nobody listens");
    assert!(is_about(elapsed, TIMEOUT), "{elapsed:?}");
    assert_matches!(
        error,
        CallError::Unavailable {
            reason: Unavailable::Unanswered { .. },
            ..
        }
    );
    assert!(!error.may_have_happened(), "{error}");
    assert!(error.to_string().contains("nobody listens"), "{error}");
    let limit = Duration::from_secs(1);
    let (guard, elapsed) = timed(clerk.request("x").timeout(limit).acquire()).await;
    assert!(is_about(elapsed, limit), "{elapsed:?}");
    let reason = reason(guard.expect_err("nobody listens"));
    assert_matches!(reason, Unavailable::Unanswered { after, .. } if after == limit);
    pair.start(ServerId::B).await;
    assert!(clerk.lock("x").await.expect("answered"));
}

/// If the request that opens the session gets no answer, the call itself was never sent.
#[tokio::test(start_paused = true)]
async fn a_call_that_could_not_be_sent_has_not_happened() {
    let pair = Pair::up().await;
    pair.a.on_others(Reply::Never);
    pair.b.on_others(Reply::Never);
    let clerk = pair.builder().connect_lazily().expect("described well");
    let error = clerk.lock("x").await.expect_err("nobody answers");
    assert_matches!(
        error,
        CallError::Unavailable {
            reason: Unavailable::Unanswered { .. },
            ..
        }
    );
    assert!(!error.may_have_happened(), "{error}");
    assert_eq!((pair.a.calls(), pair.b.calls()), (vec![], vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_call_that_waits_for_the_connection_of_another_has_its_own_time() {
    let pair = Pair::down();
    let clerk = pair.builder().connect_lazily().expect("described well");
    let later = async {
        sleep(TIMEOUT / 2).await;
        timed(clerk.lock("y")).await
    };
    let (first, (second, elapsed)) = tokio::join!(clerk.lock("x"), later);
    for done in [first, second] {
        assert_matches!(
            done,
            Err(CallError::Unavailable {
                reason: Unavailable::Unanswered { .. },
                ..
            })
        );
    }
    assert!(is_about(elapsed, TIMEOUT), "{elapsed:?}");
}

#[tokio::test(start_paused = true)]
async fn a_clerk_that_is_closed_does_not_connect_any_more() {
    let pair = Pair::up().await;
    let clerk = pair.builder().connect_lazily().expect("described well");
    let clone = clerk.clone();
    clerk.close().await;
    assert!(clone.is_closed());
    let done = clone.lock("x").await;
    assert_eq!(done, Err(CallError::Closed));
    let guard = clone.acquire("x").await;
    assert_matches!(guard, Err(AcquireError::Closed));
    assert_eq!(pair.a.connections(), 0);
}

/// A session that is opened after the clerk was closed is closed as well.
#[tokio::test(start_paused = true)]
async fn a_clerk_that_is_closed_while_it_connects_closes_its_session() {
    let pair = Pair::up().await;
    pair.a.on_others(Reply::Late(HEDGE_DELAY / 2));
    let clerk = pair.builder().connect_lazily().expect("described well");
    let closed = async {
        pair.a.was_asked(1).await;
        pair.a.on_others(Reply::Yes);
        clerk.clone().close().await;
    };
    let (done, ()) = tokio::join!(clerk.lock("x"), closed);
    assert_eq!(done, Err(CallError::Closed));
    let asked = pair.a.asked();
    assert_matches!(
        asked[..],
        [Request::OpenSession { .. }, Request::CloseSession { .. }],
        "{asked:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn what_is_described_wrongly_is_told_at_once() {
    let pair = Pair::down();
    let lease = Lease::new(Duration::ZERO).expect_err("no time at all");
    let clerk = pair.builder().lease(Duration::ZERO).connect_lazily();
    assert_eq!(
        clerk.expect_err("no lease"),
        ConnectError::InvalidLease(lease)
    );
}

/// Tokio's clock does not count a suspension, so the read that was in flight still has time.
#[tokio::test(start_paused = true)]
async fn a_job_that_waits_for_a_server_gives_up_after_a_suspension_as_long_as_its_record() {
    for (suspension, runs) in [(TIMEOUT, true), (Duration::from_hours(24), false)] {
        let mut pair = Pair::down();
        let clerk = pair.builder().connect_lazily().expect("described well");
        let job = clerk.once("job", "key").remember(Duration::from_hours(24));
        let begun = tokio::spawn(job.timeout(10 * TIMEOUT).begin());
        sleep(TIMEOUT + TIMEOUT / 4).await;
        suspend(suspension);
        pair.start(ServerId::A).await;
        let begun = begun.await.expect("no panic");
        assert_eq!(begun.is_ok(), runs, "{begun:?}");
    }
}
