//! Counts what a server does, for monitoring.
//!
//! Each count is an atomic, which anybody may read at any time. Counting takes some nanoseconds and
//! waits for nobody. The timing of requests costs more, so it begins only when somebody asks for
//! it.

mod histogram;
mod requests;

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

pub use self::histogram::Histogram;
pub(crate) use self::requests::Timer;
pub use self::requests::{MethodMetrics, RequestMetrics};
use crate::service::{Denial, EndedGrant, Refusal, Right};

/// An atomic counter.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    pub(crate) fn add(&self, count: u64) {
        self.0.fetch_add(count, Ordering::Relaxed);
    }

    /// The count.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A counter for each value of a label. All values are known from the start.
#[derive(Debug)]
pub struct Counters(Vec<(&'static str, Counter)>);

impl Counters {
    /// Creates a counter at zero for each of `values`.
    #[must_use]
    pub fn new(values: &[&'static str]) -> Self {
        let counters = values.iter().map(|value| (*value, Counter::default()));
        Self(counters.collect())
    }

    /// Increments the counter of `value`, which must be one of the known values.
    pub fn add(&self, value: &'static str) {
        let found = self.0.iter().find(|(known, _)| *known == value);
        debug_assert!(found.is_some(), "`{value}` is not a value of the label");
        if let Some((_, counter)) = found {
            counter.add(1);
        }
    }

    /// The values of the label, with their counts.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, u64)> {
        self.0
            .iter()
            .map(|(value, counter)| (*value, counter.count()))
    }
}

/// What a server has counted since it started.
#[derive(Debug)]
pub struct Metrics {
    requests: OnceLock<RequestMetrics>,
    /// Changes of the server's role, by what happened.
    pub role_changes: Counters,
    /// Probes of the other server of a pair, by their result.
    pub probes: Counters,
    /// Sessions that the leader closed because their clients were silent.
    pub sessions_expired: Counter,
    /// Sessions that expired while they held locks or waited for some.
    pub sessions_lost: Counter,
    /// Locks that were taken from their holders.
    pub locks_broken: Counter,
    /// Snapshots that a member could not read when it had to send them.
    pub snapshot_read_errors: Counter,
    /// How long clients waited for owned locks.
    pub waits: Histogram,
    /// How long clients held owned locks.
    pub holds: Histogram,
    /// How long the backup took to acknowledge commands.
    pub acknowledgements: Histogram,
    /// How long it took to write to the log on disk.
    pub log_writes: Histogram,
    /// How long clients and other servers took to connect over TLS.
    pub tls_handshakes: Histogram,
    /// Connections that were refused, by the reason.
    pub refused_connections: Counters,
    /// Requests that the access policy denied, by the missing right.
    pub denials: Counters,
    /// If set, the engine's task calls it with each grant that ends. It must not block.
    pub grant_log: OnceLock<fn(EndedGrant)>,
}

impl Default for Metrics {
    fn default() -> Self {
        Self {
            requests: OnceLock::new(),
            role_changes: Counters::new(&ROLE_CHANGES),
            probes: Counters::new(&["answered", "refused", "broken", "silent"]),
            sessions_expired: Counter::default(),
            sessions_lost: Counter::default(),
            locks_broken: Counter::default(),
            snapshot_read_errors: Counter::default(),
            waits: Histogram::of_locks(),
            holds: Histogram::of_locks(),
            acknowledgements: Histogram::of_calls(),
            log_writes: Histogram::of_calls(),
            tls_handshakes: Histogram::of_calls(),
            refused_connections: Counters::new(&["busy", "quota", "tls", "version", "other"]),
            denials: Counters::new(&["lock", "look", "break", "admin", "unknown_client"]),
            grant_log: OnceLock::new(),
        }
    }
}

/// The values of the label of [`Metrics::role_changes`].
const ROLE_CHANGES: [&str; 7] = [
    "formed",
    "joined",
    "took_over",
    "lost_backup",
    "stepped_down",
    "elected",
    "follows",
];

impl Metrics {
    /// The requests of clients. The first call begins to count them.
    pub fn requests(&self) -> &RequestMetrics {
        self.requests.get_or_init(RequestMetrics::default)
    }

    /// Counts a request that the access policy denied.
    pub(crate) fn count_denial(&self, why: Refusal) {
        let Refusal::Denied(denial) = why else {
            return;
        };
        self.denials.add(match denial {
            Denial::Unknown => "unknown_client",
            Denial::Lacks(Right::Lock) => "lock",
            Denial::Lacks(Right::Look) => "look",
            Denial::Lacks(Right::Break) => "break",
            Denial::NotAdmin => "admin",
        });
    }

    /// The requests of clients, if they are counted.
    pub(crate) fn counted_requests(&self) -> Option<&RequestMetrics> {
        self.requests.get()
    }
}
