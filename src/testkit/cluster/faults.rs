//! The faults of a cluster: of its servers, and of their connections.

use super::Cluster;
use crate::server::Server;
use crate::testkit::faults::impl_faults;
use crate::testkit::host::Host;
use crate::testkit::task::Task;
use crate::testkit::{Direction, Faults, Proxy};
use crate::types::ServerId;

impl_faults!(Cluster);

impl Cluster {
    fn spawn(&self, server: ServerId) -> Host {
        let options = self.options(server);
        let task = Task::start(format!("server {server}"), |stop| async {
            let server = Server::bind_member(options)
                .await
                .expect("it can be started");
            let stop = async { stop.await.expect("who asks for the end waits for it") };
            server.run(stop).await.expect("a server does not fail");
        });
        Host::Thread(task.expect("a thread"))
    }
}

/// Faults of the connections.
impl Cluster {
    /// Partitions two servers from each other, until [`Self::mend`].
    pub fn cut(&self, one: ServerId, other: ServerId) {
        self.between(one, other).into_iter().for_each(Proxy::cut);
    }

    /// Ends every fault between two servers.
    #[doc(alias = "heal")]
    pub fn mend(&self, one: ServerId, other: ServerId) {
        self.between(one, other).into_iter().for_each(Proxy::pass);
    }

    /// Partitions a server from all others. Clients still reach it.
    pub fn isolate(&self, server: ServerId) {
        let others = self.servers.ids().filter(|other| *other != server);
        others.for_each(|other| self.cut(server, other));
    }

    /// Ends the partition between a server and all others.
    pub fn join(&self, server: ServerId) {
        let others = self.servers.ids().filter(|other| *other != server);
        others.for_each(|other| self.mend(server, other));
    }

    /// Loses packets of more than `bytes` between two servers, like a broken tunnel, until
    /// [`Self::mend`]. See [`Proxy::lose_larger_than`].
    pub fn lose_large_packets(&self, one: ServerId, other: ServerId, bytes: usize) {
        for proxy in self.between(one, other) {
            proxy.lose_larger_than(Direction::Requests, bytes);
            proxy.lose_larger_than(Direction::Replies, bytes);
        }
    }

    /// Resets the connections between two servers once.
    pub fn reset(&self, one: ServerId, other: ServerId) {
        self.between(one, other).into_iter().for_each(Proxy::reset);
    }
}
