//! Distant servers with a large state, on a paused clock.

use std::time::Duration;

use futures::future::{join_all, pending};
use futures::{StreamExt as _, stream};
use lockservice::clerk::ServerReport;
use lockservice::testkit::{Cluster, ClusterOptions, Faults, Pair, PairOptions};
use lockservice::{Clerk, GuardState, ServerId, Timing};
use tokio::time::{Instant, sleep, sleep_until, timeout};

const SECOND: Duration = Duration::from_secs(1);
const ROUND_TRIP: Duration = Duration::from_millis(125);

/// A frame for each round trip would carry their checkpoints in about a lease.
const RECORDS: usize = 12_000;
const LEASE: Duration = Duration::from_secs(3);

/// After a takeover, the checkpoints of all records are due every quarter of this.
const LIFETIME: Duration = Duration::from_mins(1);

/// Servers whose distance can be set.
trait Distant: Faults {
    fn set_round_trip(&self, round_trip: Duration);
    async fn reports(&self) -> Vec<ServerReport>;
}

impl Distant for Pair {
    fn set_round_trip(&self, round_trip: Duration) {
        for server in self.servers().ids() {
            self.link_to(server).set_round_trip(round_trip);
        }
    }

    async fn reports(&self) -> Vec<ServerReport> {
        self.reports().await
    }
}

impl Distant for Cluster {
    fn set_round_trip(&self, round_trip: Duration) {
        for one in self.servers().ids() {
            for other in self.servers().ids().filter(|other| one < *other) {
                for path in self.between(one, other) {
                    path.set_round_trip(round_trip);
                }
            }
        }
    }

    async fn reports(&self) -> Vec<ServerReport> {
        self.reports().await
    }
}

/// Runs `work` for each number below `count`, hundreds at a time.
async fn for_each(count: usize, work: impl AsyncFn(usize)) {
    let calls = stream::iter(0..count).map(|number| work(number));
    calls.buffer_unordered(400).count().await;
}

async fn add_record(clerk: &Clerk, number: usize) {
    let record = clerk.request(format!("job/.once/{number}")).shared();
    let guard = record.acquire().await.expect("granted");
    guard.retain(LIFETIME).await.expect("held");
    guard.release().await.expect("held");
}

async fn leader_op(kit: &impl Distant) -> u64 {
    let leader = kit.leader().await;
    let reports = kit.reports().await;
    reports[leader.index()]
        .status
        .as_ref()
        .expect("it leads")
        .op
        .0
}

async fn keeps_holders_beside_many_records(mut kit: impl Distant) {
    let jobs = kit.clerk().await;
    for_each(RECORDS, async |number| add_record(&jobs, number).await).await;
    let old = kit.leader().await;
    kit.restart(old);
    let took_over = Instant::now();
    kit.wait_whole().await;
    kit.set_round_trip(ROUND_TRIP);

    let mut holders = Vec::new();
    for number in 0..4 {
        let clerk = kit
            .builder()
            .lease(LEASE)
            .connect()
            .await
            .expect("answered");
        let guard = clerk.acquire(number.to_string()).await.expect("granted");
        holders.push((clerk, guard));
    }
    let before = leader_op(&kit).await;
    let reader = kit.clerk().await;
    let mut slowest = Duration::ZERO;
    while took_over.elapsed() < LIFETIME * 5 / 8 {
        let asked = Instant::now();
        reader.show("0").await.expect("answered");
        slowest = slowest.max(asked.elapsed());
        sleep_until(asked + SECOND / 2).await;
    }
    for (_, guard) in &holders {
        assert_eq!(guard.state(), GuardState::Held);
    }
    let commands = leader_op(&kit).await - before;
    assert_eq!(commands / RECORDS as u64, 2, "two rounds of checkpoints");
    // A read waits as a renewal does: for the frame in flight, for its own, and for a relay.
    assert!(slowest < ROUND_TRIP * 7 / 2, "{slowest:?}");
}

#[tokio::test(start_paused = true)]
async fn a_distant_pair_keeps_its_holders_beside_many_records() {
    keeps_holders_beside_many_records(Pair::start(PairOptions::memory().seed(0)).await).await;
}

#[tokio::test(start_paused = true)]
async fn a_distant_cluster_keeps_its_holders_beside_many_records() {
    let cluster = Cluster::start_with(ClusterOptions::memory(3).seed(0)).await;
    keeps_holders_beside_many_records(cluster).await;
}

#[tokio::test(start_paused = true)]
async fn the_checkpoints_of_an_idle_cluster_share_one_entry_a_second() {
    let cluster = Cluster::start_with(ClusterOptions::memory(3).seed(0)).await;
    let clerk = cluster.clerk().await;
    let begun = Instant::now();
    for number in 0..150 {
        add_record(&clerk, number).await;
        sleep(SECOND / 10).await;
    }
    let leader = cluster.leader().await.index();
    let last_entry = async |time| {
        sleep_until(begun + time).await;
        let status = cluster.reports().await.swap_remove(leader).status;
        let member = status.expect("it leads").member.expect("a member");
        member.last.expect("an entry")
    };
    let first = last_entry(20 * SECOND).await;
    assert_eq!(last_entry(50 * SECOND).await - first, 30);
}

/// A distant pair whose backup has just restarted. The state takes about that many `chunks`.
async fn resyncing(options: PairOptions, chunks: usize) -> (Pair, u64) {
    let mut pair = Pair::start(options.seed(0)).await;
    let clerk = pair.clerk().await;
    let locks = chunks * 48;
    for_each(locks, async |number| {
        assert_eq!(clerk.lock(format!("{number:01000}")).await, Ok(true));
    })
    .await;
    clerk.close().await;
    pair.set_round_trip(ROUND_TRIP);
    pair.restart(ServerId::B);
    (pair, locks as u64)
}

#[tokio::test(start_paused = true)]
async fn a_distant_pair_becomes_whole_beside_clients_that_would_overflow_its_queue() {
    let mut limits = lockservice::Limits::default();
    limits.memory = Some(24 << 20);
    let (pair, _) = resyncing(PairOptions::memory().limits(limits), 64).await;
    let begun = Instant::now();
    let clerk = pair.clerk().await;
    // Their commands fill the queue within a round trip, and the sync takes several.
    let callers = join_all((0..20).map(async |number| {
        let name = format!("busy/{number:0900}");
        loop {
            assert_eq!(clerk.unlock(&name).await, Ok(false));
            sleep(SECOND / 1_000).await;
        }
    }));
    tokio::select! {
        _ = callers => pending().await,
        () = pair.wait_whole() => {}
    }
    assert!(begun.elapsed() < 4 * SECOND, "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_primary_that_is_asked_to_stop_completes_its_sync_within_the_drain_timeout() {
    let mut timing = Timing::default();
    timing.stop_timeout = SECOND;
    timing.drain_timeout = 25 * SECOND;
    let (mut pair, locks) = resyncing(PairOptions::memory().timing(timing), 160).await;
    let is_syncing = async || {
        pair.status(ServerId::A)
            .await
            .is_some_and(|it| it.sync.is_some())
    };
    while !is_syncing().await {
        sleep(SECOND / 100).await;
    }
    let begun = Instant::now();
    pair.terminate(ServerId::A).await;
    assert!((SECOND..4 * SECOND).contains(&begun.elapsed()));
    assert_eq!(pair.leader().await, ServerId::B);
    assert_eq!(
        pair.status(ServerId::B).await.map(|it| it.locks),
        Some(locks)
    );
}

#[tokio::test(start_paused = true)]
async fn a_sync_that_a_stall_causes_during_a_stop_gets_the_drain_timeout_too() {
    let mut timing = Timing::default();
    timing.drain_timeout = 25 * SECOND;
    let (mut pair, locks) = resyncing(PairOptions::memory().timing(timing), 160).await;
    // Its checkpoint waits for the backup, so the primary continues alone.
    add_record(&pair.clerk().await, 0).await;
    pair.wait_whole().await;
    pair.stop(ServerId::B);
    let begun = Instant::now();
    let stalled = timeout(SECOND * 7 / 2, pair.terminate(ServerId::A)).await;
    assert!(stalled.is_err(), "it waits for its peer");
    pair.wake(ServerId::B);
    pair.terminate(ServerId::A).await;
    assert!(begun.elapsed() > timing.stop_timeout);
    let status = pair.status(ServerId::B).await;
    assert_eq!(status.map(|it| it.locks), Some(locks + 1));
}
