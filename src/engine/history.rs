//! Has a driver's machine keep its history, and passes the ended grants on to the log.

use std::sync::Arc;

use crate::machine::{HistorySettings, Unlogged};
use crate::metrics::Metrics;
use crate::types::UnixTime;

/// A driver's settings for the history.
#[derive(Debug)]
pub(super) struct HistoryKeeper {
    pub(super) bytes: u64,
    /// Grants that ended earlier are not logged.
    pub(super) logs_from: UnixTime,
    pub(super) metrics: Arc<Metrics>,
}

impl HistoryKeeper {
    /// Call this after each round. `keep` calls `Machine::keep_history`.
    pub(super) fn attend(&self, keep: impl FnOnce(HistorySettings) -> Unlogged) {
        let log = self.metrics.grant_log.get();
        let Unlogged { grants, dropped } = keep(HistorySettings {
            bytes: self.bytes,
            logs_from: log.map(|_| self.logs_from),
        });
        if let Some(log) = log {
            grants.iter().for_each(log);
            self.metrics.grants_unlogged.add(dropped);
        }
    }
}
