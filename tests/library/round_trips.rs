//! The manual's table of round trips, measured on a paused clock.
//!
//! Each run makes one kind of step slow, so that an operation's time counts the steps of that kind.

use std::convert::Infallible;
use std::time::Duration;

use futures::future::join_all;
use lockservice::Clerk;
use lockservice::clerk::TryAcquired;
use lockservice::testkit::{Cluster, ClusterOptions, Faults, Pair, PairOptions, Uplink};
use lockservice::transport::Servers;
use tokio::time::{Instant, sleep};

const PAGE: &str = include_str!("../../docs/internals/benchmarks.md");

/// The time of a slow step. A timer adds a millisecond to each, which the count rounds off.
const STEP: Duration = Duration::from_millis(30);

const CLIENT: usize = 0;
const SERVERS: usize = 1;
const SYNCS: usize = 2;

/// Returns each operation of the table, with its number in `column`.
fn documented(column: usize) -> Vec<(&'static str, u128)> {
    let (_, table) = PAGE.split_once("| operation |").expect("the table");
    let rows = table.lines().skip(2).map_while(|it| it.strip_prefix("| "));
    rows.map(|row| {
        let cells: Vec<_> = row.split('|').map(str::trim).collect();
        (cells[0], cells[1 + column].parse().expect("a number"))
    })
    .collect()
}

/// Returns the number of slow steps that `operation` waits for at idle servers, and its result.
async fn count<T>(operation: impl Future<Output = T>) -> (u128, T) {
    sleep(10 * STEP).await;
    let begun = Instant::now();
    let result = operation.await;
    (begun.elapsed().as_millis() / STEP.as_millis(), result)
}

async fn handover(holder: &Clerk, waiter: &Clerk) -> u128 {
    let guard = holder.acquire("handed").await.expect("free");
    let next = tokio::spawn(waiter.request("handed").acquire());
    guard.contended().await;
    let (steps, (released, next)) = count(async { tokio::join!(guard.release(), next) }).await;
    released.expect("held");
    let next = next.expect("no panic").expect("granted");
    next.release().await.expect("held");
    steps
}

async fn measure(clerk: &Clerk, other: &Clerk, key: &str) -> Vec<(&'static str, u128)> {
    let (lock, locked) = count(clerk.lock("unowned")).await;
    let (unlock, unlocked) = count(clerk.unlock("unowned")).await;
    assert_eq!((locked, unlocked), (Ok(true), Ok(true)));
    let (acquire, guard) = count(clerk.acquire("owned")).await;
    let (show, shown) = count(other.show("owned")).await;
    shown.expect("answered");
    let (release, released) = count(guard.expect("free").release()).await;
    released.expect("held");
    let handover = handover(clerk, other).await;
    let (all, guards) = count(clerk.acquire_all(["a", "b", "c"])).await;
    drop(guards.expect("free"));
    let job = || {
        let request = clerk.once("job", key).remember_forever();
        request.with_guard(async |_| Ok::<_, Infallible>(()))
    };
    let (run, ran) = count(job()).await;
    assert_eq!(ran.expect("granted"), Ok(Some(())));
    let (skip, ran) = count(job()).await;
    assert_eq!(ran.expect("answered"), Ok(None));
    vec![
        ("`lock`", lock),
        ("`unlock`", unlock),
        ("`acquire` of a free lock", acquire),
        ("`release`", release),
        ("a handover, from `release` to the waiter's grant", handover),
        ("`acquire_all` of three free locks", all),
        ("`once`, to run a job and record it", run),
        ("`once`, to skip a job that is done", skip),
        ("`show`", show),
    ]
}

/// Measures with clerks that talk to the leader, from a distance of `round_trip`.
async fn measure_at(kit: &impl Faults, round_trip: Duration) -> Vec<(&'static str, u128)> {
    let leader = kit.servers().address(kit.leader().await).clone();
    let uplink = Uplink::to(&Servers::of([leader]).expect("one address")).await;
    uplink.delay(round_trip);
    let clerk = uplink.builder().connect().await.expect("answered");
    let other = uplink.builder().connect().await.expect("answered");
    // A call that opens a session, or that meets a renewal, takes longer, so the fewest count.
    let mut fewest = Box::pin(measure(&clerk, &other, "first")).await;
    for key in ["second", "third"] {
        let again = Box::pin(measure(&clerk, &other, key)).await;
        fewest = fewest
            .into_iter()
            .zip(again)
            .map(|(a, b)| a.min(b))
            .collect();
    }
    fewest
}

async fn pair() -> Pair {
    Pair::start(PairOptions::memory().seed(0)).await
}

async fn cluster() -> Cluster {
    Cluster::start_with(ClusterOptions::memory(3).seed(0)).await
}

#[tokio::test(start_paused = true)]
async fn each_operation_takes_the_documented_round_trips_from_the_client() {
    assert_eq!(measure_at(&pair().await, STEP).await, documented(CLIENT));
    assert_eq!(measure_at(&cluster().await, STEP).await, documented(CLIENT));
}

#[tokio::test(start_paused = true)]
async fn each_operation_takes_the_documented_round_trips_between_the_servers_of_a_pair() {
    let pair = pair().await;
    for server in pair.servers().ids() {
        pair.link_to(server).set_round_trip(STEP);
    }
    assert_eq!(measure_at(&pair, Duration::ZERO).await, documented(SERVERS));
}

#[tokio::test(start_paused = true)]
async fn each_operation_takes_the_documented_round_trips_between_the_members_of_a_cluster() {
    let cluster = cluster().await;
    let leader = cluster.leader().await;
    for follower in cluster.servers().ids().filter(|it| *it != leader) {
        for path in cluster.between(leader, follower) {
            path.set_round_trip(STEP);
        }
    }
    let measured = measure_at(&cluster, Duration::ZERO).await;
    assert_eq!(measured, documented(SERVERS));
}

#[tokio::test(start_paused = true)]
async fn each_operation_waits_for_the_documented_syncs_of_a_cluster() {
    let cluster = cluster().await;
    cluster.set_sync_time(STEP);
    let measured = measure_at(&cluster, Duration::ZERO).await;
    assert_eq!(measured, documented(SYNCS));
}

async fn herd(kit: &impl Faults) {
    let leader = kit.servers().address(kit.leader().await).clone();
    let uplink = Uplink::to(&Servers::of([leader]).expect("one address")).await;
    uplink.delay(STEP);
    let slots: Vec<_> = (0..40).map(|slot| format!("slot/{slot:02}")).collect();
    let workers = join_all(slots.iter().map(async |slot| {
        let clerk = uplink.builder().connect().await.expect("answered");
        let own = clerk.acquire(format!("own/{slot}")).await.expect("free");
        (clerk, own)
    }));
    let workers = workers.await;
    let start = |count| {
        let workers = workers[..count].iter();
        join_all(workers.map(|(clerk, _)| clerk.request_any(&slots).try_acquire()))
    };
    let (steps, tried) = count(start(40)).await;
    assert!(steps <= 14, "{steps} round trips");
    for tried in tried {
        let TryAcquired::Acquired(guard) = tried.expect("answered") else {
            panic!("a slot is free");
        };
        guard.release().await.expect("held");
    }
    // Without a race, the order is that of the list.
    let mut guards = Vec::new();
    for (slot, (clerk, _)) in slots.iter().zip(&workers).take(8) {
        guards.push(clerk.acquire_any(&slots).await.expect("free"));
        assert_eq!(guards.last().map(|it| it.name().as_str()), Some(&**slot));
    }
}

#[tokio::test(start_paused = true)]
async fn forty_workers_that_start_together_share_forty_slots_in_a_few_round_trips() {
    herd(&pair().await).await;
    herd(&cluster().await).await;
}
