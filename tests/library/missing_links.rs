//! A cluster is whole only while its members can dial each other. The clock is paused.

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
async fn start() -> (Cluster, Vec<ServerId>) {
    let cluster = Cluster::start_with(ClusterOptions::memory(3)).await;
    let leader = cluster.leader().await;
    let mut members: Vec<_> = cluster.servers().ids().collect();
    members.sort_by_key(|it| *it != leader);
    (cluster, members)
}

#[tokio::test(start_paused = true)]
async fn a_cluster_is_not_whole_while_a_follower_cannot_connect_to_the_other() {
    let (cluster, members) = start().await;
    cluster.between(members[1], members[2])[0].blackhole();
    sleep(NOTICED).await;
    assert!(!is_whole(&cluster.reports().await));
    cluster.mend(members[1], members[2]);
    cluster.wait_whole().await;
}

#[tokio::test(start_paused = true)]
async fn a_distant_cluster_under_load_stays_whole() {
    let (cluster, members) = start().await;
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
