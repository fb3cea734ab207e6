//! Partitions one client from the servers, while all other clients continue.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::proxy::KitNetwork;
use super::{Proxy, Reserved};
use crate::clerk::{Clerk, ClerkBuilder};
use crate::transport::{Network, Servers, SystemNetwork};

/// A separate path to the servers, which a test can cut or delay.
///
/// Give one to each replica of an application, to test what it does when it loses its lock.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// use lockservice::testkit::{Pair, PairOptions, Uplink};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), lockservice::Error> {
/// let pair = Pair::start(PairOptions::threads()).await;
/// let uplink = Uplink::to(pair.servers()).await;
/// let clerk = uplink.builder().lease(Duration::from_secs(2)).connect().await?;
/// let guard = clerk.acquire("leader").await?;
/// uplink.cut();
/// guard.lost().await;
/// # Ok(())
/// # }
/// ```
#[must_use = "its clerks reach no server once this is dropped"]
pub struct Uplink {
    proxies: Vec<Proxy>,
    addresses: Servers,
}

impl fmt::Debug for Uplink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Uplink")
            .field("servers", &self.addresses)
            .finish_non_exhaustive()
    }
}

impl Uplink {
    /// Starts a proxy for each of `servers`.
    ///
    /// # Panics
    ///
    /// If this machine has no ports left, or the servers are on a memory network other than the
    /// kit's.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub async fn to(servers: &Servers) -> Self {
        let mut proxies = Vec::new();
        for server in servers.addresses() {
            let proxy = Proxy::start(server.clone()).await;
            proxies.push(proxy.expect("an address for a proxy"));
        }
        let addresses = Servers::of(proxies.iter().map(|proxy| proxy.addr().clone()));
        Self {
            addresses: addresses.expect("each has an address of its own"),
            proxies,
        }
    }

    /// Returns a builder for a clerk that uses only this path. Its
    /// [`discovery`](ClerkBuilder::discovery) must stay off, or it finds a way around the cut.
    pub fn builder(&self) -> ClerkBuilder {
        let builder = Clerk::builder(self.addresses.clone()).discovery(false);
        if self.is_in_memory() {
            return builder.network(self.network());
        }
        builder
    }

    /// The addresses of this path, for an application that builds its own clerk. That clerk needs
    /// [`Self::network`], and its [`discovery`](ClerkBuilder::discovery) must be off.
    #[must_use]
    pub const fn servers(&self) -> &Servers {
        &self.addresses
    }

    /// The network on which [`Self::servers`] are, for [`network`](ClerkBuilder::network).
    #[must_use]
    pub fn network(&self) -> Arc<dyn Network> {
        if self.is_in_memory() {
            Arc::new(KitNetwork)
        } else {
            Arc::new(SystemNetwork::default())
        }
    }

    fn is_in_memory(&self) -> bool {
        let mut addresses = self.addresses.addresses().iter();
        addresses.all(Reserved::is_in_memory)
    }

    /// Puts the servers one `round_trip` away; zero ends this. See [`Proxy::set_round_trip`].
    pub fn delay(&self, round_trip: Duration) {
        for proxy in &self.proxies {
            proxy.set_round_trip(round_trip);
        }
    }

    /// Passes nothing until [`Self::mend`]. As in a network partition, neither side is told.
    pub fn cut(&self) {
        self.proxies.iter().for_each(Proxy::blackhole);
    }

    /// Ends [`Self::cut`]. What was sent meanwhile arrives late.
    #[doc(alias = "heal")]
    pub fn mend(&self) {
        self.proxies.iter().for_each(Proxy::pass);
    }
}
