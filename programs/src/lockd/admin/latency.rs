//! How long calls took in the last quarter of an hour.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::Serialize;
use tokio::time::{MissedTickBehavior, interval};

use lockservice::internals::metrics::MethodMetrics;
use lockservice::internals::poison::locked;
use lockservice::internals::server::Observer;

/// The length of a period.
const PERIOD: Duration = Duration::from_secs(10);

/// How many periods to keep: those of a quarter of an hour.
const PERIODS: usize = 90;

/// The methods whose calls people wait for.
const METHODS: [&str; 4] = ["lock", "unlock", "acquire", "release"];

/// The last periods.
#[derive(Debug, Default)]
pub(super) struct Latency(Mutex<VecDeque<Period>>);

/// The calls of a period.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
struct Period {
    /// Its end, in seconds since 1970.
    at: u64,
    calls: u64,
    /// None without a call.
    median_us: Option<f64>,
    p99_us: Option<f64>,
}

/// Upper bounds in seconds, and how many calls took no longer.
type Buckets = Vec<(f64, u64)>;

impl Latency {
    /// Begins to count.
    pub(super) fn start(observers: Vec<Observer>) -> Arc<Self> {
        let latency = Arc::<Self>::default();
        let kept = latency.clone();
        tokio::spawn(async move {
            let mut ticks = interval(PERIOD);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            let mut before = count(&observers);
            loop {
                ticks.tick().await;
                let now = count(&observers);
                let since = SystemTime::now().duration_since(UNIX_EPOCH);
                let at = since.unwrap_or_default().as_secs();
                kept.add(Period::new(at, &before, &now));
                before = now;
            }
        });
        latency
    }

    fn add(&self, period: Period) {
        let mut periods = locked(&self.0);
        if periods.len() == PERIODS {
            periods.pop_front();
        }
        periods.push_back(period);
    }

    /// The periods as JSON, the last one last.
    pub(super) fn json(&self) -> String {
        let periods = locked(&self.0);
        serde_json::to_string(&*periods).expect("numbers can be encoded")
    }
}

/// Counts all calls so far.
fn count(observers: &[Observer]) -> Buckets {
    let mut all = Buckets::new();
    for observer in observers {
        let methods = observer.metrics().requests().methods();
        for method in methods.filter(|it: &&MethodMetrics| METHODS.contains(&it.method)) {
            for (index, (bound, count)) in method.durations.buckets().enumerate() {
                match all.get_mut(index) {
                    Some((_, sum)) => *sum += count,
                    None => all.push((bound, count)),
                }
            }
        }
    }
    all
}

impl Period {
    fn new(at: u64, before: &Buckets, now: &Buckets) -> Self {
        let pairs = now.iter().zip(before);
        let counts = pairs.map(|((bound, now), (_, before))| (*bound, now - before));
        let counts: Buckets = counts.collect();
        Self {
            at,
            calls: counts.iter().map(|(_, count)| count).sum(),
            median_us: quantile(&counts, 0.5),
            p99_us: quantile(&counts, 0.99),
        }
    }
}

/// Estimates a quantile in microseconds, as if the calls of a bucket were spread evenly over it.
fn quantile(counts: &Buckets, quantile: f64) -> Option<f64> {
    let all: u64 = counts.iter().map(|(_, count)| count).sum();
    let mut below = 0.0;
    let mut lower = 0.0;
    let rank = quantile * all as f64;
    for (upper, count) in counts {
        let count = *count as f64;
        if count > 0.0 && below + count >= rank {
            let upper = if upper.is_finite() { *upper } else { lower };
            return Some((lower + (upper - lower) * (rank - below) / count) * 1e6);
        }
        below += count;
        lower = *upper;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_within_the_bucket_that_has_them() {
        let before = vec![(0.001, 5), (0.01, 0), (f64::INFINITY, 0)];
        let now = vec![(0.001, 105), (0.01, 100), (f64::INFINITY, 0)];
        let period = Period::new(7, &before, &now);
        assert_eq!(period.calls, 200);
        let median = period.median_us.expect("there are calls");
        assert!((median - 1_000.0).abs() < 1.0, "{median}");
        let p99 = period.p99_us.expect("there are calls");
        assert!((p99 - 9_820.0).abs() < 1.0, "{p99}");
        assert_eq!(Period::new(7, &now, &now).median_us, None);
    }
}
