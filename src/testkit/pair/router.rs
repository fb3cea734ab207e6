//! The isolation address of the kit's pair.
//!
//! The kernel answers at every loopback address, so no proxy could be silent. The address exists
//! only on the network that the kit gives each server.

use std::future::{pending, ready};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::transport::{Addr, BoxFuture, Listener, Network, Stream};

/// A server's network, with a router that answers unless that server is unplugged.
#[derive(Debug)]
pub(super) struct WithRouter {
    pub(super) network: Arc<dyn Network>,
    pub(super) is_unplugged: Arc<AtomicBool>,
}

pub(super) fn address() -> Addr {
    Addr::Memory("router".to_owned())
}

impl Network for WithRouter {
    fn connect<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Stream>> {
        if *addr != address() {
            self.network.connect(addr)
        } else if self.is_unplugged.load(Ordering::Relaxed) {
            Box::pin(pending())
        } else {
            Box::pin(ready(Err(io::ErrorKind::ConnectionRefused.into())))
        }
    }

    fn connect_in_small_segments<'a>(
        &'a self,
        addr: &'a Addr,
    ) -> BoxFuture<'a, io::Result<Stream>> {
        self.network.connect_in_small_segments(addr)
    }

    fn listen<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Listener>> {
        self.network.listen(addr)
    }
}
