//! Exponential backoff with jitter, shared by all requests of a clerk. The caller passes the time.
//!
//! The backoff acts as a retry budget: however many requests fail together, the pause doubles once,
//! and they retry together. A success does not reset the pause, because an overloaded server still
//! answers some requests. Only a time without failures does.

use std::time::Duration;

use tokio::time::Instant;

#[derive(Debug, Default)]
pub(in crate::clerk) struct Backoff {
    pause: Duration,
    retry_at: Option<Instant>,
}

impl Backoff {
    /// Notes a failure, and returns when to retry: after a pause of `min` to `max`, less jitter.
    pub(in crate::clerk) fn failed(
        &mut self,
        now: Instant,
        min: Duration,
        max: Duration,
    ) -> Instant {
        self.pause = match self.retry_at {
            Some(at) if now < at => return at,
            Some(at) if now < at + 2 * max => max.min(2 * self.pause),
            _ => min,
        };
        *self.retry_at.insert(now + jittered(self.pause))
    }
}

/// Returns between half and all of `pause`, so that clerks which failed together drift apart.
pub(in crate::clerk) fn jittered(pause: Duration) -> Duration {
    pause.mul_f64(f64::midpoint(1.0, fastrand::f64()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_doubles_once_for_all_failures_in_it_and_resets_after_a_quiet_time() {
        let [min, max] = [2, 10].map(Duration::from_secs);
        let mut backoff = Backoff::default();
        let mut now = Instant::now();
        for pause in [2, 4, 8, 10, 10].map(Duration::from_secs) {
            let retry_at = backoff.failed(now, min, max);
            assert!((pause / 2..=pause).contains(&(retry_at - now)));
            assert_eq!(backoff.failed(now + pause / 4, min, max), retry_at);
            now = retry_at;
        }
        now += 2 * max;
        assert!(backoff.failed(now, min, max) <= now + min);
    }
}
