//! Creates a clerk.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{env, process};

use tokio::sync::mpsc;

use super::Clerk;
use super::call::connection::Dialer;
use super::call::driven::expect_runtime;
use super::call::server_list::ServerList;
use super::call::{TimeLimit, clamp};
use super::error::{ConnectError, Unavailable};
use super::shared::{Shared, keep_session};
use crate::config::{HEDGE_DELAY, LEASE};
use crate::rpc::Purpose;
use crate::service::SessionTerms;
#[cfg(feature = "_tls")]
use crate::transport::Tls;
use crate::transport::{Network, Servers, SystemNetwork};
use crate::types::{Lease, SessionId, SessionName};

impl Clerk {
    /// Connects to the servers with the default timeouts. Waits for servers that are not up yet.
    /// A service that must start while they are down uses [`ClerkBuilder::connect_lazily`].
    ///
    /// # Errors
    ///
    /// [`ConnectError`] if no server opened a session in time.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use lockservice::clerk::Clerk;
    /// # use lockservice::transport::Servers;
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// let clerk = Clerk::connect(Servers::new("10.0.0.1:5100", "10.0.0.2:5100")?).await?;
    /// let guard = clerk.acquire("jobs/nightly").await?; // waits for its turn
    /// guard.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn connect(servers: Servers) -> Result<Self, ConnectError> {
        Self::builder(servers).connect().await
    }

    /// Returns a builder for a clerk with other timeouts, or on another network.
    pub fn builder(servers: Servers) -> ClerkBuilder {
        ClerkBuilder::new(servers)
    }

    /// Connects a lazy clerk within `limit`, or within its timeout if that is shorter.
    #[doc(hidden)]
    pub async fn connect_within(&self, limit: Duration) -> Result<(), Unavailable> {
        let after = limit.min(self.shared.timeout);
        let connected = self.shared.connect(TimeLimit::new(after)).await;
        connected.map_err(|error| error.unavailable(after))
    }
}

/// Builds a [`Clerk`].
#[derive(Clone)]
#[must_use = "nothing happens before `connect` or `connect_lazily`"]
pub struct ClerkBuilder {
    servers: Servers,
    timeout: Option<Duration>,
    hedge_delay: Duration,
    discovers: bool,
    lease: Duration,
    name: Option<Arc<str>>,
    inside: Option<SessionId>,
    network: Arc<dyn Network>,
    purpose: Purpose,
    #[cfg(feature = "_tls")]
    tls: Option<Tls>,
}

impl fmt::Debug for ClerkBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClerkBuilder")
            .field("servers", &self.servers)
            .field("name", &self.name)
            .field("lease", &self.lease)
            .finish_non_exhaustive()
    }
}

impl ClerkBuilder {
    fn new(servers: Servers) -> Self {
        Self {
            servers,
            timeout: None,
            hedge_delay: HEDGE_DELAY,
            discovers: true,
            lease: LEASE,
            name: Some(process_name()),
            inside: None,
            network: Arc::new(SystemNetwork::default()),
            purpose: Purpose::Client,
            #[cfg(feature = "_tls")]
            tls: None,
        }
    }

    /// Limits how long connecting, and each call, may take before it fails. Default: 10 s. The wait
    /// for a lock's turn has no such limit. A clerk has at most 512 calls in flight; the time of
    /// a call that waits behind them counts from the last answer.
    ///
    /// Too low, and calls fail during a failover; too high, and a caller learns late that no server
    /// is there. If calls are too short to fail over, the clerk does so in the background. A new
    /// clerk needs about 500 ms to connect past a hung server.
    ///
    /// Setting it, even to 10 s, also ends a job's [wait to record](super::OnceGuard::succeed) its
    /// success in an outage. The job may then run again.
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Sets how long a server may be silent before the next one is asked as well. Default: 300 ms.
    ///
    /// Too low, and a slow answer costs two calls; too high, and a call waits that long when a
    /// server hangs.
    pub const fn hedge_delay(mut self, hedge_delay: Duration) -> Self {
        self.hedge_delay = hedge_delay;
        self
    }

    /// Sets whether the clerk also uses the addresses that the servers advertise, and follows
    /// membership changes. Default: true.
    ///
    /// The given addresses always stay in use. Turn it off if all connections must pass through
    /// them, such as through a proxy.
    pub const fn discovery(mut self, discovers: bool) -> Self {
        self.discovers = discovers;
        self
    }

    /// Sets how long the clerk's owned locks stay held without a renewal: from 100 milliseconds to
    /// an hour. Default: 10 s.
    ///
    /// Too low, and a holder that is slow, or cut off during a failover, loses its locks; too high,
    /// and the locks of a crashed holder stay held for that long.
    pub const fn lease(mut self, lease: Duration) -> Self {
        self.lease = lease;
        self
    }

    /// Names the clerk for people who ask who holds a lock or waits for it, for example
    /// "deploy@web-3, pid 4711". At most 256 bytes, any characters. If empty: no name. Default:
    /// `program@host[pid]`.
    ///
    /// The servers keep it with the clerk's session. It identifies nothing: clerks may share a
    /// name.
    pub fn name(mut self, name: impl Into<Arc<str>>) -> Self {
        self.name = Some(name.into()).filter(|name| !name.is_empty());
        self
    }

    /// Says that the clerk works inside the session `outer`, which keeps its locks until this clerk
    /// has finished. A command that runs under a lock is such a clerk. Default: none.
    ///
    /// So [`Clerk::wait_graph`] finds out if the clerk waits for a lock that is held, directly or
    /// in a cycle, by a session that waits for the clerk. [`LockGuard::session`] returns the
    /// session of a guard.
    ///
    /// [`LockGuard::session`]: super::LockGuard::session
    #[doc(alias = "parent_session")]
    pub const fn inside(mut self, outer: SessionId) -> Self {
        self.inside = Some(outer);
        self
    }

    /// Sets the network on which the servers are. Default: [`SystemNetwork`].
    pub fn network(mut self, network: Arc<dyn Network>) -> Self {
        self.network = network;
        self
    }

    /// Lets the clerk use the few connections that a full server reserves for operators.
    #[doc(hidden)]
    pub const fn operator(mut self) -> Self {
        self.purpose = Purpose::Operator;
        self
    }

    /// Encrypts all connections, and shows the servers this client's certificate. Default: no TLS.
    ///
    /// ```no_run
    /// # use lockservice::{Clerk, Servers};
    /// # use lockservice::transport::{Tls, TlsFiles};
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// let tls = Tls::new(TlsFiles::new("client.pem", "client-key.pem", "ca.pem"))?;
    /// let clerk = Clerk::builder(Servers::default()).tls(tls).connect().await?;
    /// # Ok(())
    /// # }
    /// ```
    #[cfg(any(feature = "tls", feature = "tls-aws-lc-rs"))]
    pub fn tls(mut self, tls: Tls) -> Self {
        self.tls = Some(tls);
        self
    }

    /// Connects to the servers. Waits for servers that are not up yet.
    ///
    /// # Errors
    ///
    /// [`ConnectError`] if the lease is too short or too long, the name is too long, or no server
    /// opened a session in time.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub async fn connect(self) -> Result<Clerk, ConnectError> {
        let clerk = self.connect_lazily()?;
        clerk.connect_within(clerk.shared.timeout).await?;
        Ok(clerk)
    }

    /// Creates a clerk without connecting, and returns at once.
    ///
    /// The first call connects, within its own timeout, and fails with its own errors. If that
    /// fails, the next call connects.
    ///
    /// # Errors
    ///
    /// [`ConnectError`] if the lease is too short or too long, or the name is too long.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use lockservice::{Clerk, Servers};
    /// # async fn example() -> Result<(), lockservice::Error> {
    /// let clerk = Clerk::builder(Servers::default()).connect_lazily()?;
    /// let is_locked = clerk.lock("jobs/nightly").await?; // connects
    /// # assert!(is_locked);
    /// # Ok(())
    /// # }
    /// ```
    #[track_caller]
    pub fn connect_lazily(self) -> Result<Clerk, ConnectError> {
        expect_runtime();
        #[cfg(feature = "_tls")]
        let network = match &self.tls {
            Some(tls) => tls.over(self.network),
            None => self.network,
        };
        #[cfg(not(feature = "_tls"))]
        let network = self.network;
        let purpose = self.purpose;
        let servers = ServerList::new(
            Dialer { network, purpose },
            &self.servers,
            clamp(self.hedge_delay),
            self.discovers,
        );
        let terms = SessionTerms {
            lease: Lease::new(self.lease)?,
            name: self.name.map(SessionName::new).transpose()?,
            inside: self.inside,
            address: None,
        };
        let shared = Arc::new(Shared::new(servers, self.timeout.map(clamp), terms));
        let (keepalive, clerk) = mpsc::channel(1);
        tokio::spawn(keep_session(shared.clone(), clerk));
        Ok(Clerk {
            shared,
            _keepalive: keepalive,
            sessions: Arc::default(),
        })
    }
}

/// The name of a clerk that was given none.
fn process_name() -> Arc<str> {
    let path = PathBuf::from(env::args_os().next().unwrap_or_default());
    let program = path.file_name().unwrap_or_default().to_string_lossy();
    let host = crate::platform::host_name();
    let most = SessionName::MAX_BYTES / 3;
    let [program, host] = [&*program, &*host].map(|it| &it[..it.floor_char_boundary(most)]);
    format!("{program}@{host}[{}]", process::id()).into()
}
