//! The session without a lease, in which calls are numbered.

use std::assert_matches;

use super::*;

#[tokio::test(start_paused = true)]
async fn calls_are_numbered_and_tell_what_is_done() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    for _ in 0..3 {
        clerk.lock("x").await.expect("answered");
    }
    let ids: Vec<_> = pair
        .a
        .calls()
        .iter()
        .map(|id| (id.seq.0, id.first_incomplete.0))
        .collect();
    assert_eq!(ids, [(0, 0), (1, 1), (2, 2)]);
}

#[tokio::test(start_paused = true)]
async fn a_call_that_is_dropped_counts_as_given_up() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    pair.a.on_calls([Reply::Never]);
    let dropped = timeout(HEDGE_DELAY / 2, clerk.lock("x")).await;
    dropped.expect_err("it waits");
    assert!(clerk.lock("y").await.expect("answered"));
    let next = pair.a.calls()[1];
    assert_eq!((next.seq, next.first_incomplete), (Seq(1), Seq(1)));
}

#[tokio::test(start_paused = true)]
async fn a_call_in_flight_is_not_told_to_be_done() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    pair.a.on_calls([Reply::Late(HEDGE_DELAY / 2)]);
    let slow = clerk.lock("x");
    let quick = async {
        pair.a.was_asked(2).await;
        clerk.lock("y").await
    };
    let (slow, quick) = tokio::join!(slow, quick);
    assert!(slow.is_ok() && quick.is_ok(), "{slow:?}, {quick:?}");
    assert_eq!(pair.a.calls()[1].first_incomplete, Seq(0));
}

#[tokio::test(start_paused = true)]
async fn a_lost_session_is_opened_anew_at_once_though_no_server_says_whether_it_leads() {
    let pair = Pair::up().await;
    pair.a.set_role(None);
    pair.b.set_role(None);
    let clerk = pair.clerk().await;
    pair.a.lose_the_unleased_session();
    let (done, elapsed) = timed(clerk.lock("x")).await;
    assert_eq!((done, elapsed), (Ok(true), Duration::ZERO));
}

#[tokio::test(start_paused = true)]
async fn a_lost_session_is_opened_anew_once_for_all_calls() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    clerk.lock("before").await.expect("answered");
    pair.a.lose_the_unleased_session();
    let names: Vec<_> = (0..20).map(|n| n.to_string()).collect();
    for done in join_all(names.iter().map(|name| clerk.lock(name))).await {
        assert!(done.expect("answered"));
    }
    let asked = pair.a.asked();
    let opens = asked
        .iter()
        .filter(|request| matches!(request, Request::OpenSession { .. }))
        .count();
    assert_eq!(opens, 2, "one when it connected, and one more");
    let renewed: Vec<_> = pair
        .a
        .calls()
        .into_iter()
        .filter(|id| id.session == SessionId(2))
        .collect();
    assert_eq!(renewed.len(), 20);
    assert_eq!(renewed.iter().map(|id| id.seq).min(), Some(Seq(0)));
}

#[tokio::test(start_paused = true)]
async fn a_call_that_may_have_happened_in_a_lost_session_is_not_repeated() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    pair.a.on_calls([Reply::HangUp]);
    pair.b.lose_the_unleased_session();
    let error = clerk.lock("x").await.expect_err("it cannot be known");
    assert_matches!(error, CallError::SessionLost);
    assert!(error.may_have_happened());
    assert!(clerk.lock("y").await.expect("the clerk goes on"));
    assert_eq!(
        pair.b.calls().last().map(|id| id.session),
        Some(SessionId(2))
    );
}

#[tokio::test(start_paused = true)]
async fn a_call_that_another_server_still_has_is_not_repeated_in_a_new_session() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    pair.a.on_calls([Reply::Never]);
    pair.b.lose_the_unleased_session();
    let error = clerk.lock("x").await.expect_err("it cannot be known");
    assert_matches!(error, CallError::SessionLost);
}

#[tokio::test(start_paused = true)]
async fn a_session_that_cannot_be_opened_anew_is_waited_for_until_the_deadline() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    pair.a.lose_the_unleased_session();
    pair.a.on_others(Reply::No(Refusal::NotReady));
    pair.b.on_others(Reply::No(Refusal::NotReady));
    let (done, elapsed) = timed(clerk.lock("x")).await;
    let error = done.expect_err("no session");
    assert!(is_about(elapsed, TIMEOUT), "{elapsed:?}");
    assert!(!error.may_have_happened());
    assert!(error.to_string().contains("is not ready"), "{error}");
    pair.a.on_others(Reply::Yes);
    assert!(clerk.lock("x").await.expect("the clerk goes on"));
}

#[tokio::test(start_paused = true)]
async fn the_session_is_kept_alive_four_times_in_its_time_to_live() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    let session = SessionId(1);
    sleep(TIME_TO_LIVE + Duration::from_secs(1)).await;
    let asked = pair.a.asked();
    let keepalives = asked
        .iter()
        .filter(|request| matches!(request, Request::KeepAlive { .. }));
    assert_eq!(keepalives.count(), 4);
    assert_matches!(asked.last(), Some(Request::KeepAlive { session: r, .. }) if *r == session);
    drop(clerk);
}

#[tokio::test(start_paused = true)]
async fn a_session_lost_while_idle_is_opened_anew_by_the_next_keepalive() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    pair.a.lose_the_unleased_session();
    sleep(TIME_TO_LIVE / 2).await;
    clerk.lock("x").await.expect("answered");
    assert_eq!(pair.a.calls().len(), 1);
    assert_eq!(pair.a.calls()[0].session, SessionId(2));
}

#[tokio::test(start_paused = true)]
async fn the_last_clone_that_is_dropped_closes_its_session() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    let clone = clerk.clone();
    drop(clerk);
    clone.lock("x").await.expect("answered");
    drop(clone);
    pair.a.was_asked(3).await;
    assert_matches!(
        pair.a.asked()[2],
        Request::CloseSession {
            session: SessionId(1),
            ..
        }
    );
}

#[tokio::test(start_paused = true)]
async fn a_clerk_that_is_dropped_during_a_keepalive_closes_its_session_at_once() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    pair.a.on_others(Reply::Never);
    pair.b.on_others(Reply::Never);
    pair.a.was_asked(2).await;
    let start = Instant::now();
    drop(clerk);
    pair.a.was_asked(3).await;
    assert_matches!(pair.a.asked()[2], Request::CloseSession { .. });
    assert!(is_about(start.elapsed(), Duration::ZERO));
}

#[tokio::test(start_paused = true)]
async fn a_clerk_that_is_closed_has_closed_its_session_and_its_clones_are_closed() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    let clone = clerk.clone();
    clerk.close().await;
    assert_matches!(pair.a.asked().last(), Some(Request::CloseSession { .. }));
    let error = clone.lock("x").await.expect_err("closed");
    assert!(
        matches!(error, CallError::Closed) && !error.may_have_happened(),
        "{error:?}"
    );
    clone.close().await;
}

#[tokio::test(start_paused = true)]
async fn closing_takes_a_second_at_most() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    pair.a.on_others(Reply::Never);
    pair.b.on_others(Reply::Never);
    let ((), elapsed) = timed(clerk.close()).await;
    assert!(is_about(elapsed, Duration::from_secs(1)), "{elapsed:?}");
}
