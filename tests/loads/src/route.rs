//! The way from the clerks to the servers: their addresses, a balancer, and a count of dials.

use std::future::pending;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering::Relaxed};

use futures::future::BoxFuture;
use lockservice::{Network as KitNetwork, Servers};

use crate::client::transport::{Addr, Listener, Network, Stream};
use crate::client::{Clerk, ClerkBuilder};
use crate::grid::Addresses;

const BLACK_HOLE: &str = "memory:black-hole";
const BALANCER: &str = "memory:balancer";
const ALIAS: &str = "memory:alias";

/// Addresses pass through it as text, because the clerk may be of another release than the servers.
#[derive(Debug)]
pub(crate) struct Route {
    network: Arc<dyn KitNetwork>,
    servers: Vec<String>,
    balanced: AtomicUsize,
    pub(crate) dials: AtomicU32,
}

impl Route {
    pub(crate) fn to(servers: &Servers, network: Arc<dyn KitNetwork>) -> Arc<Self> {
        Arc::new(Self {
            network,
            servers: servers
                .addresses()
                .iter()
                .map(ToString::to_string)
                .collect(),
            balanced: AtomicUsize::new(0),
            dials: AtomicU32::new(0),
        })
    }

    pub(crate) fn builder(self: &Arc<Self>, addresses: Addresses) -> ClerkBuilder {
        let list = match addresses {
            Addresses::All => self.servers.join(","),
            Addresses::One => self.servers[0].clone(),
            Addresses::BlackHole => format!("{BLACK_HOLE},{}", self.servers.join(",")),
            Addresses::Balancer => BALANCER.to_owned(),
            Addresses::Alias => ALIAS.to_owned(),
        };
        Clerk::builder(list.parse().expect("addresses"))
            .network(self.clone())
            .discovery(addresses != Addresses::Balancer)
    }

    async fn dial(&self, addr: &str) -> io::Result<Stream> {
        let addr = addr.parse().expect("an address");
        self.network.connect(&addr).await.map(Stream::new)
    }

    /// Like nginx, the balancer skips a server that refuses, but not one that hangs.
    async fn balance(&self) -> io::Result<Stream> {
        let turn = self.balanced.fetch_add(1, Relaxed);
        let count = self.servers.len();
        match self.dial(&self.servers[turn % count]).await {
            Ok(stream) => Ok(stream),
            Err(_) => self.dial(&self.servers[(turn + 1) % count]).await,
        }
    }
}

impl Network for Route {
    fn connect<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            self.dials.fetch_add(1, Relaxed);
            match addr.to_string().as_str() {
                BLACK_HOLE => pending().await,
                BALANCER => self.balance().await,
                ALIAS => self.dial(&self.servers[0]).await,
                server => self.dial(server).await,
            }
        })
    }

    fn listen<'a>(&'a self, _: &'a Addr) -> BoxFuture<'a, io::Result<Listener>> {
        unreachable!("a clerk only dials")
    }
}
