//! Servers of both engines, and their clerks.

use std::time::Duration;

use lockservice::clerk::Clerk;
use lockservice::testkit::{PairOptions, wait_until};
use lockservice::transport::Servers;

pub(crate) use crate::suite::engines::Replicas;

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

    /// Starts a pair, or a cluster of three servers.
    pub(crate) async fn start(self) -> Replicas {
        println!("engine: {self:?}"); // A failing test shows this line.
        match self {
            Self::Pair => Replicas::pair(PairOptions::threads()).await,
            Self::Quorum => Replicas::cluster().await,
        }
    }
}

impl Replicas {
    pub(crate) async fn clerk(&self, lease: Duration) -> Clerk {
        clerk(self.servers(), lease).await
    }

    /// Makes all servers hang.
    pub(crate) fn stop_all(&mut self) {
        let servers: Vec<_> = self.servers().ids().collect();
        for server in servers {
            match self {
                Self::Pair(pair) => pair.stop(server),
                Self::Cluster(cluster) => cluster.stop(server),
            }
        }
    }
}

/// Waits until the lock `name` has exactly `count` waiters.
pub(crate) async fn has_waiters(clerk: &Clerk, name: &str, count: u64) {
    let has = async || clerk.show(name).await.expect("an answer").waiters == count;
    wait_until("the queue has that length", LONG, has).await;
}
