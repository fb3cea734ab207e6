//! Which server the clerk asks, when, and over which connection.

use std::assert_matches;

use super::*;

#[tokio::test(start_paused = true)]
async fn the_server_listed_first_is_asked_first() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    assert!(clerk.lock("x").await.expect("answered"));
    assert!(clerk.unlock("x").await.expect("answered"));
    assert_eq!(pair.a.asked().len(), 3);
    assert_eq!(pair.b.asked(), []);
}

/// The process stalls, as on a busy machine. No time passes by the clerk's clock.
#[tokio::test(start_paused = true)]
async fn an_answer_counts_though_the_process_did_not_run_for_a_while() {
    const WHILE: Duration = Duration::from_millis(100);
    let pair = Pair::up().await;
    let clerk = pair.builder().timeout(WHILE / 2).connect().await;
    let clerk = clerk.expect("somebody answers");
    clerk.lock("x").await.expect("answered");
    let does_not_run = async {
        let begun = std::time::Instant::now();
        while begun.elapsed() < WHILE {}
    };
    let (answer, ()) = tokio::join!(clerk.unlock("x"), does_not_run);
    assert_eq!(answer, Ok(true));
    assert_eq!(pair.a.calls().len(), 2, "nothing was repeated");
}

#[tokio::test(start_paused = true)]
async fn a_try_that_failed_is_repeated_at_once_at_the_other_server_with_the_same_ids() {
    for reply in [
        Reply::HangUp,
        Reply::No(Refusal::NotReady),
        Reply::No(Refusal::Interrupted),
    ] {
        let pair = Pair::up().await;
        let clerk = pair.clerk().await;
        pair.a.on_calls([reply]);
        let (done, elapsed) = timed(clerk.lock("x")).await;
        assert!(
            done.expect("answered") && is_about(elapsed, Duration::ZERO),
            "{elapsed:?}"
        );
        assert_eq!(pair.a.calls(), pair.b.calls());
        assert_eq!(pair.a.calls().len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn it_sticks_to_the_server_that_answered() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    pair.a.on_calls([Reply::No(Refusal::NotReady)]);
    for _ in 0..3 {
        clerk.lock("x").await.expect("answered");
    }
    assert_eq!((pair.a.calls().len(), pair.b.calls().len()), (1, 3));
}

/// A backup relays each request, which costs both servers more than the request itself.
#[tokio::test(start_paused = true)]
async fn it_goes_on_with_the_server_that_leads() {
    let pair = Pair::up().await;
    pair.a.set_role(RoleName::Backup);
    pair.a.on_every_call(Reply::Late(HEDGE_DELAY / 2));
    let clerk = pair.clerk().await;
    clerk.lock("x").await.expect("answered");
    let before = pair.b.calls().len();
    clerk.lock("x").await.expect("answered");
    assert_eq!(pair.b.calls().len(), before + 1);
    pair.a.set_role(RoleName::Primary);
    pair.b.set_role(RoleName::Backup);
    let before = pair.a.calls().len();
    sleep(TIME_TO_LIVE).await;
    clerk.lock("x").await.expect("answered");
    assert_eq!(pair.a.calls().len(), before + 1);
}

#[tokio::test(start_paused = true)]
async fn the_other_server_is_asked_as_well_when_one_is_silent() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    pair.a.on_every_call(Reply::Never);
    let (done, elapsed) = timed(clerk.lock("x")).await;
    assert!(
        done.expect("answered") && is_about(elapsed, HEDGE_DELAY),
        "{elapsed:?}"
    );
    assert_eq!(pair.a.calls(), pair.b.calls());
    let (done, elapsed) = timed(clerk.lock("y")).await;
    assert!(
        done.expect("answered") && is_about(elapsed, Duration::ZERO),
        "{elapsed:?}"
    );
}

/// Each call counts its own attempts, also if another call has found a server that answers
/// meanwhile.
#[tokio::test(start_paused = true)]
async fn every_call_to_a_silent_server_goes_to_the_other_one_in_its_own_time() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    pair.a.on_every_call(Reply::Never);
    let calls = (0..3).map(|call| {
        let clerk = clerk.clone();
        async move {
            sleep(HEDGE_DELAY * call / 3).await;
            timed(clerk.lock(&format!("{call}"))).await
        }
    });
    for (done, elapsed) in join_all(calls).await {
        assert!(
            done.expect("answered") && is_about(elapsed, HEDGE_DELAY),
            "{elapsed:?}"
        );
    }
    assert_eq!((pair.a.calls().len(), pair.b.calls().len()), (3, 3));
}

#[tokio::test(start_paused = true)]
async fn a_slow_server_is_not_abandoned() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    pair.a.on_every_call(Reply::Late(HEDGE_DELAY * 2));
    pair.b.on_every_call(Reply::Never);
    let (done, elapsed) = timed(clerk.lock("x")).await;
    assert!(
        done.expect("answered") && is_about(elapsed, HEDGE_DELAY * 2),
        "{elapsed:?}"
    );
    assert_eq!((pair.a.calls().len(), pair.b.calls().len()), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn the_hedge_delay_can_be_chosen() {
    let pair = Pair::up().await;
    let hedge_delay = Duration::from_millis(50);
    let clerk = pair
        .builder()
        .hedge_delay(hedge_delay)
        .connect()
        .await
        .expect("answered");
    pair.a.on_every_call(Reply::Never);
    let (_, elapsed) = timed(clerk.lock("x")).await;
    assert!(is_about(elapsed, hedge_delay), "{elapsed:?}");
}

#[tokio::test(start_paused = true)]
async fn a_pair_that_is_not_ready_is_asked_again_with_pauses() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    pair.a.on_every_call(Reply::No(Refusal::NotReady));
    pair.b.on_every_call(Reply::No(Refusal::NotReady));
    let becomes_ready = async {
        sleep(Duration::from_secs(2)).await;
        pair.b.on_every_call(Reply::Yes);
    };
    let ((done, elapsed), ()) = tokio::join!(timed(clerk.lock("x")), becomes_ready);
    assert!(done.expect("answered"));
    assert!(
        elapsed < Duration::from_secs(2) + RETRY_DELAY_MAX,
        "{elapsed:?}"
    );
    let tries = pair.a.calls().len() + pair.b.calls().len();
    assert!((10..60).contains(&tries), "{tries}");
    assert!(
        pair.a
            .calls()
            .iter()
            .chain(&pair.b.calls())
            .all(|id| id.seq == Seq(0))
    );
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_leads_nowhere_is_replaced() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    pair.a.on_calls([Reply::Never]);
    pair.a.set_role(None);
    pair.b.on_every_call(Reply::Never);
    let (done, elapsed) = timed(clerk.lock("x")).await;
    assert!(done.expect("answered"));
    assert!(
        elapsed >= ATTEMPT_TIMEOUT && elapsed < ATTEMPT_TIMEOUT + HEDGE_DELAY,
        "{elapsed:?}"
    );
    assert_eq!(pair.a.connections(), 2);
    assert_eq!(pair.a.calls()[0], pair.a.calls()[1]);
}

#[tokio::test(start_paused = true)]
async fn concurrent_calls_share_one_dial() {
    let mut pair = Pair::up().await;
    let clerk = pair.clerk().await;
    pair.kill().await;
    pair.start(ServerId::B).await;
    let before = pair.b.connections();
    let names: Vec<_> = (0..100).map(|n| n.to_string()).collect();
    for done in join_all(names.iter().map(|name| clerk.lock(name))).await {
        assert!(done.expect("answered"));
    }
    assert_eq!(pair.b.connections() - before, 1);
    assert_eq!(pair.b.calls().len(), 100);
}

#[tokio::test(start_paused = true)]
async fn a_dial_goes_on_for_the_others_when_its_first_caller_is_dropped() {
    let mut pair = Pair::up().await;
    let clerk = pair.clerk().await;
    pair.kill().await;
    pair.start(ServerId::A).await;
    let mut first = Box::pin(clerk.lock("x"));
    assert!(first.as_mut().now_or_never().is_none());
    let mut second = Box::pin(clerk.lock("y"));
    assert!(second.as_mut().now_or_never().is_none());
    drop(first);
    assert!(second.await.expect("answered"));
    assert_eq!(pair.a.connections(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_broke_while_idle_costs_no_call_its_certainty() {
    let mut pair = Pair::up().await;
    let clerk = pair.clerk().await;
    pair.kill().await;
    sleep(Duration::from_secs(1)).await;
    let error = clerk.lock("x").await.expect_err("nobody listens");
    assert!(!error.may_have_happened(), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_pair_that_is_not_up_yet_is_waited_for() {
    let mut pair = Pair::down();
    let connecting = tokio::spawn(pair.builder().connect());
    sleep(Duration::from_secs(5)).await;
    pair.start(ServerId::B).await;
    let clerk = connecting.await.expect("no panic").expect("connected");
    clerk.lock("x").await.expect("answered");
}

#[tokio::test(start_paused = true)]
async fn an_open_without_an_answer_is_repeated() {
    let pair = Pair::up().await;
    pair.a.on_others(Reply::HangUp);
    let _clerk = pair.clerk().await;
    assert_matches!(pair.a.asked()[0], Request::OpenSession { .. });
    assert_eq!(pair.a.asked()[0], pair.b.asked()[0]);
}
