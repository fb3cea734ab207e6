//! Makes a driver's machine record its history, and passes the ended grants to the history log.
//!
//! A member that restarts replays its Raft log. It passes a grant on only if the grant ended after
//! the last command that this log shows as applied. No clock decides that.

use std::sync::Arc;

use crate::machine::{HistorySettings, Unlogged};
use crate::metrics::Metrics;
use crate::types::OpNumber;

/// A driver's settings for the history.
#[derive(Debug)]
pub(super) struct HistoryKeeper {
    pub(super) bytes: u64,
    /// An earlier process has logged the grants that ended up to this command.
    pub(super) logs_after: OpNumber,
    pub(super) metrics: Arc<Metrics>,
}

impl HistoryKeeper {
    /// Call this after each round. `keep` calls `Machine::keep_history`.
    pub(super) fn attend(&self, keep: impl FnOnce(HistorySettings) -> Unlogged) {
        let log = self.metrics.grant_log.get();
        let Unlogged { grants, has_gap } = keep(HistorySettings {
            bytes: self.bytes,
            logs_after: log.map(|_| self.logs_after),
        });
        if has_gap {
            tracing::warn!(
                "the history log may have a gap: this server continues from a snapshot, so grants \
                 that ended while it was away are only in the logs of the other servers"
            );
        }
        if let Some(log) = log {
            grants.into_iter().for_each(log);
        }
    }
}
