//! The host of one server loses its network and gets it back, while clients work at the others.
//!
//! By its isolation address, a server of a pair finds out that it is the one that is cut off.
//! Without one, both servers go on alone. The unplugged one misses all work, and in a long outage
//! it expires every session. Its state must not win, but it does answer whoever asks it first.

use std::time::Duration;

use futures::future::join_all;
use lockservice::clerk::RoleName;
use lockservice::testkit::{
    Cluster, ClusterOptions, Faults, Pair, PairOptions, Uplink, wait_within,
};
use lockservice::{Clerk, GuardState, ServerId, Servers};
use tokio::time::sleep;

const LEASE: Duration = Duration::from_secs(10);

/// An outage that outlasts the servers' timeouts, but no lease.
const SHORT: Duration = Duration::from_secs(3);

/// An outage that outlasts every lease.
const LONG: Duration = Duration::from_secs(15);

/// The round trip between the servers of a pair. Clients are closer, so they reach a server that
/// returns before its peer does.
const ROUND_TRIP: Duration = Duration::from_millis(20);

const HOLDERS: usize = 10;

/// Whole servers, and the one that loses its network.
struct Scene<K> {
    kit: K,
    unplugged: ServerId,
    uplink: Uplink,
}

async fn pair(primary: ServerId, unplugged: ServerId) -> Scene<Pair> {
    pair_with(PairOptions::memory(), primary, unplugged).await
}

async fn pair_without_address(primary: ServerId, unplugged: ServerId) -> Scene<Pair> {
    let options = PairOptions::memory().without_isolation_address();
    pair_with(options, primary, unplugged).await
}

async fn pair_with(options: PairOptions, primary: ServerId, unplugged: ServerId) -> Scene<Pair> {
    let mut pair = Pair::start(options).await;
    if primary == ServerId::B {
        pair.restart(ServerId::A);
        pair.wait_whole().await;
    }
    assert_eq!(pair.leader().await, primary);
    for server in ServerId::BOTH {
        pair.link_to(server).set_round_trip(ROUND_TRIP);
    }
    Scene::new(pair, unplugged).await
}

async fn cluster(unplugs_leader: bool) -> Scene<Cluster> {
    let cluster = Cluster::start_with(ClusterOptions::memory(3)).await;
    let leader = cluster.leader().await;
    let unplugged = cluster
        .servers()
        .ids()
        .find(|it| (*it == leader) == unplugs_leader);
    Scene::new(cluster, unplugged.expect("there are three")).await
}

impl<K: Faults> Scene<K> {
    async fn new(kit: K, unplugged: ServerId) -> Self {
        let uplink = Uplink::to(kit.servers()).await;
        Self {
            kit,
            unplugged,
            uplink,
        }
    }

    /// Connects a client that asks the server of the outage first.
    async fn clerk(&self) -> Clerk {
        let mut addresses = self.kit.servers().addresses().to_vec();
        addresses.rotate_left(self.unplugged.index());
        let builder = Clerk::builder(Servers::of(addresses).expect("the same list"));
        let builder = builder.network(self.uplink.network()).lease(LEASE);
        builder.connect().await.expect("a server answers")
    }

    /// Unplugs the server until `length` has passed and `work` is done.
    async fn outage(&self, length: Duration, work: impl Future<Output = ()>) {
        self.kit.unplug(self.unplugged);
        tokio::join!(sleep(length), work);
        self.kit.plug(self.unplugged);
    }

    async fn acknowledged_work_stays(self, length: Duration) {
        let clerk = self.clerk().await;
        assert_eq!(clerk.lock("freed").await, Ok(true));
        let work = Box::pin(async {
            assert_eq!(clerk.lock("held").await, Ok(true));
            assert_eq!(clerk.unlock("freed").await, Ok(true));
            assert!(runs_the_job(&clerk).await);
        });
        self.outage(length, work).await;
        self.kit.wait_whole().await;

        let other = self.clerk().await;
        assert_eq!(other.lock("held").await, Ok(false), "a lock was lost");
        assert_eq!(other.lock("freed").await, Ok(true), "an unlock was lost");
        assert!(!runs_the_job(&other).await, "the job ran twice");
    }

    async fn holders_keep_their_locks(self, length: Duration) {
        let hold = async |number: usize| {
            let clerk = self.clerk().await;
            clerk.acquire(number.to_string()).await.expect("free")
        };
        let guards = join_all((0..HOLDERS).map(hold)).await;
        self.outage(length, async {}).await;
        self.kit.wait_whole().await;

        // Within a lease, each holder learns whether the servers still know its session.
        sleep(LEASE).await;
        let kept = guards.iter().filter(|it| it.state() == GuardState::Held);
        assert_eq!(kept.count(), HOLDERS, "holders lost their locks");
        for guard in guards {
            assert_eq!(guard.release().await, Ok(()));
        }
    }

    async fn a_newcomer_gets_no_held_lock(self, length: Duration) {
        let holder = self.clerk().await;
        let guard = holder.acquire("before").await.expect("free");
        let work = async { assert_eq!(holder.lock("during").await, Ok(true)) };
        self.outage(length, work).await;

        let newcomer = self.clerk().await;
        let rival = newcomer.try_acquire("before").await.expect("an answer");
        assert!(!rival.is_acquired(), "the lock has two holders");
        assert_eq!(newcomer.lock("during").await, Ok(false), "locked twice");
        self.kit.wait_whole().await;
        assert_eq!(guard.release().await, Ok(()));
    }
}

/// Starts a job that must run once, and returns whether it was due.
async fn runs_the_job(clerk: &Clerk) -> bool {
    let begun = clerk
        .once("job", "key")
        .remember_forever()
        .begin()
        .await
        .expect("an answer");
    let Some(job) = begun.due() else { return false };
    job.succeed().await.expect("it is recorded");
    true
}

/// Makes a module for each scene, with a test for each guarantee and length of the outage.
macro_rules! outages {
    ($($name:ident => $scene:expr,)*) => {
        $(mod $name {
            use super::*;

            outages!(@tests $scene,
                acknowledged_work_outlasts_a_short_outage: acknowledged_work_stays(SHORT)
                acknowledged_work_outlasts_a_long_outage: acknowledged_work_stays(LONG)
                holders_outlast_a_short_outage: holders_keep_their_locks(SHORT)
                holders_outlast_a_long_outage: holders_keep_their_locks(LONG)
                no_held_lock_is_granted_after_a_short_outage: a_newcomer_gets_no_held_lock(SHORT)
                no_held_lock_is_granted_after_a_long_outage: a_newcomer_gets_no_held_lock(LONG)
            );
        })*
    };
    (@tests $scene:expr, $($name:ident: $guarantee:ident($length:expr))*) => {
        $(#[tokio::test(start_paused = true)]
        async fn $name() {
            Box::pin($scene.await.$guarantee($length)).await;
        })*
    };
}

outages! {
    primary_a => pair(ServerId::A, ServerId::A),
    backup_b => pair(ServerId::A, ServerId::B),
    primary_b => pair(ServerId::B, ServerId::B),
    backup_a => pair(ServerId::B, ServerId::A),
    leader => cluster(true),
    follower => cluster(false),
}

#[tokio::test(start_paused = true)]
async fn without_an_isolation_address_the_state_that_clients_have_used_wins() {
    for primary in ServerId::BOTH {
        for unplugged in ServerId::BOTH {
            for length in [SHORT, LONG] {
                let scene = async || pair_without_address(primary, unplugged).await;
                Box::pin(scene().await.acknowledged_work_stays(length)).await;
                Box::pin(scene().await.holders_keep_their_locks(length)).await;
            }
        }
    }
}

/// The control, which shows that the scene can reveal a second holder.
#[tokio::test(start_paused = true)]
#[should_panic(expected = "the lock has two holders")]
async fn without_an_isolation_address_a_newcomer_gets_a_held_lock() {
    let scene = pair_without_address(ServerId::A, ServerId::A).await;
    Box::pin(scene.a_newcomer_gets_no_held_lock(LONG)).await;
}

async fn the_unplugged_server_finds_out(options: PairOptions) {
    let pair = Pair::start(options).await;
    let clerk = pair.clerk().await;
    // The server is the primary in its first outage, and the backup in its second.
    for (name, role) in [("first", RoleName::Primary), ("second", RoleName::Backup)] {
        let status = async || pair.status(ServerId::A).await;
        pair.unplug(ServerId::A);
        let is_cut_off = async || {
            status()
                .await
                .is_some_and(|it| it.cut_off && it.role == role)
        };
        wait_within("it is cut off, and keeps its role", LONG, is_cut_off).await;
        assert_eq!(clerk.lock(name).await, Ok(true));

        pair.plug(ServerId::A);
        pair.wait_whole().await;
        assert_eq!(clerk.lock(name).await, Ok(false));
    }
}

#[tokio::test(start_paused = true)]
async fn the_unplugged_server_of_a_pair_does_not_go_on_alone() {
    the_unplugged_server_finds_out(PairOptions::memory()).await;
}

#[tokio::test]
async fn a_pair_on_threads_has_an_isolation_address_too() {
    the_unplugged_server_finds_out(PairOptions::threads()).await;
}
