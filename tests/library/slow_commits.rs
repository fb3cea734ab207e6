//! Waiters with a time limit on a cluster whose disks are slow, or stall. The clock is paused.

use std::time::Duration;

use futures::future::join_all;
use lockservice::Clerk;
use lockservice::testkit::{Cluster, ClusterOptions, Faults, Pair, PairOptions, Uplink};
use tokio::time::{Instant, sleep, sleep_until, timeout};

const MILLISECOND: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const LIMIT: Duration = Duration::from_secs(2);

async fn cluster(sync_millis: u32) -> Cluster {
    let cluster = Cluster::start_with(ClusterOptions::memory(3).seed(0)).await;
    cluster.set_sync_time(sync_millis * MILLISECOND);
    cluster
}

/// How often 100 tasks take one lock in 60 syncs, once the queue has filled.
async fn completions(sync_millis: u32, clerks: usize, work: Duration, limit: Duration) -> u32 {
    let cluster = cluster(sync_millis).await;
    let clerks = join_all((0..clerks).map(|_| cluster.clerk())).await;
    let warm_up = 2 * LIMIT;
    let counts_from = Instant::now() + warm_up;
    let caller = async |(number, clerk): (u32, &Clerk)| {
        let mut done = 0;
        let calls = async {
            sleep(LIMIT * number / 100).await;
            loop {
                let request = clerk.request("x").timeout(limit);
                let worked = request
                    .with_guard(async |_| {
                        if !work.is_zero() {
                            sleep(work).await;
                        }
                    })
                    .await;
                done += u32::from(worked.is_ok() && Instant::now() >= counts_from);
            }
        };
        let _ = timeout(warm_up + 60 * sync_millis * MILLISECOND, Box::pin(calls)).await;
        done
    };
    let done = join_all((0..100).zip(clerks.iter().cycle()).map(caller)).await;
    done.into_iter().sum()
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn callers_with_a_time_limit_keep_up_with_patient_ones_on_slow_disks() {
    for sync in [100, 200, 300] {
        for (clerks, work) in [(1, 0), (8, 0), (1, 30), (8, 30)] {
            let work = work * MILLISECOND;
            let patient = completions(sync, clerks, work, 100 * LIMIT).await;
            let limited = completions(sync, clerks, work, LIMIT).await;
            let keeps_up = patient > 0 && 10 * limited >= 7 * patient;
            assert!(
                keeps_up,
                "{sync} ms, {clerks} clerks, {work:?}: {limited} of {patient}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_clerk_waits_for_many_locks_although_its_first_syncs_were_slow() {
    // With the second, 100 commits take nearly all of the limit.
    for sync in [60, 140] {
        let cluster = cluster(0).await;
        let other = cluster.clerk().await;
        let held = other.acquire("0").await.expect("free");
        let clerk = cluster.clerk().await;
        cluster.set_sync_time(sync * MILLISECOND);
        let all = clerk.request_all((0..100).map(|it| it.to_string()));
        let all = tokio::spawn(all.timeout(15 * SECOND).acquire());
        held.contended().await;
        let _successor = tokio::spawn(other.request("0").acquire());
        sleep(SECOND).await;
        cluster.set_sync_time(Duration::ZERO);
        sleep(9 * SECOND).await;
        drop(held);
        assert!(all.await.expect("no panic").is_ok(), "{sync} ms");
    }
}

/// Queues one waiter at each of these sync times in turn, while syncs usually take 10 ms. Returns
/// how many milliseconds before its limit the waiter with this `index` is out of the queue.
async fn lead(syncs: &[u32], index: usize) -> u128 {
    let cluster = cluster(10).await;
    let (other, clerk) = (cluster.clerk().await, cluster.clerk().await);
    let _held = other.acquire("x").await.expect("free");
    let _session = clerk.acquire("other").await.expect("free");
    // The first renewal measures the round trip without a sync.
    sleep(3 * SECOND).await;
    let deadline = Instant::now() + 5 * LIMIT;
    for (number, sync) in syncs.iter().enumerate() {
        cluster.set_sync_time(*sync * MILLISECOND);
        let limit = deadline - Instant::now() + LIMIT * u32::from(number != index);
        tokio::spawn(clerk.request("x").timeout(limit).acquire());
        sleep(SECOND).await;
    }
    cluster.set_sync_time(Duration::ZERO);
    let _successor = tokio::spawn(other.request("x").acquire());
    sleep_until(deadline - SECOND).await;
    let waiters = async || other.show("x").await.expect("answered").waiters;
    let all = waiters().await;
    while waiters().await == all {
        sleep(MILLISECOND).await;
    }
    (deadline - Instant::now()).as_millis()
}

#[tokio::test(start_paused = true)]
async fn only_lasting_slowness_makes_a_waiter_leave_early() {
    for (syncs, index, expected) in [
        (&[10][..], 0, 15),
        (&[500], 0, 30),
        (&[500, 500], 1, 750),
        (&[500, 500, 10], 1, 45),
        (&[500, 500, 10], 2, 45),
    ] {
        // The leader may hold a waiter's request for 1 ms, which the estimate multiplies.
        let lead = lead(syncs, index).await;
        assert!(
            (expected..=expected + 4).contains(&lead),
            "{syncs:?}, {index}: {lead}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn two_stalls_with_a_fast_grant_between_them_make_no_waiter_miss_its_lock() {
    let cluster = cluster(10).await;
    let other = cluster.clerk().await;
    let clerk = cluster.clerk().await;
    for _ in 0..2 {
        let held = other.acquire("x").await.expect("granted");
        let _fast = clerk.acquire("other").await.expect("free");
        cluster.set_sync_time(600 * MILLISECOND);
        let waiter = tokio::spawn(clerk.request("x").timeout(6 * SECOND).acquire());
        sleep(SECOND).await;
        cluster.set_sync_time(10 * MILLISECOND);
        let _successor = tokio::spawn(other.request("x").acquire());
        sleep(4_500 * MILLISECOND).await;
        drop(held);
        assert!(waiter.await.expect("no panic").is_ok());
    }
}

/// Returns whether a waiter at a distance of 200 ms gets a lock that comes free 270 ms before its
/// limit, after some of its earlier requests were delayed.
async fn is_granted_after_stalls(kit: impl Faults, stalls: usize) -> bool {
    const ROUND_TRIP: Duration = Duration::from_millis(200);
    let near = Uplink::to(kit.servers()).await;
    let far = Uplink::to(kit.servers()).await;
    far.delay(ROUND_TRIP);
    let other = near.builder().connect().await.expect("answered");
    let clerk = far.builder().connect().await.expect("answered");
    let _session = clerk.acquire("other").await.expect("free");
    let held = other.acquire("x").await.expect("free");
    sleep(4 * SECOND).await;
    for _ in 0..stalls {
        far.delay(3 * ROUND_TRIP);
        let stalled = clerk.request("x").timeout(SECOND).acquire().await;
        assert!(stalled.is_err());
        far.delay(ROUND_TRIP);
        sleep(SECOND).await;
    }
    let waiter = tokio::spawn(clerk.request("x").timeout(3 * SECOND).acquire());
    sleep(SECOND).await;
    let _successor = tokio::spawn(other.request("x").acquire());
    sleep((2_000 - 270) * MILLISECOND).await;
    drop(held);
    waiter.await.expect("no panic").is_ok()
}

#[tokio::test(start_paused = true)]
async fn at_a_distance_one_usual_reply_ends_the_effect_of_stalls() {
    for stalls in 0..=2 {
        let pair = Pair::start(PairOptions::memory().seed(0)).await;
        assert!(is_granted_after_stalls(pair, stalls).await, "{stalls}");
        let cluster = cluster(0).await;
        assert!(is_granted_after_stalls(cluster, stalls).await, "{stalls}");
    }
}
