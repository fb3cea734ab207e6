//! A clerk that is given one address, and learns the others.

use super::fake::Kind;
use super::*;
use crate::config::LEASE;
use crate::types::View;

const A: &str = "memory:a";
const B: &str = "memory:b";
const SOON: Duration = Duration::from_millis(10);

/// Two members that advertise these addresses. Clerks are given only that of the first.
async fn members(advertised: &[&str]) -> Pair {
    let mut pair = Pair::up().await;
    pair.servers = A.parse().expect("a list");
    pair.a.advertise(1, 1, advertised);
    pair.b.advertise(1, 1, advertised);
    pair
}

#[tokio::test(start_paused = true)]
async fn it_fails_over_to_an_advertised_member_unless_discovery_is_off() {
    for discovers in [true, false] {
        let pair = members(&[A, B]).await;
        let clerk = pair.builder().discovery(discovers).connect().await;
        pair.listening[0].abort();
        let locked = clerk.expect("answered").lock("x").await;
        assert_eq!(locked.is_ok(), discovers, "{locked:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_holder_dials_only_the_leader_and_then_only_renews_and_polls() {
    let pair = members(&[B, A, "memory:c"]).await;
    pair.a.set_role(RoleName::Follower);
    let network = Distant::new(&pair.network, |_, _| Duration::ZERO);
    let clerk = pair.builder().network(network.clone()).connect().await;
    let clerk = clerk.expect("answered");
    sleep(SOON).await;
    let _guard = clerk.acquire("x").await.expect("granted");
    sleep(SOON).await;
    let expected = |it: &Fake| it.count(Kind::Poll) + it.count(Kind::KeepAlive);
    let others = |it: &Fake| it.status_requests() + it.asked().len() - expected(it);
    let before = [&pair.a, &pair.b].map(others);
    sleep(LEASE * 10).await;
    assert_eq!([&pair.a, &pair.b].map(others), before);
    assert_eq!([&pair.a, &pair.b].map(expected), [0, 42]);
    assert_eq!(*network.dials(), [A, B]);
}

#[tokio::test(start_paused = true)]
async fn a_guard_learns_of_new_members_with_a_new_view_even_without_its_clerk() {
    let pair = members(&[A]).await;
    let guard = pair.clerk().await.acquire("x").await.expect("granted");
    sleep(SOON).await;
    for fake in [&pair.a, &pair.b] {
        fake.advertise(1, 2, &[A, B]);
        fake.enters(View::first(ServerId::A).next(ServerId::A), &[(0, Some(1))]);
    }
    sleep(SOON).await;
    pair.listening[0].abort();
    sleep(LEASE * 2).await;
    assert_eq!(guard.state(), GuardState::Held);
}

#[tokio::test(start_paused = true)]
async fn a_removed_member_refers_a_running_call_to_the_others_and_is_not_believed_later() {
    let pair = members(&[A]).await;
    let clerk = pair.clerk().await;
    sleep(SOON).await;
    pair.a.advertise(1, 2, &[B]);
    pair.a.on_every_call(Reply::No(Refusal::NotReady));
    pair.b.advertise(1, 3, &[B, "memory:c"]);
    assert_eq!(clerk.lock("x").await, Ok(true));
    sleep(SOON).await;
    pair.listening[1].abort();
    clerk.lock("x").await.expect_err("no member runs");
    let c = Fake::new(ServerId::A);
    c.advertise(1, 3, &[B, "memory:c"]);
    let _listening = c.listen(&pair.network, &Addr::Memory("c".into())).await;
    assert_eq!(clerk.lock("x").await, Ok(true));
}

#[tokio::test(start_paused = true)]
async fn unreachable_advertised_addresses_delay_no_call() {
    let pair = members(&["memory:x", "memory:y", "memory:z", "unix:/local"]).await;
    pair.a.set_role(RoleName::Follower);
    let network = Distant::new(&pair.network, |addr, _| TIME_TO_LIVE * u32::from(addr != A));
    let (clerk, connecting) = timed(pair.builder().network(network.clone()).connect()).await;
    let clerk = clerk.expect("answered");
    pair.a.on_calls([Reply::HangUp]);
    let (locked, elapsed) = timed(clerk.lock("x")).await;
    assert!(
        locked.is_ok() && connecting + elapsed < 2 * SOON,
        "{elapsed:?}"
    );
    pair.a.on_every_call(Reply::Never);
    clerk.lock("x").await.expect_err("nobody answers");
    let was_dialled = |addr: &str| network.dials().contains(&addr.to_owned());
    assert!(was_dialled("memory:z") && !was_dialled("unix:/local"));
}

#[tokio::test(start_paused = true)]
async fn an_advertised_address_that_leads_to_another_cluster_is_skipped() {
    let pair = members(&[A, B]).await;
    pair.b.advertise(2, 9, &[B]);
    let clerk = pair.clerk().await;
    pair.a.on_calls([Reply::No(Refusal::NotReady); 3]);
    assert_eq!(clerk.lock("x").await, Ok(true));
    assert!(pair.b.connections() > 0);
    assert_eq!(pair.b.asked(), []);
}

#[tokio::test(start_paused = true)]
async fn a_given_address_that_another_cluster_took_over_is_skipped_while_a_member_responds() {
    let pair = members(&[A, B]).await;
    let clerk = pair.clerk().await;
    sleep(SOON).await;
    pair.a.advertise(2, 9, &[A]);
    pair.a.on_calls([Reply::HangUp]);
    pair.b.on_calls([Reply::No(Refusal::NotReady); 3]);
    assert_eq!(clerk.lock("x").await, Ok(true));
    assert_eq!((pair.a.calls().len(), pair.b.calls().len()), (1, 4));
    pair.listening[1].abort();
    assert_eq!(clerk.lock("x").await, Ok(true), "the cluster was recreated");
}
