//! Exponential backoff with jitter, shared by all requests of a clerk. The caller passes the time.
//!
//! The backoff acts as a retry budget: however many requests fail together, the pause doubles once,
//! and they retry together. A success does not reset the pause, because an overloaded server still
//! answers some requests. Only a time without failures does.

use std::time::Duration;

use backon::{BackoffBuilder as _, ConstantBuilder};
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
    let half = ConstantBuilder::new().with_delay(pause / 2);
    half.with_jitter().build().next().unwrap_or(pause)
}

/// Returns one of 500,000 numbers. It comes from the jitter's generator, so one seed decides both.
pub(super) fn random_number() -> usize {
    jittered(Duration::from_secs(1)).subsec_micros() as usize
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
