//! Servers that are slow, distant or hung.

use std::assert_matches;

use super::fake::Kind;
use super::*;
use crate::config::{DIAL_TIMEOUT, LEASE, LEASE_MARGIN};
use crate::service::Acquired;

#[tokio::test(start_paused = true)]
async fn a_dial_or_a_reply_may_take_nearly_the_whole_timeout() {
    let pair = Pair::up().await;
    let network = Distant::new(&pair.network, |_, _| TIMEOUT * 9 / 10);
    let clerk = pair.builder().network(network).connect().await;
    let clerk = clerk.expect("the dial is slow, but in time");
    for fake in [&pair.a, &pair.b] {
        fake.on_every_call(Reply::Late(TIMEOUT * 9 / 10));
    }
    assert_eq!(clerk.lock("x").await, Ok(true));
}

#[tokio::test(start_paused = true)]
async fn a_dial_that_hangs_is_repeated() {
    let mut pair = Pair::up().await;
    pair.servers = "memory:a".parse().expect("a list");
    let network = Distant::new(&pair.network, |_, dial| TIMEOUT * u32::from(dial < 2));
    let (clerk, elapsed) = timed(pair.builder().network(network).connect()).await;
    assert!(
        clerk.is_ok() && is_about(elapsed, 2 * DIAL_TIMEOUT),
        "{elapsed:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_single_address_that_falls_silent_gets_ten_quick_dials() {
    let mut pair = Pair::up().await;
    pair.servers = "memory:a".parse().expect("a list");
    let network = Distant::new(&pair.network, |_, dial| TIMEOUT * u32::from(dial > 0));
    let builder = pair.builder().timeout(ATTEMPT_TIMEOUT + 15 * HEDGE_DELAY);
    let clerk = builder.network(network.clone()).connect().await;
    pair.a.on_every_call(Reply::Never);
    pair.a.set_role(None);
    clerk
        .expect("answered")
        .lock("x")
        .await
        .expect_err("it hangs");
    assert_eq!(network.dials().len(), 1 + 10);
}

#[tokio::test(start_paused = true)]
async fn a_distant_clerk_does_not_fail_over_to_another_cluster() {
    let pair = Pair::up().await;
    pair.a.advertise(1, 0, &[]);
    pair.b.advertise(2, 0, &[]);
    let network = Distant::new(&pair.network, |_, _| 3 * HEDGE_DELAY);
    let clerk = pair.builder().network(network).connect_lazily();
    pair.a.on_every_call(Reply::Never);
    let locked = clerk.expect("valid options").lock("x").await;
    let reason = reason(locked.expect_err("a mix"));
    assert_matches!(reason, Unavailable::MixedClusters(_));
}

#[tokio::test(start_paused = true)]
async fn a_waiter_learns_of_a_grant_by_the_next_leader_within_three_seconds_whatever_its_lease() {
    let hangs: fn(&Fake) = |leader| leader.on_session(Reply::Never);
    // A leader that is cut off still holds long polls, but refuses keepalives.
    let is_cut_off: fn(&Fake) = |leader| leader.on(Kind::KeepAlive, Reply::No(Refusal::NotReady));
    for fault in [hangs, is_cut_off] {
        for lease in [7, 10, 60, 3_600].map(Duration::from_secs) {
            for after in [100, 1_900, 2_100, 2_600].map(Duration::from_millis) {
                let pair = Pair::up().await;
                let clerk = pair.builder().lease(lease).connect().await;
                let clerk = clerk.expect("answered");
                pair.a.on_acquires([Acquired::Queued]);
                let waiter = tokio::spawn(async move { clerk.acquire("x").await });
                sleep(after).await;
                fault(&pair.a);
                for _ in 0..2 {
                    // The grant is reported twice, so that the new leader's revision passes the
                    // former leader's.
                    pair.b.tell(0, 7, false);
                }
                let (granted, late) = timed(waiter).await;
                let _guard = granted.expect("no panic").expect("granted");
                assert!(
                    late < Duration::from_secs(3),
                    "{lease:?}, {after:?}: {late:?}"
                );
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_keepalive_does_not_wait_for_a_call_that_is_sent_with_it() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    clerk.lock("first").await.expect("answered");
    let guard = clerk.acquire("x").await.expect("granted");
    let before = guard.safe_until();
    pair.a.on_every_call(Reply::Never);
    let due = Instant::from_std(before) + LEASE / LEASE_MARGIN - LEASE * 3 / 4;
    tokio::time::sleep_until(due).await;
    timeout(HEDGE_DELAY / 2, clerk.lock("y"))
        .await
        .expect_err("it hangs");
    assert!(guard.safe_until() > before);
}

#[tokio::test(start_paused = true)]
async fn a_distant_holder_whose_connections_go_silent_redials_with_a_quarter_of_the_lease_left() {
    redials_in_time::<500>(0, 6).await;
}

#[tokio::test(start_paused = true)]
async fn a_distant_holder_redials_in_time_for_its_first_renewal() {
    redials_in_time::<300>(0, 0).await;
}

#[tokio::test(start_paused = true)]
async fn a_holder_redials_in_time_after_its_servers_have_become_distant() {
    redials_in_time::<500>(2, 8).await;
}

/// Silences all connections after `near` renewals without a delay, and `far` ones with it.
async fn redials_in_time<const MILLIS: u64>(near: usize, far: usize) {
    let pair = Pair::up().await;
    let round_trip = Duration::from_millis(MILLIS);
    let network = Distant::new(&pair.network, |_, _| Duration::from_millis(3 * MILLIS));
    if near == 0 {
        pair.a.on_session(Reply::Late(round_trip));
        pair.a.on_others(Reply::Late(round_trip));
    }
    let clerk = pair.builder().network(network).connect().await;
    let guard = clerk.expect("answered").acquire("x").await;
    let guard = guard.expect("granted");
    pair.a.was_asked_to(Kind::KeepAlive, near).await;
    pair.a.on_session(Reply::Late(round_trip));
    pair.a.was_asked_to(Kind::KeepAlive, near + far).await;
    assert_eq!(pair.a.connections(), 1);
    for fake in [&pair.a, &pair.b] {
        fake.on_session(Reply::Never);
        fake.set_role(None);
    }
    while pair.a.connections() < 2 {
        assert_ne!(guard.state(), GuardState::Lost);
        sleep(HEDGE_DELAY / 10).await;
    }
    let left = Instant::from_std(guard.safe_until()) - Instant::now();
    assert!(left > LEASE / 4 + round_trip, "{left:?}");
}
