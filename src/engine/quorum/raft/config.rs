//! The configuration of openraft, and why it differs from the defaults.

use std::sync::Arc;

use openraft::{Config, SnapshotPolicy};

use super::Stopped;
use crate::engine::quorum::core::Timeouts;

/// A member that lacks more than `kept_entries` counts as lagging.
pub(super) fn config(timeouts: Timeouts, kept_entries: u64) -> Result<Arc<Config>, Stopped> {
    let election = u64::try_from(timeouts.election.as_millis()).expect("at most a minute");
    let config = Config {
        cluster_name: "lockservice".to_owned(),
        // openraft ignores a heartbeat's reply after `heartbeat_interval`, so a short interval
        // would also be a short deadline. Our modules `heartbeat` and `election` trigger the
        // heartbeats and elections instead. The election timeouts must exceed that interval. They
        // also set openraft's leader lease, which `election` bypasses.
        enable_heartbeat: false,
        enable_elect: false,
        heartbeat_interval: 8 * election,
        election_timeout_min: 9 * election,
        election_timeout_max: 10 * election,
        // A restarted leader would otherwise stand for election at once. Without our pre-vote, it
        // could depose its successor.
        enable_leader_restore: Some(false),
        // The engine triggers snapshots itself, by the size of the log in bytes.
        snapshot_policy: SnapshotPolicy::Never,
        // The engine also purges the log itself, by bytes as well as by entries.
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: kept_entries,
        backoff: Some("10ms 20ms ..200ms".to_owned()),
        ..Config::default()
    };
    let config = config.validate();
    config
        .map(Arc::new)
        .map_err(|error| Stopped(error.to_string()))
}
