//! When a clerk dials while a server is silent, and how often.

use super::fake::Kind;
use super::*;
use crate::config::{DIAL_TIMEOUT, LEASE, RENEWALS_IN_LEASE};

const TICK: Duration = Duration::from_millis(5);

#[tokio::test(start_paused = true)]
async fn a_late_renewal_dials_a_spare_server_and_sends_nothing_there_before_its_hedge() {
    let pair = Pair::up().await;
    let _guard = pair.clerk().await.acquire("x").await.expect("granted");
    pair.b.hang_up();
    pair.a.on_session(Reply::Never);
    pair.a.was_asked_to(Kind::KeepAlive, 1).await;
    let sent = Instant::now();
    sleep(HEDGE_DELAY.saturating_sub(TICK)).await;
    assert_eq!(pair.b.connections(), 1);
    sleep(2 * TICK).await;
    assert_eq!(pair.b.connections(), 2);
    pair.b.was_asked(1).await;
    assert!(is_about(sent.elapsed(), LEASE / RENEWALS_IN_LEASE));
}

#[tokio::test(start_paused = true)]
async fn a_renewal_awaits_the_slow_handshake_of_its_spare_and_a_call_dials_again() {
    for (calls, dials) in [(false, 2), (true, 3)] {
        let pair = Pair::up().await;
        let network = Distant::new(&pair.network, |_, earlier| {
            DIAL_TIMEOUT * 3 / 2 * u32::from(earlier >= 2)
        });
        let clerk = pair.builder().network(network.clone()).connect().await;
        let clerk = clerk.expect("answered");
        let guard = clerk.acquire("x").await.expect("granted");
        pair.b.hang_up();
        pair.a.on_session(Reply::Never);
        pair.a.on_others(Reply::Never);
        if calls {
            clerk.show("x").await.expect("answered");
        }
        pair.b.was_asked_to(Kind::KeepAlive, 1).await;
        assert_eq!(guard.state(), GuardState::Held);
        let at_b = network
            .dials()
            .iter()
            .filter(|it| *it == "memory:b")
            .count();
        assert_eq!(at_b, dials, "{calls}");
    }
}

#[tokio::test(start_paused = true)]
async fn dials_of_the_only_given_address_are_hedged_unless_a_server_advertises_it() {
    for (advertised, redials) in [("memory:a", 2), ("memory:hidden", 10)] {
        let mut pair = Pair::up().await;
        pair.servers = "memory:a".parse().expect("a list");
        pair.a.advertise(1, 1, &[advertised, "memory:b"]);
        let network = Distant::new(&pair.network, |_, earlier| {
            TIME_TO_LIVE * u32::from(earlier > 0)
        });
        let clerk = pair.builder().network(network.clone()).connect().await;
        let clerk = clerk.expect("answered");
        sleep(TICK).await;
        pair.a.on_every_call(Reply::Never);
        pair.a.set_role(None);
        let stalled = timeout(Duration::from_millis(6_500), clerk.lock("x")).await;
        stalled.expect_err("nobody answers");
        let at_a = network
            .dials()
            .iter()
            .filter(|it| *it == "memory:a")
            .count();
        assert_eq!(at_a - 1, redials, "{advertised}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_hung_backup_costs_a_lazy_clerk_only_its_first_short_request() {
    for pause in [Duration::ZERO, 6 * TIMEOUT] {
        let pair = Pair::up().await;
        let network = Distant::new(&pair.network, |addr, _| {
            TIME_TO_LIVE * u32::from(addr == "memory:b")
        });
        let clerk = pair.builder().network(network).connect_lazily();
        let request = clerk
            .expect("valid")
            .request("x")
            .timeout(HEDGE_DELAY * 5 / 6);
        request
            .clone()
            .acquire()
            .await
            .expect_err("the list is being checked");
        sleep(pause).await;
        let _guard = request.acquire().await.expect("the primary answers");
    }
}

#[tokio::test(start_paused = true)]
async fn a_holder_whose_connections_are_closed_soon_repeats_dials_that_hang() {
    let pair = Pair::up().await;
    let network = Distant::new(&pair.network, |_, earlier| {
        TIME_TO_LIVE * u32::from(matches!(earlier, 2 | 3))
    });
    let clerk = pair
        .builder()
        .network(network)
        .lease(LEASE / 2)
        .connect()
        .await;
    let guard = clerk
        .expect("answered")
        .acquire("x")
        .await
        .expect("granted");
    pair.a.hang_up();
    pair.b.hang_up();
    sleep(LEASE).await;
    assert_eq!(guard.state(), GuardState::Held);
}
