//! The median of recent latencies: a link's round-trip time, or a disk's sync time.

use std::collections::VecDeque;
use std::time::Duration;

/// The number of samples: enough that two outliers do not count, and few enough to follow a change
/// within seconds.
const SAMPLES: usize = 5;

/// The last few measurements.
#[derive(Debug, Default)]
pub(super) struct Latency(VecDeque<Duration>);

impl Latency {
    pub(super) fn record(&mut self, sample: Duration) {
        self.0.truncate(SAMPLES - 1);
        self.0.push_front(sample);
    }

    pub(super) fn median(&self) -> Option<Duration> {
        let mut sorted: Vec<_> = self.0.iter().copied().collect();
        sorted.sort_unstable();
        Some(sorted[sorted.len().checked_sub(1)? / 2])
    }
}
