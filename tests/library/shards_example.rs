//! The replicas of `examples/shards.rs`, on a paused clock unless a thread blocks.

#[expect(dead_code, reason = "`main` needs processes and signals")]
#[path = "../../examples/shards.rs"]
mod example;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::sync::{Arc, Barrier, Mutex};
use std::time::Duration;

use lockservice::testkit::{Cluster, ClusterOptions, Faults, Pair, PairOptions, Uplink};
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use self::example::{SHARDS, run_replica, shards_of};

const LEASE: Duration = Duration::from_secs(10);
const ROUND_TRIP: Duration = Duration::from_millis(2);

/// How long the work of a shard takes to stop.
const WIND_DOWN: Duration = Duration::from_millis(500);

/// The longest time without an owner, when a shard is handed over.
const HANDOVER: Duration = Duration::from_millis(60);

/// Who works on which shard. A second owner panics.
#[derive(Debug, Default)]
struct Ledger {
    owners: BTreeMap<u32, &'static str>,
    idle_since: BTreeMap<u32, Instant>,
    longest_idle: Duration,
    starts: u32,
    /// The work that was dropped before it had stopped by itself.
    interrupted: u32,
}

struct Ownership {
    ledger: Arc<Mutex<Ledger>>,
    shard: u32,
    has_stopped: bool,
}

impl Ownership {
    fn begin(ledger: &Arc<Mutex<Ledger>>, shard: u32, id: &'static str) -> Self {
        let mut state = ledger.lock().expect("no shard had two owners");
        assert_eq!(state.owners.insert(shard, id), None, "{id} takes {shard}");
        let idle = state.idle_since.remove(&shard).map(|it| it.elapsed());
        state.longest_idle = state.longest_idle.max(idle.unwrap_or_default());
        state.starts += 1;
        Self {
            ledger: ledger.clone(),
            shard,
            has_stopped: false,
        }
    }

    fn stop(mut self) {
        self.has_stopped = true;
    }
}

impl Drop for Ownership {
    fn drop(&mut self) {
        if let Ok(mut ledger) = self.ledger.lock() {
            ledger.owners.remove(&self.shard);
            ledger.idle_since.insert(self.shard, Instant::now());
            ledger.interrupted += u32::from(!self.has_stopped);
        }
    }
}

struct Replica {
    uplink: Uplink,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

/// What has happened to the shards since the last look.
#[derive(Debug)]
struct Change {
    longest_idle: Duration,
    starts: u32,
    interrupted: u32,
}

struct Service<K> {
    kit: K,
    ledger: Arc<Mutex<Ledger>>,
    replicas: BTreeMap<&'static str, Replica>,
}

impl<K: Faults> Service<K> {
    async fn start(kit: K) -> Self {
        let mut service = Self {
            kit,
            ledger: Arc::default(),
            replicas: BTreeMap::new(),
        };
        for id in ["a", "b", "c"] {
            service.join(id).await;
        }
        service.settle().await;
        service
    }

    async fn join(&mut self, id: &'static str) {
        let uplink = Uplink::to(self.kit.servers()).await;
        uplink.delay(ROUND_TRIP);
        let clerk = uplink.builder().lease(LEASE).connect_lazily();
        let clerk = clerk.expect("valid options");
        let ledger = self.ledger.clone();
        let work = move |shard, _, leave: CancellationToken| {
            let ownership = Ownership::begin(&ledger, shard, id);
            async move {
                leave.cancelled().await;
                sleep(WIND_DOWN).await;
                ownership.stop();
            }
        };
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let task = tokio::spawn(async move {
            run_replica(&clerk, id, &stopped, work)
                .await
                .expect("no error");
            clerk.close().await;
        });
        self.replicas.insert(id, Replica { uplink, stop, task });
    }

    fn remove(&mut self, id: &str) -> Replica {
        self.replicas.remove(id).expect("a replica")
    }

    /// Waits for two leases, and checks that the replicas then have even shares of all shards.
    async fn settle(&self) -> Change {
        sleep(2 * LEASE).await;
        let mut ledger = self.ledger.lock().expect("no shard had two owners");
        let share = |id| ledger.owners.values().filter(|it| *it == id).count();
        let shares: Vec<_> = self.replicas.keys().map(share).collect();
        assert_eq!(shares.iter().sum::<usize>(), SHARDS as usize, "{ledger:?}");
        let least = SHARDS as usize / shares.len();
        let is_even = shares.iter().all(|it| (least..=least + 1).contains(it));
        assert!(is_even, "{shares:?}");
        Change {
            longest_idle: std::mem::take(&mut ledger.longest_idle),
            starts: std::mem::take(&mut ledger.starts),
            interrupted: std::mem::take(&mut ledger.interrupted),
        }
    }
}

macro_rules! on_both_engines {
    ($test:ident) => {
        $test(Service::start(Pair::start(PairOptions::memory()).await).await).await;
        $test(Service::start(Cluster::start_with(ClusterOptions::memory(3)).await).await).await;
    };
}

#[tokio::test(start_paused = true)]
async fn a_join_and_a_stop_hand_shards_over_after_their_work_has_ended() {
    async fn test(mut service: Service<impl Faults>) {
        service.join("d").await;
        let joined = service.settle().await;
        let replica = service.remove("a");
        let asked = Instant::now();
        replica.stop.cancel();
        replica.task.await.expect("no panic");
        assert!(asked.elapsed() < WIND_DOWN + HANDOVER);
        for change in [joined, service.settle().await] {
            assert!(
                (SHARDS / 4..SHARDS / 2).contains(&change.starts),
                "{change:?}"
            );
            assert!(change.longest_idle <= HANDOVER, "{change:?}");
            assert_eq!(change.interrupted, 0);
        }
    }
    on_both_engines!(test);
}

#[tokio::test(start_paused = true)]
async fn the_shards_of_a_killed_replica_are_idle_for_at_most_a_lease() {
    async fn test(mut service: Service<impl Faults>) {
        let replica = service.remove("b");
        replica.uplink.cut();
        replica.task.abort();
        let change = service.settle().await;
        let idle = change.longest_idle;
        assert!(LEASE / 2 < idle && idle <= LEASE + HANDOVER, "{change:?}");
    }
    on_both_engines!(test);
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_is_cut_off_stops_before_others_begin_and_joins_again() {
    async fn test(mut service: Service<impl Faults>) {
        let replica = service.remove("c");
        replica.uplink.cut();
        assert!(service.settle().await.interrupted >= SHARDS / 3);
        replica.uplink.mend();
        service.replicas.insert("c", replica);
        assert_eq!(service.settle().await.interrupted, 0);
    }
    on_both_engines!(test);
}

#[tokio::test(start_paused = true)]
async fn the_death_of_the_servers_leader_moves_no_shard() {
    async fn test(mut service: Service<impl Faults>) {
        let leader = service.kit.leader().await;
        service.kit.kill(leader);
        assert_eq!(service.settle().await.starts, 0);
    }
    on_both_engines!(test);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[expect(clippy::disallowed_methods, reason = "no server runs on this runtime")]
async fn a_shard_that_blocks_its_thread_does_not_stall_the_others() {
    /// Longer than 63 shards take to begin, even on a busy machine.
    const PATIENCE: Duration = Duration::from_secs(30);

    let pair = Pair::start(PairOptions::threads()).await;
    let clerk = pair.clerk().await;
    let begun = Arc::new(Semaphore::new(0));
    let unblock = Arc::new(Barrier::new(2));
    let work = {
        let (begun, unblock) = (begun.clone(), unblock.clone());
        let starts = Arc::new(AtomicU32::new(0));
        move |_, _, leave: CancellationToken| {
            begun.add_permits(1);
            if starts.fetch_add(1, SeqCst) == 0 {
                tokio::task::block_in_place(|| unblock.wait());
            }
            leave.cancelled_owned()
        }
    };
    let stop = CancellationToken::new();
    let stopped = stop.clone();
    let replica = tokio::spawn(async move { run_replica(&clerk, "a", &stopped, work).await });
    let all_begun = timeout(PATIENCE, begun.acquire_many(SHARDS)).await;
    stop.cancel();
    unblock.wait();
    assert!(all_begun.is_ok(), "the first shard has stalled the others");
    assert_eq!(replica.await.expect("no panic"), Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_panic_of_one_shard_ends_the_replica_after_the_work_of_the_others() {
    let pair = Pair::start(PairOptions::memory()).await;
    let clerk = pair.clerk().await;
    let finished = Arc::new(AtomicU32::new(0));
    let counter = finished.clone();
    let work = move |shard, _, leave: CancellationToken| {
        let counter = counter.clone();
        async move {
            sleep(LEASE).await;
            assert_ne!(shard, 0, "the test has ordered this panic");
            leave.cancelled().await;
            sleep(WIND_DOWN).await;
            counter.fetch_add(1, SeqCst);
        }
    };
    let stop = CancellationToken::new();
    let replica = tokio::spawn(async move { run_replica(&clerk, "a", &stop, work).await });
    assert!(replica.await.is_err_and(|it| it.is_panic()));
    assert_eq!(finished.load(SeqCst), SHARDS - 1);
}

#[test]
fn any_number_of_replicas_share_all_shards_evenly() {
    let ids: Vec<_> = (0..70).map(|it| format!("web-{it}")).collect();
    for count in [1, 2, 3, 5, 10, 33, 63, 64, 70] {
        let replicas: BTreeSet<_> = ids[..count].iter().map(String::as_str).collect();
        let shares: Vec<_> = replicas.iter().map(|id| shards_of(id, &replicas)).collect();
        let mut all: Vec<_> = shares.iter().flatten().copied().collect();
        all.sort_unstable();
        assert!(all.into_iter().eq(0..SHARDS), "{count}");
        let least = SHARDS as usize / count;
        assert!(
            shares
                .iter()
                .all(|it| (least..=least + 1).contains(&it.len()))
        );
    }
    assert_eq!(shards_of("web-0", &BTreeSet::new()), BTreeSet::new());
}
