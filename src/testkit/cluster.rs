//! A cluster of three or five servers inside a test, with a proxy between any two of them.
//!
//! Each server runs on its own thread with a data directory, or on the test's runtime with a
//! simulated disk. Clients connect through one proxy per server. Each server reaches each other one
//! through a separate proxy, so that a test can cause any partition.

mod faults;
mod hosting;
mod options;

use std::assert_matches;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use self::hosting::Hosting;
pub use self::options::ClusterOptions;
use super::invariants::FinalState;
use super::node::Node;
use super::wait::{Wait, expect_running_clock};
use super::{History, Proxy, final_state};
use crate::administration;
use crate::clerk::{ServerReport, is_whole, status};
use crate::service::RoleName;
use crate::transport::{Network, Servers};
use crate::types::ServerId;

/// How long the kit waits for a condition. Ten times what a loaded machine needs.
const SOON: Duration = Duration::from_mins(1);

/// How long a server may take to report its status.
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);

/// A cluster of servers that keep the locks on disk, with failures on command.
///
/// Dropping it kills the servers.
///
/// Servers are named by their index in the list, as in a [`Pair`](super::Pair).
///
/// # Examples
///
/// ```
/// use lockservice::testkit::Cluster;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let mut cluster = Cluster::start(3).await;
/// let clerk = cluster.clerk().await;
/// assert!(clerk.lock("jobs/nightly").await?);
/// cluster.kill(cluster.leader().await);
/// assert!(clerk.unlock("jobs/nightly").await?);
/// # Ok(())
/// # }
/// ```
#[must_use = "the servers are killed once this is dropped"]
pub struct Cluster {
    servers: Servers,
    nodes: Vec<Node>,
    options: ClusterOptions,
    hosting: Hosting,
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster")
            .field("servers", &self.servers)
            .finish_non_exhaustive()
    }
}

impl Cluster {
    /// Starts three or five servers on [threads](ClusterOptions::threads), and waits until their
    /// cluster can lose any server.
    ///
    /// # Panics
    ///
    /// If Tokio's clock is paused, or the cluster cannot be started within a minute.
    ///
    /// # Cancel safety
    ///
    /// Safe: the servers are killed.
    pub async fn start(count: usize) -> Self {
        Self::start_with(ClusterOptions::threads(count)).await
    }

    /// Starts servers that form a cluster, and waits until it can lose any server.
    ///
    /// # Panics
    ///
    /// If the cluster cannot be started within a minute. Also if Tokio's clock is paused, unless
    /// the cluster is [in memory](ClusterOptions::memory).
    ///
    /// # Cancel safety
    ///
    /// Safe: the servers are killed.
    pub async fn start_with(options: ClusterOptions) -> Self {
        let count = options.count;
        assert_matches!(count, 3 | 5, "a cluster has three or five servers");
        let hosting = Hosting::new(&options);
        let mut nodes = Vec::new();
        for server in ServerId::first(count) {
            nodes.push(Node::new(server, count, hosting.reserve()).await);
        }
        let fronts = nodes.iter().map(|member| member.front.addr().clone());
        let mut cluster = Self {
            servers: Servers::of(fronts).expect("each has an address of its own"),
            nodes,
            options,
            hosting,
        };
        cluster.servers.ids().for_each(|server| cluster.run(server));
        let network = cluster.network();
        let addresses = cluster.servers.addresses();
        let wait = Wait::new("the servers form a cluster", SOON);
        // Forming fails while a server is still starting.
        while administration::form(&network, addresses).await.is_err() {
            wait.pause().await;
        }
        cluster.wait_whole().await;
        cluster
    }

    /// The list of servers that clients use.
    #[must_use]
    pub const fn servers(&self) -> &Servers {
        &self.servers
    }

    /// The network on which the servers are, for [`network`](crate::ClerkBuilder::network).
    #[must_use]
    pub fn network(&self) -> Arc<dyn Network> {
        self.hosting.network()
    }

    fn expect_fitting_clock(&self) {
        if !self.options.is_in_memory {
            expect_running_clock();
        }
    }

    /// Asks each server for its status.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub async fn reports(&self) -> Vec<ServerReport> {
        self.expect_fitting_clock();
        status(&self.network(), &self.servers, STATUS_TIMEOUT).await
    }

    /// Waits until the cluster survives the loss of any server.
    ///
    /// # Panics
    ///
    /// If this takes more than a minute.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub async fn wait_whole(&self) {
        let wait = Wait::new("the cluster is whole", SOON);
        while !is_whole(&self.reports().await) {
            wait.pause().await;
        }
    }

    /// Waits until a server leads a majority, and returns it.
    ///
    /// # Panics
    ///
    /// If none does within a minute.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub async fn leader(&self) -> ServerId {
        let wait = Wait::new("a server leads", SOON);
        loop {
            if let Some(leader) = leader_in(self.reports().await) {
                return leader;
            }
            wait.pause().await;
        }
    }

    /// Reads the final state for the [invariants](super::invariants), once all calls of `history`
    /// have ended. Takes and releases each free lock to check that it is free.
    ///
    /// # Panics
    ///
    /// If no server answers, or the running servers do not reach the same op within half a minute.
    ///
    /// # Cancel safety
    ///
    /// A lock may stay held.
    pub async fn final_state(&self, history: &History) -> FinalState {
        final_state::read(self.clerk().await, history, || self.reports()).await
    }

    /// The proxy between clients and a server.
    #[must_use]
    pub fn front(&self, server: ServerId) -> &Proxy {
        &self.nodes[server.index()].front
    }

    /// The proxies between two servers, for the connections of each.
    #[must_use]
    pub fn between(&self, one: ServerId, other: ServerId) -> [&Proxy; 2] {
        [(one, other), (other, one)].map(|(from, to)| &self.nodes[to.index()].links[&from])
    }
}

/// The server that reports to lead in the highest term.
fn leader_in(reports: Vec<ServerReport>) -> Option<ServerId> {
    reports
        .into_iter()
        .filter_map(|it| Some((it.server, it.status.ok()?)))
        .filter(|(_, status)| status.role == RoleName::Leader)
        .max_by_key(|(_, status)| status.member.map(|it| it.term))
        .map(|(server, _)| server)
}
