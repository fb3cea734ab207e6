//! Servers of either engine. Both promise the same, so the same tests run on a pair and on a
//! cluster of three.

use lockservice::clerk::ServerReport;
use lockservice::testkit::{Cluster, Pair, PairOptions};
use lockservice::transport::Servers;
use lockservice::types::ServerId;

/// The servers of one engine, with the failures that both have.
pub(crate) enum Replicas {
    Pair(Box<Pair>),
    Cluster(Box<Cluster>),
}

impl Replicas {
    pub(crate) async fn pair(options: PairOptions) -> Self {
        Self::Pair(Pair::start(options).await.into())
    }

    /// Three servers.
    pub(crate) async fn cluster() -> Self {
        Self::Cluster(Cluster::start(3).await.into())
    }

    pub(crate) fn servers(&self) -> &Servers {
        match self {
            Self::Pair(pair) => pair.servers(),
            Self::Cluster(cluster) => cluster.servers(),
        }
    }

    pub(crate) async fn reports(&self) -> Vec<ServerReport> {
        match self {
            Self::Pair(pair) => pair.reports().await,
            Self::Cluster(cluster) => cluster.reports().await,
        }
    }

    /// The server that orders the operations.
    pub(crate) async fn leader(&self) -> ServerId {
        match self {
            Self::Pair(pair) => pair.primary().await.expect("a whole pair has one"),
            Self::Cluster(cluster) => cluster.leader().await,
        }
    }

    pub(crate) fn kill(&mut self, server: ServerId) {
        match self {
            Self::Pair(pair) => pair.kill(server),
            Self::Cluster(cluster) => cluster.kill(server),
        }
    }

    /// Kills the server that orders the operations, and returns it.
    pub(crate) async fn kill_leader(&mut self) -> ServerId {
        let leader = self.leader().await;
        self.kill(leader);
        leader
    }

    /// Runs a server that was killed, and waits until any server can be lost.
    pub(crate) async fn restore(&mut self, server: ServerId) {
        match self {
            Self::Pair(pair) => {
                pair.run(server);
                pair.wait_whole().await;
            }
            Self::Cluster(cluster) => {
                cluster.run(server);
                cluster.wait_whole().await;
            }
        }
    }
}
