//! Sheds the connections of clients gradually, before a server stops.
//!
//! If thousands of connections closed at once, their clerks would all dial at once. The handshakes
//! would queue for seconds, and no lease would be renewed meanwhile. A clerk that is shed early
//! moves to another server, which relays to this one. So this server hands over only afterwards,
//! when its clients need no handshake to reach the next leader.

use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until, timeout};

use super::Shared;
use crate::service::{RoleName, ServerStatus};

/// How many connections may close at once. Their TLS handshakes take a tenth of a second.
const FEW: usize = 200;

/// The time between two connections that are shed, unless the timeout is too short for that. A
/// millisecond: TLS handshakes then take less than half of a core.
const INTERVAL: Duration = Duration::from_millis(1);

impl Shared {
    /// Sheds the connections of clients, if there are many, and another server can take them.
    pub(super) async fn shed_clients(&self) {
        let limit = self.timing.drain_timeout;
        let connections = self.clients.taken();
        if connections <= FEW || limit.is_zero() {
            return;
        }
        let shedding = async {
            if has_partner(&self.status(None).await) {
                self.drain.shed(connections - FEW, limit).await;
            }
        };
        let _ = timeout(limit, shedding).await;
    }
}

/// Whether another server runs, to which clerks can move.
fn has_partner(status: &ServerStatus) -> bool {
    matches!(status.role, RoleName::Primary | RoleName::Backup)
        || status.peers.iter().any(|peer| peer.is_reachable)
}

/// Tells connections when to close, the oldest first.
#[derive(Debug)]
pub(super) struct Drain(Semaphore);

impl Drain {
    pub(super) const fn new() -> Self {
        Self(Semaphore::const_new(0))
    }

    /// Waits until the caller's connection must close.
    pub(super) async fn turn(&self) {
        if let Ok(turn) = self.0.acquire().await {
            turn.forget();
        }
    }

    /// Sheds a positive number of `connections`, evenly and within `limit`.
    async fn shed(&self, connections: usize, limit: Duration) {
        let count = u32::try_from(connections).unwrap_or(u32::MAX);
        let interval = INTERVAL.min(limit / count);
        let begun = Instant::now();
        tracing::info!(connections, "stopping: moving clients to other servers");
        for shed in 1..=count {
            self.0.add_permits(1);
            sleep_until(begun + interval * shed).await;
        }
    }

    /// Ends all remaining connections.
    pub(super) fn finish(&self) {
        self.0.close();
    }
}
