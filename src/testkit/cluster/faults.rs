//! The faults of a cluster: of its servers, and of their connections.

use super::Cluster;
use crate::testkit::faults::impl_faults;
use crate::testkit::{Direction, Faults, Proxy};
use crate::types::ServerId;

impl_faults!(Cluster);

/// Faults of the connections.
impl Cluster {
    /// Resets the connections between two servers, and refuses new ones until [`Self::mend`].
    pub fn cut(&self, one: ServerId, other: ServerId) {
        self.between(one, other).into_iter().for_each(Proxy::cut);
    }

    /// Ends every fault between two servers.
    #[doc(alias = "heal")]
    pub fn mend(&self, one: ServerId, other: ServerId) {
        self.between(one, other).into_iter().for_each(Proxy::pass);
    }

    /// [Cuts](Self::cut) a server off from all others, until [`Self::join`]. Clients still reach
    /// it. The others notice at once, as after a crash; [`Self::unplug`] is the silent fault.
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
