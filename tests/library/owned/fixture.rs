//! Servers of both engines, and their clerks.

use std::sync::Arc;
use std::time::Duration;

use lockservice::clerk::{Clerk, ClerkBuilder};
use lockservice::testkit::{Cluster, ClusterOptions, PairOptions, Uplink, wait_within};
use lockservice::transport::{Network, Servers};
use lockservice::types::ServerId;

pub(crate) use super::engines::Replicas;

/// Connects a clerk with this lease.
pub(crate) async fn clerk(servers: &Servers, lease: Duration) -> Clerk {
    Clerk::builder(servers.clone())
        .lease(lease)
        .connect()
        .await
        .expect("a server answers")
}

/// Long enough that no lease ends by chance.
pub(crate) const LONG: Duration = Duration::from_mins(1);

/// What keeps the locks. Both promise the same, so most tests run on each.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Engine {
    Pair,
    Quorum,
}

impl Engine {
    pub(crate) const BOTH: [Self; 2] = [Self::Pair, Self::Quorum];

    /// Starts a pair, or a cluster of three servers, on real sockets.
    pub(crate) async fn start(self) -> Replicas {
        println!("engine: {self:?}"); // A failing test shows this line.
        match self {
            Self::Pair => Replicas::pair(PairOptions::threads()).await,
            Self::Quorum => Replicas::cluster().await,
        }
    }

    /// Starts them in memory, for a paused clock.
    pub(crate) async fn simulate(self) -> Replicas {
        self.simulate_with(Duration::from_secs(1)).await
    }

    /// Sets the peer or election timeout. A long one spares a long test most heartbeats.
    pub(crate) async fn simulate_with(self, timeout: Duration) -> Replicas {
        println!("engine: {self:?}");
        match self {
            Self::Pair => Replicas::pair(PairOptions::memory().peer_timeout(timeout)).await,
            Self::Quorum => {
                let options = ClusterOptions::memory(3).election_timeout(timeout);
                Replicas::Cluster(Cluster::start_with(options).await.into())
            }
        }
    }
}

impl Replicas {
    pub(crate) fn network(&self) -> Arc<dyn Network> {
        match self {
            Self::Pair(pair) => pair.network(),
            Self::Cluster(cluster) => cluster.network(),
        }
    }

    pub(crate) fn builder(&self) -> ClerkBuilder {
        Clerk::builder(self.servers().clone()).network(self.network())
    }

    pub(crate) async fn clerk(&self, lease: Duration) -> Clerk {
        let clerk = self.builder().lease(lease).connect().await;
        clerk.expect("a server answers")
    }

    /// Connects a clerk that the test can cut off.
    pub(crate) async fn clerk_with_uplink(&self, lease: Duration) -> (Clerk, Uplink) {
        let uplink = Uplink::to(self.servers()).await;
        let clerk = uplink.builder().lease(lease).connect().await;
        (clerk.expect("a server answers"), uplink)
    }

    pub(crate) fn stop(&mut self, server: ServerId) {
        match self {
            Self::Pair(pair) => pair.stop(server),
            Self::Cluster(cluster) => cluster.stop(server),
        }
    }

    pub(crate) fn wake(&mut self, server: ServerId) {
        match self {
            Self::Pair(pair) => pair.wake(server),
            Self::Cluster(cluster) => cluster.wake(server),
        }
    }

    pub(crate) async fn terminate(&mut self, server: ServerId) {
        match self {
            Self::Pair(pair) => pair.terminate(server).await,
            Self::Cluster(cluster) => cluster.terminate(server).await,
        }
    }

    /// Makes all servers hang.
    pub(crate) fn stop_all(&mut self) {
        for server in self.servers().clone().ids() {
            self.stop(server);
        }
    }
}

/// How long the calls around a timer may take. On a cluster, each can take a tick of the clock.
pub(crate) const CALLS: Duration = Duration::from_millis(5);

/// How long the loss of a leader may delay a timer, if its host refuses connections.
pub(crate) const FAILOVER: Duration = Duration::from_millis(500);

/// Checks that `elapsed` is `expected`, or at most `slack` more.
#[track_caller]
pub(crate) fn assert_took(elapsed: Duration, expected: Duration, slack: Duration) {
    let bounds = expected..=expected + slack;
    assert!(
        bounds.contains(&elapsed),
        "{elapsed:?} is not in {bounds:?}"
    );
}

/// Waits until the lock `name` has exactly `count` waiters.
pub(crate) async fn has_waiters(clerk: &Clerk, name: &str, count: u64) {
    let has = async || clerk.show(name).await.expect("an answer").waiters == count;
    wait_within("the queue has that length", LONG, has).await;
}
