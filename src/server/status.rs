//! The status of a server: what its engine reports, and what only the server knows.

use std::time::{Duration, UNIX_EPOCH};

use rustix::time::{ClockId, clock_gettime};

use super::Shared;
use crate::service::{AccessStatus, ServerStatus};
use crate::types::ProcessId;

impl Shared {
    /// How the server sees itself and its peers.
    pub(super) async fn status(&self, access: Option<AccessStatus>) -> ServerStatus {
        let status = self.engine.status().await;
        let version = env!("CARGO_PKG_VERSION").to_owned();
        let limits = self.limits;
        let own_limit = limits.memory.map(|_| limits.lock_bytes());
        let uptime = self.started.elapsed();
        let servers = self.engine.servers();
        let (reason, peers) = self.engine.problems();
        let is_full = self.clients.taken() >= limits.connections;
        let stopping = self.drain.has_begun();
        ServerStatus {
            stopping,
            // Clients derive `whole` from this field.
            in_sync: status.in_sync && !stopping,
            tokens_ahead: self.token_lead(status.highest_token).map(|it| it.ahead),
            clock: self.wall_clock.0().duration_since(UNIX_EPOCH).ok(),
            address: self.engine.address().to_string(),
            servers: servers.iter().map(ToString::to_string).collect(),
            leader: self.engine.leader(&status).map(|it| it.to_string()),
            server: self.me,
            state_limit: status.state_limit.or(own_limit),
            memory_limit: limits.memory,
            limits: Some(limits.into()),
            uptime,
            process: ProcessId::of_this_process(),
            cpu_time: cpu_time(),
            busy_poll: self.timing.busy_poll,
            version,
            #[cfg(feature = "_tls")]
            certificate: self.trust.valid_for(),
            #[cfg(not(feature = "_tls"))]
            certificate: None,
            access,
            timing: self.engine.timing(),
            reason,
            peers,
            connection_limit_reached: is_full.then_some(limits.connections as u64),
            ..status
        }
    }
}

/// The processor time that this process has used.
fn cpu_time() -> Duration {
    let used = clock_gettime(ClockId::ProcessCPUTime);
    Duration::try_from(used).unwrap_or_default()
}
