//! Finds the longest step that holds a server's thread, by asking `/livez` again and again.

use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use futures::future::join_all;
use lockservice_test_support::http::{Connection, Request};
use tokio::runtime::Builder;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::deployment::Deployment;

const INTERVAL: Duration = Duration::from_millis(10);

/// A longer step is out of line. On a machine three times as slow, it still causes no failover.
pub(super) const LONGEST_STEP: Duration = Duration::from_millis(100);

/// Probes all servers from a thread of its own, so that the load in this process delays no probe.
pub(super) struct StallMeter {
    thread: JoinHandle<Duration>,
    stop: CancellationToken,
}

impl StallMeter {
    pub(super) fn start(deployment: &Deployment) -> Self {
        let addresses: Vec<_> = deployment
            .admin
            .iter()
            .map(|it| it.addr().to_string())
            .collect();
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let thread = thread::spawn(move || {
            let runtime = Builder::new_current_thread().enable_all().build();
            let probes = join_all(addresses.iter().map(|it| slowest_probe(it, &stopped)));
            let slowest = runtime.expect("a runtime").block_on(probes);
            slowest.into_iter().max().unwrap_or_default()
        });
        Self { thread, stop }
    }

    pub(super) fn longest(self) -> Duration {
        self.stop.cancel();
        self.thread.join().expect("no probe panics")
    }
}

/// Only answers count. A server that exits closes its connections after it has freed its memory.
async fn slowest_probe(address: &str, stop: &CancellationToken) -> Duration {
    let mut slowest = Duration::ZERO;
    let mut connection = None;
    while !stop.is_cancelled() {
        let asked = Instant::now();
        if connection.is_none() {
            connection = Connection::open(address).await.ok();
        }
        if let Some(open) = &mut connection {
            match open.ask(Request::new("GET /livez")).await {
                Ok(_) => slowest = slowest.max(asked.elapsed()),
                Err(_) => connection = None,
            }
        }
        sleep(INTERVAL).await;
    }
    slowest
}

pub(super) fn flag(stall: Duration) -> Option<String> {
    (stall > LONGEST_STEP).then(|| format!("a server stalls for {stall:.2?}"))
}
