//! The builder of a member.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::MemberOptions;
use crate::config::{Limits, Timing};
use crate::server::{BindError, Server};
use crate::transport::{Addr, Network, Servers};

impl Server {
    /// Configures a member of a cluster, which keeps its data in `data_dir` and binds `listen`.
    ///
    /// A member logs openraft's heartbeats at `INFO`, so give your subscriber the filter of
    /// `lockd`: `info,tarpc=error,openraft=error`.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::future::pending;
    /// # use lockservice::{Server, Servers};
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// let servers: Servers = "10.0.0.1:5100,10.0.0.2:5100,10.0.0.3:5100".parse()?;
    /// let member = Server::member("/var/lib/app/locks", "10.0.0.1:5100".parse()?);
    /// let server = member.servers(&servers).bootstrap(true).bind().await?;
    /// server.run(pending()).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn member(data_dir: impl Into<PathBuf>, listen: Addr) -> MemberBuilder {
        MemberBuilder {
            options: MemberOptions::new(data_dir.into(), listen),
        }
    }
}

/// Configures a member of a cluster. See [`Server::member`].
#[derive(Clone)]
#[must_use = "nothing happens before `bind`"]
pub struct MemberBuilder {
    options: MemberOptions,
}

impl fmt::Debug for MemberBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemberBuilder")
            .field("data_dir", &self.options.data_dir)
            .field("listen", &self.options.listen)
            .finish_non_exhaustive()
    }
}

impl MemberBuilder {
    /// Sets the address that clients and other members connect to. Default: the bound address.
    pub fn advertise(mut self, addr: Addr) -> Self {
        self.options.advertise = Some(addr);
        self
    }

    /// Sets the members of the cluster that this server is to [bootstrap](Self::bootstrap) or
    /// join. It trusts their hosts until it has a log. Default: none.
    pub fn servers(mut self, servers: &Servers) -> Self {
        self.options.servers = servers.addresses().to_vec();
        self
    }

    /// Sets whether to initialize the cluster of the one, three or five [servers](Self::servers).
    /// Default: no, the server waits for `lockc members init` or `lockc members add`.
    ///
    /// The cluster forms only when all of them respond and are empty. So this can be set at every
    /// start, as long as the list names all members. A list of another length is an error, unless
    /// the data directory belongs to a cluster.
    pub const fn bootstrap(mut self, bootstrap: bool) -> Self {
        self.options.bootstrap = bootstrap;
        self
    }

    /// Sets the timeout that all timing between members derives from. Use the same on each. See
    /// [`Timing::election_timeout`].
    pub const fn election_timeout(mut self, election_timeout: Duration) -> Self {
        self.options.timing.election_timeout = election_timeout;
        self
    }

    /// Sets all timeouts, including [`election_timeout`](Self::election_timeout).
    pub const fn timing(mut self, timing: Timing) -> Self {
        self.options.timing = timing;
        self
    }

    /// Sets the limits.
    pub const fn limits(mut self, limits: Limits) -> Self {
        self.options.limits = limits;
        self
    }

    /// Sets the network that carries all connections. Default:
    /// [`SystemNetwork`](crate::transport::SystemNetwork).
    pub fn network(mut self, network: Arc<dyn Network>) -> Self {
        self.options.network = network;
        self
    }

    /// Sets the certificates of this server, and the CAs that it trusts. Default: no TLS.
    #[cfg(any(feature = "tls", feature = "tls-aws-lc-rs"))]
    pub fn tls(mut self, tls: crate::transport::Tls) -> Self {
        self.options.trust.tls = Some(tls);
        self
    }

    /// Binds the address, and opens or creates the data directory. The member takes part in its
    /// cluster once it [runs](Server::run).
    ///
    /// # Errors
    ///
    /// [`BindError`] if the address, the data directory or the list to bootstrap cannot be used.
    ///
    /// # Panics
    ///
    /// If called outside a Tokio runtime.
    ///
    /// # Cancel safety
    ///
    /// Safe: the address is free again.
    pub async fn bind(self) -> Result<Server, BindError> {
        Server::bind_member(self.options).await
    }
}
