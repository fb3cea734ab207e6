//! Holders whose leases end with their runtime, as those of a crashed process do.

use std::io;
use std::mem::forget;
use std::sync::Arc;

use futures::future::BoxFuture;
use lockservice::clerk::ClerkBuilder;
use lockservice::transport::{Addr, Listener, Network, Stream, SystemNetwork};
use tokio::runtime::Builder;
use tokio::task::spawn_blocking;

/// A network whose sockets, as far as a clerk knows, work on one runtime only.
#[derive(Debug, Default)]
pub(crate) struct OneRuntime(SystemNetwork);

impl Network for OneRuntime {
    fn connect<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Stream>> {
        self.0.connect(addr)
    }

    fn listen<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Listener>> {
        self.0.listen(addr)
    }
}

/// Acquires `name` with a clerk that then neither renews nor releases it.
pub(crate) async fn acquire_and_vanish(builder: ClerkBuilder, name: &'static str) {
    let builder = builder.network(Arc::new(OneRuntime::default()));
    let vanish = move || {
        let runtime = Builder::new_current_thread().enable_all().build();
        runtime.expect("a runtime").block_on(async {
            let clerk = builder.connect().await.expect("a server answers");
            forget(clerk.acquire(name).await.expect("it is free"));
        });
    };
    spawn_blocking(vanish).await.expect("no panic");
}
