//! A cluster in which some members cannot dial others, as behind a firewall. The clock is paused.

use std::time::Duration;

use lockservice::clerk::is_whole;
use lockservice::testkit::{Cluster, ClusterOptions};
use lockservice::{GuardState, ServerId};
use tokio::time::{Instant, sleep};

/// After this long, a leader knows who cannot connect to it, and a handover has ended.
const SETTLED: Duration = Duration::from_secs(6);

/// Long enough for several handovers that fail.
const WATCHED: Duration = Duration::from_mins(1);

/// Returns a whole cluster, and its members with the leader first.
async fn start(count: usize) -> (Cluster, Vec<ServerId>) {
    let cluster = Cluster::start_with(ClusterOptions::memory(count)).await;
    let leader = cluster.leader().await;
    let mut members: Vec<_> = cluster.servers().ids().collect();
    members.sort_by_key(|it| *it != leader);
    (cluster, members)
}

/// Drops the connections that any of `from` dials to any other of `to`.
fn block(cluster: &Cluster, from: &[ServerId], to: &[ServerId]) {
    for &from in from {
        for &to in to.iter().filter(|to| **to != from) {
            cluster.between(from, to)[0].blackhole();
        }
    }
}

async fn term(cluster: &Cluster) -> u64 {
    let reports = cluster.reports().await.into_iter();
    let terms = reports.filter_map(|it| Some(it.status.ok()?.member?.term.0));
    terms.max().expect("a member")
}

#[tokio::test(start_paused = true)]
async fn a_cluster_is_not_whole_while_a_follower_cannot_connect_to_the_other() {
    let (cluster, members) = start(3).await;
    block(&cluster, &members[1..2], &members[2..]);
    sleep(SETTLED).await;
    assert!(!is_whole(&cluster.reports().await));
    cluster.mend(members[1], members[2]);
    cluster.wait_whole().await;
}

#[tokio::test(start_paused = true)]
async fn a_distant_cluster_under_load_stays_whole() {
    let (cluster, members) = start(3).await;
    for (one, other) in [(0, 1), (0, 2), (1, 2)] {
        for proxy in cluster.between(members[one], members[other]) {
            proxy.set_round_trip(Duration::from_millis(300));
        }
    }
    let clerk = cluster.clerk().await;
    let load = async { while clerk.lock("x").await.is_ok() {} };
    let watch = async {
        let begun = Instant::now();
        while begun.elapsed() < WATCHED / 4 {
            assert!(is_whole(&cluster.reports().await), "{:?}", begun.elapsed());
            sleep(Duration::from_millis(30)).await;
        }
    };
    tokio::select! {
        () = load => panic!("a call has failed"),
        () = watch => {}
    }
}

#[tokio::test(start_paused = true)]
async fn the_leadership_leaves_a_zone_that_the_majority_cannot_dial() {
    let (cluster, members) = start(5).await;
    let (zone, majority) = members.split_at(2);
    let before = term(&cluster).await;
    block(&cluster, majority, zone);
    sleep(WATCHED).await;
    assert!(majority.contains(&cluster.leader().await));
    assert_eq!(term(&cluster).await, before + 1);
}

#[tokio::test(start_paused = true)]
async fn a_leader_stays_if_no_follower_can_dial() {
    let (cluster, members) = start(3).await;
    let guard = cluster.clerk().await.acquire("x").await.expect("granted");
    let before = term(&cluster).await;
    block(&cluster, &members[1..], &members);
    sleep(WATCHED).await;
    assert_eq!(term(&cluster).await, before);
    assert_eq!(guard.state(), GuardState::Held);
}

/// A handover to one of those members would fail, and leave no leader for an election timeout.
#[tokio::test(start_paused = true)]
async fn a_majority_that_cannot_dial_at_all_gets_no_leadership() {
    let (cluster, members) = start(5).await;
    block(&cluster, &members[2..], &members);
    let begun = Instant::now();
    let mut led_at = begun;
    while begun.elapsed() < 3 * SETTLED {
        let mut reports = cluster.reports().await.into_iter();
        if reports.any(|it| it.status.is_ok_and(|it| it.role.leads())) {
            led_at = Instant::now();
        }
        assert!(led_at.elapsed() < Duration::from_millis(500));
        sleep(Duration::from_millis(100)).await;
    }
}
