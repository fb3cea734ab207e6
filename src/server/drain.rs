//! Prepares a stop: completes the sync of a pair, and sheds the connections of clients gradually.
//!
//! Until its peer has the state, a pair's server has the only copy and is the only one that serves.
//! So it stays ready during a sync, or a balancer would take it away from its holders.
//!
//! If thousands of connections closed at once, their clerks would all dial at once. The handshakes
//! would queue for seconds, and no lease would be renewed meanwhile. A clerk that is shed early
//! moves to another server, which relays to this one. So this server hands over only afterwards.
//! In a long drain, many clerks return to a leader before then.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::Shared;
use crate::service::{RoleName, ServerStatus};

/// How many connections may close at once. Their TLS handshakes take a tenth of a second.
const FEW: usize = 200;

/// The least time between two connections that are shed, unless the timeout is too short for that.
/// A millisecond: TLS handshakes then take less than half of a core.
const MIN_INTERVAL: Duration = Duration::from_millis(1);

/// The longest such time, so that a timeout of years still lets a server stop.
const MAX_INTERVAL: Duration = Duration::from_secs(1);

/// How many connections use up a long timeout. Fewer take their share of it, so that a small fleet
/// does not wait for the whole timeout. With 25 s, connections are 3 ms apart.
const LARGE_FLEET: u32 = 8_000;

impl Shared {
    /// Takes at most the drain timeout, and returns what is left of that.
    pub(super) async fn drain(&self) -> Duration {
        let limit = self.timing.drain_timeout;
        let begun = Instant::now();
        let left = || limit.saturating_sub(begun.elapsed());
        // Only a pair is asked, because its driver never blocks.
        if self.me.is_some() && !limit.is_zero() {
            let _ = timeout(limit, self.engine.await_sync()).await;
        }
        self.shed_clients(left()).await;
        left()
    }

    /// Waits for the stop timeout. If this server has the only copy of some locks by then, as after
    /// a stall of its peer, it also waits for the `rest` of the drain timeout.
    pub(super) async fn stop_deadline(&self, rest: Duration) {
        sleep(self.timing.stop_timeout).await;
        if self.me.is_some() {
            let status = self.engine.status().await;
            if status.locks > 0 && (status.role == RoleName::Standalone || status.sync.is_some()) {
                sleep(rest).await;
            }
        }
    }

    /// Marks the server as stopping. Sheds the connections of clients within `limit`, if there are
    /// many, and another server can take them.
    async fn shed_clients(&self, limit: Duration) {
        self.drain.has_begun.store(true, Ordering::Relaxed);
        #[cfg(feature = "quorum")]
        self.engine.note_stopping();
        let connections = self.clients.taken();
        if connections <= FEW || limit.is_zero() {
            return;
        }
        let shedding = async {
            if has_partner(&self.status(None).await) {
                self.shed(connections - FEW, limit).await;
            }
        };
        let _ = timeout(limit, shedding).await;
    }

    /// Sheds a positive number of `connections`, evenly and within `limit`.
    async fn shed(&self, connections: usize, limit: Duration) {
        let count = u32::try_from(connections).unwrap_or(u32::MAX);
        let unhurried = (limit / LARGE_FLEET).clamp(MIN_INTERVAL, MAX_INTERVAL);
        let interval = unhurried.min(limit / count);
        let begun = Instant::now();
        tracing::info!(connections, "stopping: moving clients to other servers");
        for shed in 1..=count {
            // Clients may leave by themselves. Their turns would then close each new connection.
            if self.clients.taken() <= FEW {
                return;
            }
            self.drain.turns.add_permits(1);
            sleep_until(begun + interval * shed).await;
        }
    }
}

/// Whether another server runs, to which clerks can move.
fn has_partner(status: &ServerStatus) -> bool {
    matches!(status.role, RoleName::Primary | RoleName::Backup)
        || status.peers.iter().any(|peer| peer.is_reachable)
}

/// Tells connections when to close, the oldest first.
#[derive(Debug)]
pub(super) struct Drain {
    has_begun: AtomicBool,
    turns: Semaphore,
}

impl Drain {
    pub(super) const fn new() -> Self {
        Self {
            has_begun: AtomicBool::new(false),
            turns: Semaphore::const_new(0),
        }
    }

    /// Whether the server was asked to stop.
    pub(super) fn has_begun(&self) -> bool {
        self.has_begun.load(Ordering::Relaxed)
    }

    /// Waits until the caller's connection must close.
    pub(super) async fn turn(&self) {
        if let Ok(turn) = self.turns.acquire().await {
            turn.forget();
        }
    }

    /// Ends all remaining connections.
    pub(super) fn finish(&self) {
        self.turns.close();
    }
}
