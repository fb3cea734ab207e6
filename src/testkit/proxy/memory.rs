//! The kit's network in memory, and its proxies.
//!
//! One network serves all tests of a process, as the loopback interface does. So an address alone
//! leads to its server, which is all that [`Proxy::start`](super::Proxy::start) is given.
//!
//! A proxy here has no listener and no thread. A dial finds it by its address, and its connections
//! run on the dialer's runtime, so a paused clock cannot advance while they have bytes to pass.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, Mutex, Weak};

use tokio::io::duplex;
use tokio::task::JoinSet;

use super::active_faults::ActiveFaults;
use super::carry::{End, Gauge, carry};
use super::socket::Socket;
use super::{Control, Faults};
use crate::poison::locked;
use crate::transport::{Addr, BoxFuture, Listener, MemoryNetwork, Network, Stream};

/// How many bytes a connection buffers in each direction before its writer waits.
const BUFFER_BYTES: usize = 64 * 1024;

static SERVERS: LazyLock<MemoryNetwork> = LazyLock::new(MemoryNetwork::new);
static PROXIES: Mutex<BTreeMap<Addr, Weak<MemoryWire>>> = Mutex::new(BTreeMap::new());

/// The network of all servers and proxies that the kit runs in memory.
#[derive(Debug)]
pub(in crate::testkit) struct KitNetwork;

impl Network for KitNetwork {
    fn connect<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            if let Some(faults) = proxy_at(addr).map(|it| it.faults.clone()) {
                faults.until(Faults::is_plugged).await;
            }
            if let Some(proxy) = proxy_at(addr).filter(|it| it.listens()) {
                return Ok(proxy.accept());
            }
            SERVERS.connect(addr).await
        })
    }

    fn listen<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Listener>> {
        SERVERS.listen(addr)
    }
}

/// Owns the connections of a proxy in memory, and injects its faults.
#[derive(Debug)]
pub(super) struct MemoryWire {
    listen: Addr,
    upstream: Addr,
    faults: ActiveFaults,
    gauge: Gauge,
    refuses: AtomicBool,
    connections: Mutex<JoinSet<End>>,
}

impl MemoryWire {
    pub(super) fn open(
        listen: Addr,
        upstream: Addr,
        faults: ActiveFaults,
        gauge: Gauge,
    ) -> Arc<Self> {
        let wire = Arc::new(Self {
            listen: listen.clone(),
            upstream,
            faults,
            gauge,
            refuses: AtomicBool::new(false),
            connections: Mutex::default(),
        });
        locked(&PROXIES).insert(listen, Arc::downgrade(&wire));
        wire
    }

    pub(super) fn execute(&self, control: Control) {
        match control {
            Control::Change(change) => self.faults.change(change),
            Control::Refuse => self.refuses.store(true, Ordering::Relaxed),
            Control::Listen => self.refuses.store(false, Ordering::Relaxed),
            Control::Reset => locked(&self.connections).abort_all(),
        }
    }

    /// A proxy refuses connections when its server does, unless a black hole or an unplugged host
    /// hides that.
    fn listens(&self) -> bool {
        let is_up = SERVERS.has_listener(&self.upstream)
            || proxy_at(&self.upstream).is_some_and(|it| it.listens());
        let faults = self.faults.now();
        !faults.is_plugged() || (!self.refuses.load(Ordering::Relaxed) && (is_up || faults.silent))
    }

    fn accept(&self) -> Stream {
        let (near, far) = duplex(BUFFER_BYTES);
        let client = Socket::memory(Stream::new(far));
        let upstream = self.upstream.clone();
        let dial = async move { KitNetwork.connect(&upstream).await.map(Socket::memory) };
        let mut connections = locked(&self.connections);
        while connections.try_join_next().is_some() {}
        connections.spawn(carry(client, dial, self.gauge.clone()));
        Stream::new(near)
    }
}

impl Drop for MemoryWire {
    fn drop(&mut self) {
        locked(&PROXIES).remove(&self.listen);
    }
}

fn proxy_at(addr: &Addr) -> Option<Arc<MemoryWire>> {
    locked(&PROXIES).get(addr)?.upgrade()
}
