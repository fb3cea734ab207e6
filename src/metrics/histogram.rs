//! A histogram of durations.

use std::time::Duration;

use super::Counter;

/// For calls, in microseconds: three buckets to a power of ten. A call to a pair takes some 30 us,
/// a disk some milliseconds, and a failover up to seconds.
const OF_CALLS: [u64; 19] = [
    10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000,
    500_000, 1_000_000, 2_500_000, 5_000_000, 10_000_000,
];

/// For locks, in microseconds: from a millisecond to a day.
const OF_LOCKS: [u64; 9] = [
    1_000,
    10_000,
    100_000,
    1_000_000,
    10_000_000,
    60_000_000,
    600_000_000,
    3_600_000_000,
    86_400_000_000,
];

/// Durations, counted in buckets.
#[derive(Debug)]
pub struct Histogram {
    /// The upper bounds of the buckets, in microseconds.
    bounds: &'static [u64],
    /// The last one is for what exceeds all bounds.
    buckets: Vec<Counter>,
    nanoseconds: Counter,
}

impl Histogram {
    /// For the durations of calls.
    pub(super) fn of_calls() -> Self {
        Self::new(&OF_CALLS)
    }

    /// For how long people wait for locks, and hold them.
    pub(super) fn of_locks() -> Self {
        Self::new(&OF_LOCKS)
    }

    fn new(bounds: &'static [u64]) -> Self {
        Self {
            bounds,
            buckets: (0..=bounds.len()).map(|_| Counter::default()).collect(),
            nanoseconds: Counter::default(),
        }
    }

    pub(crate) fn record(&self, duration: Duration) {
        let micros = duration.as_micros();
        let bucket = self
            .bounds
            .iter()
            .position(|bound| micros <= u128::from(*bound));
        self.buckets[bucket.unwrap_or(self.bounds.len())].add(1);
        let nanoseconds = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        self.nanoseconds.add(nanoseconds);
    }

    /// The sum of all durations, in seconds.
    #[must_use]
    pub fn sum(&self) -> f64 {
        Duration::from_nanos(self.nanoseconds.count()).as_secs_f64()
    }

    /// The buckets: the upper bound of each, in seconds, and how many durations are in it. The last
    /// bound is infinite.
    pub fn buckets(&self) -> impl Iterator<Item = (f64, u64)> {
        let bounds = self.bounds.iter().map(|micros| *micros as f64 / 1e6);
        let bounds = bounds.chain([f64::INFINITY]);
        bounds.zip(self.buckets.iter().map(Counter::count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_counts_in_the_first_bucket_that_has_room_for_it() {
        let histogram = Histogram::of_calls();
        for micros in [0, 10, 11, 10_000_000, 10_000_001] {
            histogram.record(Duration::from_micros(micros));
        }
        let filled = histogram.buckets().filter(|(_, count)| *count > 0);
        let filled: Vec<_> = filled.collect();
        assert_eq!(
            filled,
            [(1e-5, 2), (2.5e-5, 1), (10.0, 1), (f64::INFINITY, 1)]
        );
        assert!((histogram.sum() - 20.000_022).abs() < 1e-9);
    }
}
