//! The configuration of a server, which the builders and the programs fill in.

use std::sync::Arc;

#[cfg(doc)]
use super::ServerBuilder;
use super::{BindError, Limits, Timing, Trust};
use crate::engine::{PairConfig, WallClock};
use crate::metrics::Metrics;
use crate::rpc::RunId;
use crate::throttle::Warnings;
use crate::transport::{Addr, Network, Servers, SystemNetwork};
use crate::types::ServerId;

/// The configuration of a server, for the programs and the tests.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ServerConfig {
    /// The servers, in the order that all servers and clients use.
    pub servers: Servers,
    /// This server's index in the list.
    pub me: ServerId,
    /// The address to listen on, if it is not the one in `servers`: `0.0.0.0:5100`, or a private
    /// one behind a proxy.
    pub listen: Option<Addr>,
    /// The address of the peer, if it is not the one in `servers`: that of a tunnel, or of a proxy
    /// between the two.
    pub peer_addr: Option<Addr>,
    /// See [`ServerBuilder::isolation_address`].
    pub isolation_addresses: Vec<Addr>,
    /// Whether a peer on another host requires an isolation address. See
    /// [`ServerBuilder::without_isolation_address`].
    pub needs_isolation_address: bool,
    /// Whether to serve without a peer if none answers. Use it only if the peer is gone for good:
    /// if it runs and cannot be reached, both serve.
    pub alone: bool,
    /// Timeouts.
    pub timing: Timing,
    /// Limits.
    pub limits: Limits,
    /// The network. Default: [`SystemNetwork`].
    pub network: Arc<dyn Network>,
    /// The time of day. Default: the system's.
    pub wall_clock: WallClock,
    /// How connections are authenticated and authorized. Default: not at all.
    pub trust: Trust,
}

impl ServerConfig {
    /// Returns the defaults for the server `me` of `servers`.
    #[must_use]
    pub fn new(servers: Servers, me: ServerId) -> Self {
        Self {
            servers,
            me,
            listen: None,
            peer_addr: None,
            isolation_addresses: Vec::new(),
            needs_isolation_address: true,
            alone: false,
            timing: Timing::default(),
            limits: Limits::default(),
            network: Arc::new(SystemNetwork::default()),
            wall_clock: WallClock::default(),
            trust: Trust::default(),
        }
    }

    pub(super) fn engine(
        &self,
        run: RunId,
        warnings: &Arc<Warnings>,
        metrics: &Arc<Metrics>,
    ) -> PairConfig {
        PairConfig {
            servers: self.servers.clone(),
            me: self.me,
            run,
            peer_addr: self.peer_addr.clone(),
            isolation_addresses: Arc::new(self.isolation_dialer()),
            alone: self.alone,
            timing: self.timing,
            limits: self.limits,
            network: self.trusted_network(),
            wall_clock: self.wall_clock,
            warnings: warnings.clone(),
            metrics: metrics.clone(),
        }
    }

    /// The address to bind.
    #[must_use]
    pub fn listen_addr(&self) -> &Addr {
        let own = || self.servers.address(self.me);
        self.listen.as_ref().unwrap_or_else(own)
    }

    /// Returns the network by which the server reaches its peer, with TLS if that is configured.
    #[must_use]
    pub fn trusted_network(&self) -> Arc<dyn Network> {
        let other = self.servers.address(self.me.peer());
        let detour = self.peer_addr.as_ref().map(|via| (via, other));
        self.trust.over(self.network.clone(), detour)
    }

    /// Checks what can be known without binding the address.
    ///
    /// # Errors
    ///
    /// [`BindError`] if the list of servers is not that of a pair, or an isolation address is
    /// plainly not that of a third machine.
    pub fn check(&self) -> Result<(), BindError> {
        if self.servers.ids().eq(ServerId::BOTH) {
            self.check_has_isolation_address()?;
            return self.check_isolation_addresses(|_| Vec::new());
        }
        let servers = self.servers.clone();
        Err(BindError::NotAPair { servers })
    }
}
