//! The faults of a pair: of its servers, and of the connections between them.

use std::sync::Arc;

use super::Pair;
use super::router::{self, WithRouter};
use crate::testkit::faults::impl_faults;
use crate::testkit::host::Host;
use crate::testkit::node::Node;
use crate::testkit::{Direction, Faults, Proxy};
use crate::types::ServerId;

impl_faults!(Pair, check_may_unplug);

/// Faults of both servers.
impl Pair {
    /// Asks both servers to stop, and waits until they have ended. Both are paused until both have
    /// been asked.
    ///
    /// # Panics
    ///
    /// If one does not run, does not end within a minute, or fails.
    ///
    /// # Cancel safety
    ///
    /// The servers still end, but count as running here.
    pub async fn terminate_both(&mut self) {
        for step in [Node::stop, Node::terminate, Node::wake] {
            self.nodes.iter_mut().for_each(step);
        }
        for node in &mut self.nodes {
            node.wait_ended().await;
        }
    }

    fn spawn(&self, server: ServerId) -> Host {
        let mut config = self.options.config(self.servers.clone(), server);
        config.listen = Some(self.behind.address(server).clone());
        config.peer_addr = Some(self.link_to(server.peer()).addr().clone());
        config.network = self.network();
        if self.options.has_isolation_address() {
            config.isolation_addresses.push(router::address());
            config.network = Arc::new(WithRouter {
                network: config.network,
                is_unplugged: self.nodes[server.index()].is_unplugged.clone(),
            });
        }
        let host = self.options.hosting.run(config, self.directory.path());
        host.expect("the server can be started")
    }
}

/// Faults of the connections.
impl Pair {
    /// Resets all connections between the servers, and refuses new ones until [`Self::mend_link`].
    /// Both servers notice at once, unlike after [`Self::unplug`], and may then continue alone.
    pub fn cut_link(&self) {
        self.links().for_each(Proxy::cut);
    }

    /// Ends [`Self::cut_link`].
    #[doc(alias = "heal")]
    pub fn mend_link(&self) {
        self.links().for_each(Proxy::mend);
    }

    /// Loses packets of more than `bytes` between the servers, like a broken tunnel. See
    /// [`Proxy::lose_larger_than`].
    pub fn lose_large_packets(&self, bytes: usize) {
        for link in self.links() {
            link.lose_larger_than(Direction::Requests, bytes);
            link.lose_larger_than(Direction::Replies, bytes);
        }
    }

    /// Resets the connections between the servers once.
    pub fn reset_link(&self) {
        self.links().for_each(Proxy::reset);
    }

    fn links(&self) -> impl Iterator<Item = &Proxy> {
        self.nodes.iter().flat_map(|node| node.links.values())
    }
}
