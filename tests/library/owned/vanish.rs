//! Holders whose leases end with their runtime, as those of a crashed process do. The tests of the
//! programs use them too.

use std::io;
use std::mem::forget;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use lockservice::clerk::{Clerk, ClerkBuilder};
use lockservice::testkit::wait_until;
use lockservice::transport::{Addr, Listener, Network, Servers, Stream, SystemNetwork};
use tokio::runtime::{Builder, Runtime};
use tokio::task::spawn_blocking;

/// Longer than any lease that a test waits for.
const TIMEOUT: Duration = Duration::from_mins(1);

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
        runtime(Builder::new_current_thread()).block_on(async {
            let clerk = builder.connect().await.expect("a server answers");
            forget(clerk.acquire(name).await.expect("it is free"));
        });
    };
    spawn_blocking(vanish).await.expect("no panic");
}

/// Waits until a lock with this lease is free, which nobody renews.
pub(crate) async fn pass(lease: Duration, servers: Servers, observer: &Clerk) {
    acquire_and_vanish(Clerk::builder(servers).lease(lease), "timer").await;
    wait_until("a lease to pass", TIMEOUT, async || {
        let timer = observer.show("timer").await.expect("an answer");
        !timer.is_held()
    })
    .await;
}

pub(crate) fn runtime(mut builder: Builder) -> Runtime {
    builder.enable_all().build().expect("a runtime")
}
