//! Two servers on this machine, with a proxy for each connection between them and to them.
//!
//! ```text
//! clients --> front of A --> A --> link to B --> B
//! clients --> front of B --> B --> link to A --> A
//! ```
//! The list of servers has the addresses of the fronts, so clients and servers are configured as in
//! production. A scenario can run on processes, on threads or in memory, and each fault means the
//! same on all.

mod faults;
mod inspect;
mod options;
mod router;

#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tempfile::TempDir;

pub use self::options::PairOptions;
use super::Proxy;
use super::host::Hosting;
use super::node::Node;
use super::proxy::KitNetwork;
use super::seed::seed_thread;
use super::wait::expect_running_clock;
use crate::transport::{Addr, Network, Servers, SystemNetwork};
use crate::types::ServerId;

/// How long the test kit waits for a condition: ten times what a loaded machine needs.
pub(super) const SOON: Duration = Duration::from_secs(30);

/// A pair of servers, with failures on command. Dropping it kills them.
///
/// A fault is active when its method returns. Wait for its consequences.
/// # Examples
///
/// ```
/// use lockservice::testkit::{Pair, PairOptions};
/// use lockservice::types::ServerId;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let mut pair = Pair::start(PairOptions::threads()).await;
/// let clerk = pair.clerk().await;
/// assert!(clerk.lock("jobs/nightly").await?);
/// pair.kill(ServerId::A);
/// assert!(clerk.unlock("jobs/nightly").await?);
/// # Ok(())
/// # }
/// ```
#[must_use = "the servers are killed once this is dropped"]
pub struct Pair {
    options: PairOptions,
    servers: Servers,
    /// The servers' own addresses, behind the fronts.
    behind: Servers,
    /// In the order of the servers.
    nodes: Vec<Node>,
    directory: TempDir,
}

impl fmt::Debug for Pair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pair")
            .field("servers", &self.servers)
            .finish_non_exhaustive()
    }
}

impl Pair {
    /// Starts both servers, and waits until the pair is whole.
    ///
    /// # Panics
    ///
    /// If the pair cannot be started, or is not whole within half a minute. Also if Tokio's clock
    /// is paused, unless the pair is [in memory](PairOptions::memory).
    ///
    /// # Cancel safety
    ///
    /// Safe: the servers are killed.
    pub async fn start(options: PairOptions) -> Self {
        let mut pair = Self::prepare(options).await;
        for server in pair.servers.ids() {
            pair.run(server);
        }
        pair.wait_whole().await;
        pair
    }

    /// Prepares a pair without starting its servers.
    ///
    /// # Panics
    ///
    /// If this machine has no ports or disk space left.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub async fn prepare(options: PairOptions) -> Self {
        let directory = tempfile::tempdir().expect("a directory for sockets and logs");
        if options.is_in_memory() {
            seed_thread(options.seed);
        }
        let mut nodes = Vec::new();
        for server in ServerId::BOTH {
            let listen = options.listen(server, directory.path());
            let listen = listen.expect("an address for the server");
            nodes.push(Node::new(server, 2, listen).await);
        }
        Self {
            servers: list(nodes.iter().map(|node| node.front.addr())),
            behind: list(nodes.iter().map(|node| node.listen.addr())),
            options,
            nodes,
            directory,
        }
    }

    /// The list of servers for clients.
    #[must_use]
    pub const fn servers(&self) -> &Servers {
        &self.servers
    }

    /// The network on which the servers are, for [`network`](crate::ClerkBuilder::network).
    #[must_use]
    pub fn network(&self) -> Arc<dyn Network> {
        if self.options.is_in_memory() {
            Arc::new(KitNetwork)
        } else {
            Arc::new(SystemNetwork::default())
        }
    }

    fn expect_fitting_clock(&self) {
        if !self.options.is_in_memory() {
            expect_running_clock();
        }
    }

    /// The proxy between clients and a server.
    #[must_use]
    pub fn front(&self, server: ServerId) -> &Proxy {
        &self.nodes[server.index()].front
    }

    /// The proxy between the other server and this one.
    #[must_use]
    pub fn link_to(&self, server: ServerId) -> &Proxy {
        &self.nodes[server.index()].links[&server.peer()]
    }
}

fn list<'a>(addresses: impl Iterator<Item = &'a Addr>) -> Servers {
    Servers::of(addresses.cloned()).expect("each has an address of its own")
}
