//! The leases of a cluster whose leader has no majority, or only a slow one.

use std::time::Duration;

use lockservice::LockGuard;
use lockservice::testkit::{Cluster, ClusterOptions, Uplink};
use tokio::time::{Instant, sleep};

const LEASE: Duration = Duration::from_secs(20);

/// Returns a guard of `x` that is never renewed.
async fn dead_holder(cluster: &Cluster) -> LockGuard {
    let uplink = Uplink::to(cluster.servers()).await;
    let clerk = uplink
        .builder()
        .lease(LEASE)
        .connect()
        .await
        .expect("a leader");
    clerk.acquire("x").await.expect("it is free")
}

async fn time_until_free(cluster: &Cluster) -> Duration {
    let begun = Instant::now();
    let clerk = cluster.clerk().await;
    let next = clerk.request("x").timeout(2 * LEASE).acquire().await;
    drop(next.expect("the lease ends"));
    begun.elapsed()
}

#[tokio::test(start_paused = true)]
async fn a_lease_restarts_when_both_followers_are_back() {
    let mut cluster = Cluster::start_with(ClusterOptions::memory(3)).await;
    let leader = cluster.leader().await;
    let followers: Vec<_> = cluster.servers().ids().filter(|it| *it != leader).collect();
    let _guard = dead_holder(&cluster).await;
    for follower in &followers {
        cluster.kill(*follower);
    }
    sleep(LEASE * 4 / 5).await;
    for follower in followers {
        cluster.run(follower);
    }
    let waited = time_until_free(&cluster).await;
    assert!(waited >= LEASE, "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn a_dead_holders_lock_ends_on_slow_disks_under_load() {
    for sync_time in [300, 800].map(Duration::from_millis) {
        let cluster = Cluster::start_with(ClusterOptions::memory(3)).await;
        let writer = cluster.clerk().await;
        let _guard = dead_holder(&cluster).await;
        cluster.set_sync_time(sync_time);
        let load = async { while writer.lock("other").await.is_ok() {} };
        tokio::select! {
            waited = time_until_free(&cluster) => assert!(waited < LEASE * 5 / 4, "{waited:?}"),
            () = load => panic!("a call has failed"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_second_stall_of_the_followers_disks_only_extends_a_dead_holders_lease() {
    const STALL: Duration = Duration::from_secs(7);
    /// A follower confirms renewals until a write has taken three election timeouts.
    const TOLERATED: Duration = Duration::from_secs(3);
    let cluster = Cluster::start_with(ClusterOptions::memory(3)).await;
    let leader = cluster.leader().await;
    let set_sync_time = |time| {
        for follower in cluster.servers().ids().filter(|it| *it != leader) {
            cluster.set_sync_time_of(follower, time);
        }
    };
    let clerk = cluster.clerk().await;
    let _guard = dead_holder(&cluster).await;
    for _ in 0..2 {
        sleep(LEASE / 2).await;
        set_sync_time(STALL);
        let recover = async {
            sleep(STALL).await;
            set_sync_time(Duration::ZERO);
        };
        let (written, ()) = tokio::join!(clerk.lock("other"), recover);
        written.expect("the stall ends");
    }
    let rest = (LEASE / 2).saturating_sub(TOLERATED);
    let waited = time_until_free(&cluster).await;
    assert!((rest..LEASE / 2).contains(&waited), "{waited:?}");
}
