//! Clerks that reach a cluster only through a load balancer that closes no connections.
//!
//! `programs/tests/hosts/haproxy.rs` runs the configuration of the manual, which closes them.

use std::future::pending;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lockservice::clerk::{Obstacle, RoleName, ServerStatus};
use lockservice::internals::administration::Command;
use lockservice::internals::config::LONGEST_WAIT;
use lockservice::testkit::{Cluster, ClusterOptions, Proxy};
use lockservice::transport::{Addr, BoxFuture, Listener, Network, Stream};
use lockservice::{Clerk, GuardState, ServerId};
use tokio::time::{Instant, sleep};

const SECOND: Duration = Duration::from_secs(1);
const ADDRESS: &str = "memory:balancer";

/// How long the default health check of `haproxy` takes to give up a server: three times 2 s.
const CHECKS: Duration = Duration::from_secs(6);

#[derive(Debug)]
struct Balancer {
    network: Arc<dyn Network>,
    /// The server that gets new connections; none if no server is ready.
    target: Mutex<Option<Addr>>,
    /// Whether clients can also reach the addresses that the members advertise.
    has_bypass: bool,
    dials: AtomicUsize,
}

impl Network for Balancer {
    fn connect<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            if addr.to_string() == ADDRESS {
                self.dials.fetch_add(1, Relaxed);
                let target = self.target.lock().expect("no panic").clone();
                let target = target.ok_or(io::ErrorKind::ConnectionReset)?;
                self.network.connect(&target).await
            } else if self.has_bypass {
                self.network.connect(addr).await
            } else {
                pending().await
            }
        })
    }

    fn listen<'a>(&'a self, _: &'a Addr) -> BoxFuture<'a, io::Result<Listener>> {
        unreachable!("a clerk only dials")
    }
}

#[derive(Debug, Clone, Copy)]
struct Setup {
    members: usize,
    is_at_leader: bool,
    has_bypass: bool,
    lease: Duration,
    timeout: Duration,
}

const AT_FOLLOWER: Setup = Setup {
    members: 3,
    is_at_leader: false,
    has_bypass: false,
    lease: Duration::from_secs(10),
    timeout: Duration::from_mins(1),
};

const AT_LEADER: Setup = Setup {
    is_at_leader: true,
    ..AT_FOLLOWER
};

struct Scene {
    cluster: Cluster,
    balancer: Arc<Balancer>,
    /// The member that gets the clerk's connections, until the balancer gives it up.
    member: ServerId,
    /// Begins with the leader, unless that is the `member`.
    others: Vec<ServerId>,
    clerk: Clerk,
}

impl Scene {
    async fn new(setup: Setup) -> Self {
        let cluster = Cluster::start_with(ClusterOptions::memory(setup.members)).await;
        let leader = cluster.leader().await;
        let mut others: Vec<_> = cluster.servers().ids().collect();
        others.sort_by_key(|it| (*it == leader) == setup.is_at_leader);
        let member = others.pop().expect("there are several");
        let balancer = Arc::new(Balancer {
            network: cluster.network(),
            target: Mutex::new(Some(cluster.servers().address(member).clone())),
            has_bypass: setup.has_bypass,
            dials: AtomicUsize::new(0),
        });
        let builder = Clerk::builder(ADDRESS.parse().expect("an address"))
            .network(balancer.clone())
            .lease(setup.lease)
            .timeout(setup.timeout);
        let clerk = builder.connect().await.expect("it answers");
        Self {
            cluster,
            balancer,
            member,
            others,
            clerk,
        }
    }

    async fn status(&self) -> ServerStatus {
        let mut reports = self.cluster.reports().await;
        let report = reports.swap_remove(self.member.index());
        report.status.expect("it runs")
    }

    /// Sends new connections elsewhere, once the member has been unready for `checks`.
    async fn check_health(&self, checks: Duration) {
        while self.status().await.role != RoleName::Starting {
            sleep(SECOND / 10).await;
        }
        sleep(checks).await;
        let other = self.cluster.servers().address(self.others[0]);
        *self.balancer.target.lock().expect("no panic") = Some(other.clone());
    }

    async fn remove_member(&self) {
        let id = self.status().await.member.expect("a member").id;
        let addresses = self.cluster.servers().addresses();
        let command = Command::new(&self.cluster.network(), addresses, 30 * SECOND);
        command.remove(id).await.expect("it is removed");
    }

    fn cut_off(&self, cut: fn(&Proxy)) {
        for other in &self.others {
            for link in self.cluster.between(self.member, *other) {
                cut(link);
            }
        }
    }

    /// Makes calls for 30 s, and returns the longest time in which none has succeeded.
    async fn longest_gap(&self) -> Duration {
        let begun = Instant::now();
        let mut succeeded = begun;
        let mut longest = Duration::ZERO;
        while begun.elapsed() < 30 * SECOND {
            let locked = self.clerk.lock("x").await;
            longest = longest.max(succeeded.elapsed());
            if locked.is_ok() {
                succeeded = Instant::now();
            }
            sleep(SECOND / 2).await;
        }
        longest
    }

    /// Makes a call while no two members are connected for ten seconds.
    async fn call_without_majority(&self) {
        for server in &self.others {
            self.cluster.isolate(*server);
        }
        let outage = async {
            sleep(10 * SECOND).await;
            for server in &self.others {
                self.cluster.join(*server);
            }
        };
        assert_eq!(tokio::join!(self.clerk.lock("x"), outage).0, Ok(true));
    }
}

#[tokio::test(start_paused = true)]
async fn the_removal_of_its_member_costs_a_holder_no_lock() {
    for (lease, checks) in [(3 * SECOND, SECOND), (10 * SECOND, CHECKS)] {
        for (phase, setup) in (0..8).zip([AT_FOLLOWER, AT_LEADER].into_iter().cycle()) {
            let scene = Scene::new(Setup { lease, ..setup }).await;
            let guard = scene.clerk.acquire("x").await.expect("it is free");
            sleep(lease / 4 * phase / 8).await;
            scene.remove_member().await;
            scene.check_health(checks).await;
            sleep(lease).await;
            assert_eq!(guard.state(), GuardState::Held, "{lease:?}, phase {phase}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_notices_its_removal_at_once_while_another_one_is_unreachable() {
    for silent in 1..4 {
        let setup = Setup {
            members: 5,
            ..AT_FOLLOWER
        };
        let scene = Scene::new(setup).await;
        for link in scene.cluster.between(scene.member, scene.others[silent]) {
            link.blackhole();
        }
        scene.remove_member().await;
        sleep(SECOND / 10).await;
        assert_eq!(scene.status().await.obstacle, Some(Obstacle::Removed));
    }
}

async fn assert_recovery_from(fault: impl Fn(&Scene)) {
    for setup in [AT_FOLLOWER, AT_LEADER] {
        for timeout in [SECOND, 10 * SECOND, 60 * SECOND] {
            let setup = Setup { timeout, ..setup };
            let scene = Scene::new(setup).await;
            fault(&scene);
            let (gap, ()) = tokio::join!(scene.longest_gap(), scene.check_health(CHECKS));
            assert!(gap <= 15 * SECOND, "{gap:?} with {setup:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn calls_succeed_again_after_their_member_is_cut_off_from_its_peers() {
    for cut in [Proxy::cut, Proxy::blackhole] {
        assert_recovery_from(|scene| scene.cut_off(cut)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn calls_succeed_again_after_the_disk_of_their_member_stalls() {
    let stall = Duration::from_hours(1);
    assert_recovery_from(|scene| scene.cluster.set_sync_time_of(scene.member, stall)).await;
}

#[tokio::test(start_paused = true)]
async fn an_election_causes_no_dial() {
    for fail in [Cluster::kill, Cluster::stop] {
        let mut scene = Scene::new(AT_FOLLOWER).await;
        let leader = scene.cluster.leader().await;
        fail(&mut scene.cluster, leader);
        assert_eq!(scene.clerk.lock("x").await, Ok(true));
        assert_eq!(scene.balancer.dials.load(Relaxed), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_clerk_that_reaches_several_members_replaces_no_connection() {
    let setup = Setup {
        has_bypass: true,
        ..AT_FOLLOWER
    };
    let scene = Scene::new(setup).await;
    scene.call_without_majority().await;
    assert_eq!(scene.balancer.dials.load(Relaxed), 1);
}

#[tokio::test(start_paused = true)]
async fn a_connection_stays_while_the_balancer_accepts_no_other() {
    let scene = Scene::new(AT_FOLLOWER).await;
    *scene.balancer.target.lock().expect("no panic") = None;
    scene.call_without_majority().await;
    let dials = scene.balancer.dials.load(Relaxed);
    assert!((2..30).contains(&dials), "{dials}");
}

#[test]
fn the_manuals_timeouts_for_haproxy_outlast_the_longest_http_wait() {
    let page = include_str!("../../docs/load-balancers.md");
    for setting in ["    timeout client ", "    timeout server "] {
        let values: Vec<_> = page
            .lines()
            .filter_map(|it| it.strip_prefix(setting))
            .collect();
        assert_eq!(values.len(), 1, "{setting}");
        let minutes = values[0].strip_suffix('m').and_then(|it| it.parse().ok());
        let timeout = Duration::from_mins(minutes.expect("whole minutes"));
        assert!(timeout > LONGEST_WAIT, "{setting}");
    }
}
