//! The options of a cluster in the test kit.

use std::time::Duration;

use crate::config::{Limits, Timing};

/// How to run a [`Cluster`](super::Cluster): where, with how many members, and with which timing.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// use lockservice::testkit::ClusterOptions;
///
/// let options = ClusterOptions::memory(3).election_timeout(Duration::from_secs(10));
/// ```
#[derive(Debug, Clone)]
#[must_use = "nothing happens before the cluster is started"]
pub struct ClusterOptions {
    pub(super) count: usize,
    pub(super) is_in_memory: bool,
    pub(super) timing: Timing,
    pub(super) limits: Limits,
    pub(super) seed: Option<u64>,
}

impl ClusterOptions {
    /// Runs each of three or five servers on its own thread, with real sockets and files.
    pub fn threads(count: usize) -> Self {
        Self {
            count,
            is_in_memory: false,
            timing: Timing::default(),
            limits: Limits::default(),
            seed: None,
        }
    }

    /// Runs three or five servers as tasks of the test's runtime, with a network and disks in
    /// memory. They follow Tokio's clock, so a test may pause that. A server that is killed keeps
    /// what it had synced.
    ///
    /// A clerk reaches them only over [`Cluster::network`](super::Cluster::network).
    pub fn memory(count: usize) -> Self {
        Self {
            is_in_memory: true,
            ..Self::threads(count)
        }
    }

    /// Sets [`Timing::election_timeout`]. With a longer one, there are fewer heartbeats, so
    /// simulated time passes faster. The maximum is a minute.
    pub const fn election_timeout(mut self, election_timeout: Duration) -> Self {
        self.timing.election_timeout = election_timeout;
        self
    }

    /// Sets all timeouts of the servers.
    pub const fn timing(mut self, timing: Timing) -> Self {
        self.timing = timing;
        self
    }

    /// Sets the limits of the servers.
    pub const fn limits(mut self, limits: Limits) -> Self {
        self.limits = limits;
        self
    }

    /// Sets the seed of a cluster in memory. See
    /// [`PairOptions::seed`](crate::testkit::PairOptions::seed).
    pub const fn seed(mut self, seed: u64) -> Self {
        self.seed = Some(seed);
        self
    }
}
