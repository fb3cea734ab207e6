//! `Clerk::ping`, on a paused clock.

use std::time::Duration;

use lockservice::clerk::{AttemptError, Refusal, Resource};
use lockservice::server::Limits;
use lockservice::testkit::{Cluster, ClusterOptions, Faults, Pair, PairOptions, Uplink};
use lockservice::{AcquireError, Clerk, Servers, Unavailable};
use tokio::time::{Instant, sleep, timeout};

const ROUND_TRIP: Duration = Duration::from_millis(20);

async fn engines(limits: Limits) -> (Pair, Cluster) {
    let pair = Pair::start(PairOptions::memory().limits(limits)).await;
    let cluster = Cluster::start_with(ClusterOptions::memory(3).limits(limits)).await;
    (pair, cluster)
}

async fn connect(servers: &Servers) -> (Clerk, Uplink) {
    let uplink = Uplink::to(servers).await;
    uplink.delay(ROUND_TRIP);
    let clerk = uplink.builder().connect_lazily().expect("valid options");
    (clerk, uplink)
}

/// The leader's op number, and its number of sessions.
async fn state(kit: &impl Faults) -> (u64, u64) {
    let (clerk, _uplink) = connect(kit.servers()).await;
    let report = clerk.status().await.remove(kit.leader().await.index());
    let status = report.status.expect("the leader answers");
    (status.op.0, status.clients)
}

async fn assert_takes_one_round_trip(clerk: &Clerk) {
    let begun = Instant::now();
    assert_eq!(clerk.ping().await, Ok(()));
    assert_eq!(begun.elapsed().as_millis() / ROUND_TRIP.as_millis(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_ping_opens_the_session_of_the_guards_and_then_writes_nothing() {
    async fn test(kit: &impl Faults) {
        let (clerk, _uplink) = connect(kit.servers()).await;
        clerk.ping().await.expect("it is served");
        let opened = state(kit).await;
        assert_eq!(opened.1, 1);
        for _ in 0..20 {
            assert_takes_one_round_trip(&clerk).await;
        }
        assert_eq!(state(kit).await, opened);
        let _guard = clerk.acquire("x").await.expect("it is free");
        assert_eq!(state(kit).await.1, 1);
        clerk.clone().close().await;
        assert_eq!(clerk.ping().await, Err(AcquireError::Closed));
    }
    let (pair, cluster) = engines(Limits::default()).await;
    test(&pair).await;
    test(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_hung_follower_delays_no_ping_with_all_addresses_or_one() {
    let (_, mut cluster) = engines(Limits::default()).await;
    let leader = cluster.leader().await;
    let only = Servers::of([cluster.servers().address(leader).clone()]).expect("an address");
    let clerks = [connect(cluster.servers()).await, connect(&only).await];
    for (clerk, _) in &clerks {
        clerk.ping().await.expect("it is served");
    }
    sleep(Duration::from_secs(1)).await;
    let follower = cluster.servers().ids().find(|it| *it != leader);
    cluster.stop(follower.expect("a follower"));
    for _ in 0..10 {
        for (clerk, _) in &clerks {
            assert_takes_one_round_trip(clerk).await;
        }
        sleep(Duration::from_secs(1)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn without_a_majority_a_ping_names_the_cause_and_succeeds_again_afterwards() {
    let (_, mut cluster) = engines(Limits::default()).await;
    let (clerk, _uplink) = connect(cluster.servers()).await;
    clerk.ping().await.expect("it is served");
    let leader = cluster.leader().await;
    let followers: Vec<_> = cluster.servers().ids().filter(|it| *it != leader).collect();
    for follower in &followers {
        cluster.kill(*follower);
    }
    // The first ping still has a session, and the second must open one.
    for _ in 0..2 {
        let error = clerk.ping().await.expect_err("no majority");
        let AcquireError::Unavailable(Unavailable::Unanswered { attempts, .. }) = &error else {
            panic!("{error}");
        };
        let refused = &attempts.servers()[leader.index()].refused;
        assert_eq!(
            *refused,
            Some(AttemptError::Refused(Refusal::NotReady)),
            "{error}"
        );
    }
    cluster.run(followers[0]);
    assert_eq!(clerk.ping().await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn at_the_limit_of_sessions_a_ping_fails_although_inspection_works() {
    async fn test(kit: &impl Faults) {
        let (first, _uplink) = connect(kit.servers()).await;
        let (second, _uplink) = connect(kit.servers()).await;
        first.ping().await.expect("there is room");
        second.show("x").await.expect("it needs no session");
        let error = second.ping().await.expect_err("there is no room");
        let AcquireError::Unavailable(Unavailable::Overloaded { resource, .. }) = error else {
            panic!("{error}");
        };
        assert_eq!(resource, Resource::Clients);
        first.close().await;
        assert_eq!(second.ping().await, Ok(()));
    }
    let mut limits = Limits::default();
    limits.clients = 1;
    let (pair, cluster) = engines(limits).await;
    test(&pair).await;
    test(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_ping_replaces_a_session_that_the_servers_have_lost() {
    let (mut pair, _) = engines(Limits::default()).await;
    let (clerk, _uplink) = connect(pair.servers()).await;
    clerk.ping().await.expect("it is served");
    let servers: Vec<_> = pair.servers().ids().collect();
    for server in &servers {
        pair.kill(*server);
    }
    for server in &servers {
        pair.run(*server);
    }
    assert_eq!(clerk.ping().await, Ok(()));
    assert_eq!(state(&pair).await.1, 1);
}

#[tokio::test(start_paused = true)]
async fn pings_that_are_cancelled_at_any_time_leave_one_session_and_its_guard() {
    async fn test(kit: &impl Faults) {
        let (clerk, _uplink) = connect(kit.servers()).await;
        let cancel_pings = async || {
            for millis in 0..100 {
                let _ = timeout(Duration::from_millis(millis), clerk.ping()).await;
            }
        };
        cancel_pings().await;
        let guard = clerk.acquire("x").await.expect("it is free");
        cancel_pings().await;
        assert_eq!(state(kit).await.1, 1);
        assert_eq!(guard.release().await, Ok(()));
    }
    let (pair, cluster) = engines(Limits::default()).await;
    test(&pair).await;
    test(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn closing_the_clerk_ends_a_ping_at_once() {
    let (pair, _) = engines(Limits::default()).await;
    let (clerk, uplink) = connect(pair.servers()).await;
    clerk.ping().await.expect("it is served");
    uplink.cut();
    let ping = timeout(2 * ROUND_TRIP, clerk.ping());
    let close = async {
        sleep(ROUND_TRIP).await;
        clerk.clone().close().await;
    };
    assert_eq!(tokio::join!(ping, close).0, Ok(Err(AcquireError::Closed)));
}
