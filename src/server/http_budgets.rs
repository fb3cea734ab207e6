//! What clients that speak HTTP may use of a server.
//!
//! A request occupies its connection, so waiting requests must not take all connections. Renewals
//! and releases share the remaining connections with other short requests.

use std::sync::OnceLock;

use crate::engine::Budget;

/// The connections of the gateway, and the requests that wait on them.
#[derive(Debug, Default)]
pub(super) struct HttpBudgets {
    /// Set if the server has an HTTP listener, which enforces it.
    pub(super) max_connections: OnceLock<usize>,
    pub(super) connections: Budget,
    pub(super) waits: Budget,
}

impl HttpBudgets {
    /// How many requests may wait. 25 % of the connections, rounded up, are kept for other
    /// requests.
    pub(super) fn max_waits(&self) -> usize {
        let all = self.max_connections.get().copied().unwrap_or(usize::MAX);
        all - all.div_ceil(4)
    }
}
