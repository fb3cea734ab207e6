//! What the checks after an unanswered call cost, and when they end. `tests/library/short_calls.rs`
//! shows what they are for.

use tracing::Level;

use super::logs::Log;
use super::thundering_herd::with_full_backup;
use super::*;
use crate::config::LEASE;

const LIMIT: Duration = Duration::from_millis(100);

async fn give_up_a_call(clerk: &Clerk) {
    timeout(LIMIT, clerk.lock("x")).await.expect_err("no reply");
}

#[tokio::test(start_paused = true)]
async fn calls_that_are_given_up_share_their_probes_and_answered_calls_cause_none() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    sleep(LIMIT).await;
    let before = pair.a.status_requests();
    for reply in [Reply::Yes, Reply::Late(LIMIT), Reply::Late(2 * HEDGE_DELAY)] {
        pair.a.on_every_call(reply);
        pair.b.on_every_call(Reply::Never);
        assert_eq!(clerk.lock("x").await, Ok(true));
    }
    sleep(TIMEOUT).await;
    assert_eq!(pair.a.status_requests(), before);
    for _ in 0..40 {
        give_up_a_call(&clerk).await;
    }
    sleep(2 * TIMEOUT).await;
    // There are three probes during the 4 s of calls, and three after the last call.
    assert_eq!(pair.a.status_requests(), before + 6);
    assert_eq!(pair.b.status_requests(), 0);
}

#[tokio::test(start_paused = true)]
async fn the_search_follows_only_a_short_call_and_backs_off_and_ends_with_the_clerk() {
    let mut pair = Pair::up().await;
    let network = Distant::new(&pair.network, |_, _| Duration::ZERO);
    let clerk = pair.builder().network(network.clone()).connect().await;
    let clerk = clerk.expect("an answer");
    let dials_in_five_seconds = async || {
        sleep(ATTEMPT_TIMEOUT).await;
        network.dials().clear();
        sleep(TIMEOUT / 2).await;
        network.dials().len()
    };
    pair.kill().await;
    clerk.lock("x").await.expect_err("nobody answers");
    // The upkeep of spare connections may dial each server once.
    assert!(dials_in_five_seconds().await <= 2);
    give_up_a_call(&clerk).await;
    assert!((4..=20).contains(&dials_in_five_seconds().await));
    drop(clerk);
    assert_eq!(dials_in_five_seconds().await, 0);
}

#[tokio::test(start_paused = true)]
async fn the_search_ends_if_a_server_rejects_the_clerk() {
    let pair = with_full_backup().await;
    let clerk = pair.clerk().await;
    pair.a.on_every_call(Reply::Never);
    pair.a.set_role(RoleName::Starting);
    give_up_a_call(&clerk).await;
    sleep(TIMEOUT).await;
    let probes = pair.a.status_requests();
    sleep(TIMEOUT).await;
    assert_eq!(pair.a.status_requests(), probes);
}

#[tokio::test(start_paused = true)]
async fn the_search_leaves_a_primary_that_is_cut_off_or_was_paused() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    pair.a.on_every_call(Reply::Never);
    pair.a.report_unconfirmed();
    give_up_a_call(&clerk).await;
    sleep(HEDGE_DELAY).await;
    assert_eq!(timeout(LIMIT, clerk.lock("x")).await, Ok(Ok(true)));
}

#[tokio::test(start_paused = true)]
async fn the_search_dials_a_balancer_again_if_its_server_stays_unready() {
    let pair = Pair::up().await;
    let builder = Clerk::builder("memory:a".parse().expect("an address"));
    let clerk = builder
        .network(Arc::new(pair.network.clone()))
        .connect()
        .await;
    let clerk = clerk.expect("an answer");
    pair.a.on_every_call(Reply::Never);
    pair.a.set_role(RoleName::Starting);
    give_up_a_call(&clerk).await;
    sleep(ATTEMPT_TIMEOUT + LIMIT).await;
    assert_eq!(pair.a.connections(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_check_keeps_no_replaced_connection_open() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    sleep(LIMIT).await;
    let old = Arc::downgrade(&clerk.shared.servers.route().expect("connected").live);
    let owners = old.strong_count();
    pair.a.on_every_call(Reply::Never);
    pair.a.set_role(None);
    give_up_a_call(&clerk).await;
    assert_eq!(clerk.lock("x").await, Ok(true));
    sleep(LIMIT).await;
    assert_eq!(old.strong_count(), owners);
}

#[tokio::test(start_paused = true)]
async fn a_call_that_is_dropped_on_the_fast_path_starts_the_checks_too() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    sleep(LIMIT).await;
    pair.a.on_every_call(Reply::Never);
    pair.a.set_role(None);
    assert_eq!(clerk.lock("x").now_or_never(), None);
    sleep(ATTEMPT_TIMEOUT + LIMIT).await;
    assert_eq!(timeout(LIMIT, clerk.lock("x")).await, Ok(Ok(true)));
}

#[tokio::test(start_paused = true)]
async fn the_checks_outlast_a_leader_that_takes_two_seconds_to_step_down() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    pair.a.on_every_call(Reply::Never);
    give_up_a_call(&clerk).await;
    sleep(Duration::from_secs(2)).await;
    pair.a.set_role(RoleName::Starting);
    sleep(ATTEMPT_TIMEOUT).await;
    assert_eq!(timeout(LIMIT, clerk.lock("x")).await, Ok(Ok(true)));
}

#[tokio::test(start_paused = true)]
async fn the_checks_on_an_idle_runtime_hold_up_no_others() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    sleep(LIMIT).await;
    pair.a.on_every_call(Reply::Never);
    pair.a.set_role(None);
    let idle = tokio::runtime::Builder::new_current_thread().build();
    let idle = idle.expect("a runtime");
    {
        let _entered = idle.enter();
        assert_eq!(clerk.lock("x").now_or_never(), None);
    }
    give_up_a_call(&clerk).await;
    sleep(ATTEMPT_TIMEOUT + LIMIT).await;
    idle.shutdown_background();
    assert_eq!(timeout(LIMIT, clerk.lock("x")).await, Ok(Ok(true)));
}

#[tokio::test(start_paused = true)]
async fn an_idle_clerk_does_not_search_after_its_session_has_expired() {
    let mut pair = Pair::up().await;
    let network = Distant::new(&pair.network, |_, _| Duration::ZERO);
    let clerk = pair.builder().network(network.clone()).connect().await;
    let clerk = clerk.expect("an answer");
    let guard = clerk.acquire("x").await.expect("granted");
    guard.release().await.expect("held");
    pair.kill().await;
    sleep(3 * LEASE).await;
    network.dials().clear();
    sleep(TIMEOUT / 2).await;
    // The upkeep of spare connections may dial each server once.
    let dials = network.dials().len();
    assert!(dials <= 2, "{dials}");
}

#[tokio::test(start_paused = true)]
async fn the_search_logs_its_failover_once() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    sleep(LIMIT).await;
    let (log, _keeps) = Log::keep(Level::INFO);
    pair.a.on_every_call(Reply::Never);
    pair.a.set_role(None);
    give_up_a_call(&clerk).await;
    sleep(TIMEOUT).await;
    let expected = r#"failed over from=memory:a to=memory:b cause=no answer code="no_answer""#;
    assert_eq!(log.take(), [expected]);
}

/// The session's expiry splits the call in two, and either part may be short.
#[tokio::test(start_paused = true)]
async fn an_idle_clerk_does_not_search_after_a_long_call_that_its_session_did_not_outlive() {
    let mut searching = Vec::new();
    for pause in (0..30).map(|halves| halves * Duration::from_millis(500)) {
        let mut pair = Pair::up().await;
        let network = Distant::new(&pair.network, |_, _| Duration::ZERO);
        let clerk = pair.builder().network(network.clone()).connect().await;
        let clerk = clerk.expect("an answer");
        let guard = clerk.acquire("x").await.expect("granted");
        guard.release().await.expect("held");
        pair.kill().await;
        sleep(pause).await;
        clerk.acquire("x").await.expect_err("nobody answers");
        sleep(3 * LEASE).await;
        network.dials().clear();
        sleep(TIMEOUT / 2).await;
        // The upkeep of spare connections may dial each server once.
        if network.dials().len() > 2 {
            searching.push(pause);
        }
    }
    assert!(searching.is_empty(), "{searching:?}");
}

#[tokio::test(start_paused = true)]
async fn the_search_follows_a_long_call_that_a_backlog_has_left_no_time_to_hedge() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    sleep(LIMIT).await;
    pair.a.on_every_call(Reply::Never);
    pair.a.set_role(None);
    let permits = std::iter::from_fn(|| clerk.shared.servers.try_acquire_permit());
    let permits: Vec<_> = permits.collect();
    let backlog = async {
        sleep(TIMEOUT.saturating_sub(LIMIT)).await;
        drop(permits);
    };
    let (locked, ()) = tokio::join!(clerk.lock("x"), backlog);
    locked.expect_err("no reply");
    sleep(2 * ATTEMPT_TIMEOUT).await;
    assert_eq!(timeout(LIMIT, clerk.lock("y")).await, Ok(Ok(true)));
}

#[tokio::test(start_paused = true)]
async fn the_search_follows_a_long_call_that_waited_for_a_session_that_another_failed_to_open() {
    let pair = Pair::up().await;
    let clerk = pair.builder().connect_lazily().expect("described well");
    pair.a.on_others(Reply::Never);
    pair.a.on_every_call(Reply::Never);
    pair.a.set_role(None);
    pair.b.on_others(Reply::Never);
    let later = async {
        sleep(LIMIT).await;
        clerk.lock("y").await
    };
    let (first, second) = tokio::join!(clerk.lock("x"), later);
    first.expect_err("no reply");
    second.expect_err("no reply");
    pair.b.on_others(Reply::Yes);
    sleep(2 * ATTEMPT_TIMEOUT).await;
    assert_eq!(timeout(LIMIT, clerk.lock("z")).await, Ok(Ok(true)));
}
