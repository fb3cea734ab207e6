//! A cluster is whole only while its members can dial each other, and its leadership settles even
//! if they cannot. The clock is paused.

use std::time::Duration;

use lockservice::ServerId;
use lockservice::clerk::is_whole;
use lockservice::testkit::{Cluster, ClusterOptions};
use tokio::time::{Instant, sleep};

/// Longer than a member takes to notice that a link is silent.
const NOTICED: Duration = Duration::from_secs(2);

/// Long enough for many probes.
const WATCHED: Duration = Duration::from_secs(15);

/// Returns a whole cluster, and its members with the leader first.
async fn start(count: usize) -> (Cluster, Vec<ServerId>) {
    let cluster = Cluster::start_with(ClusterOptions::memory(count)).await;
    let leader = cluster.leader().await;
    let mut members: Vec<_> = cluster.servers().ids().collect();
    members.sort_by_key(|it| *it != leader);
    (cluster, members)
}

#[tokio::test(start_paused = true)]
async fn a_cluster_is_not_whole_while_a_follower_cannot_connect_to_the_other() {
    let (cluster, members) = start(3).await;
    cluster.between(members[1], members[2])[0].blackhole();
    sleep(NOTICED).await;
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
        while begun.elapsed() < WATCHED {
            assert!(is_whole(&cluster.reports().await), "{:?}", begun.elapsed());
            sleep(Duration::from_millis(30)).await;
        }
    };
    tokio::select! {
        () = load => panic!("a call has failed"),
        () = watch => {}
    }
}

/// Drops the connections that any of `from` dials to any of `to`.
fn block(cluster: &Cluster, from: &[ServerId], to: &[ServerId]) {
    for one in from {
        for other in to.iter().filter(|it| *it != one) {
            cluster.between(*one, *other)[0].blackhole();
        }
    }
}

/// Waits for the first handovers, and then checks that no further term begins.
async fn assert_settles(cluster: &Cluster) {
    let term = async || {
        let reports = cluster.reports().await.into_iter();
        let terms = reports.filter_map(|it| Some(it.status.ok()?.member?.term));
        terms.max().expect("a member replies")
    };
    let first = term().await;
    sleep(2 * WATCHED).await;
    let settled = term().await;
    assert!(settled > first, "the leader has not tried to hand over");
    let clerk = cluster.clerk().await;
    for _ in 0..4 * WATCHED.as_secs() {
        let is_held = clerk.lock("x").await.expect("the cluster serves");
        assert_eq!((is_held, clerk.unlock("x").await), (true, Ok(true)));
        sleep(Duration::from_secs(1)).await;
    }
    assert_eq!(term().await, settled);
}

#[tokio::test(start_paused = true)]
async fn the_leadership_settles_if_two_members_are_behind_one_firewall() {
    let (cluster, members) = start(5).await;
    let (inside, outside) = members.split_at(2);
    block(&cluster, outside, inside);
    assert_settles(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn the_leadership_settles_if_no_follower_can_dial() {
    let (cluster, members) = start(3).await;
    block(&cluster, &members[1..], &members);
    assert_settles(&cluster).await;
}
