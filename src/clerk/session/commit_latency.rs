//! Estimates how long the servers take to commit a call and to answer it.
//!
//! Renewals cannot tell, because they need no sync. So the samples come from requests that join a
//! queue. The estimate is their decaying maximum, because a commit takes longest when it has just
//! missed a sync, and the release of a hot lock usually has.
//!
//! A stall says nothing about the next call, however many calls it delays. So samples count in
//! rounds, as in TCP: a round begins with the reply to a call that was sent during the last round.

use std::time::Duration;

use tokio::time::Instant;

/// A sample counts as at most this multiple of the previous round's, so one stall only doubles the
/// estimate. An early withdrawal could miss a lock.
pub(super) const MAX_RISE: u32 = 2;

/// A commit waits for up to this many syncs, its own included.
const MAX_SPREAD: u32 = 3;

/// Each round closes this fraction of the gap between the estimate and a shorter sample.
const DECAY: u32 = 8;

/// A session's estimator.
#[derive(Debug)]
pub(super) struct CommitLatency {
    estimate: Duration,
    round_began: Instant,
    /// The first samples of this round and of the previous one.
    current: Duration,
    previous: Duration,
}

impl CommitLatency {
    /// Begins with the call that has opened the session. Its time may include a dial, so it only
    /// bounds the estimate.
    pub(super) fn new(sent: Instant, now: Instant) -> Self {
        Self {
            estimate: Duration::ZERO,
            round_began: sent,
            current: now - sent,
            previous: now - sent,
        }
    }

    /// Notes that a call which was `sent` then is answered `now`. The network takes `min_rtt`.
    pub(super) fn record(&mut self, sent: Instant, now: Instant, min_rtt: Duration) {
        let sample = now - sent;
        if sent >= self.round_began {
            self.round_began = now;
            self.previous = self.current;
            self.current = sample;
            self.estimate -= self.estimate.saturating_sub(sample) / DECAY;
        }
        let confirmed = sample.min(MAX_RISE * self.previous);
        self.estimate = self.estimate.clamp(confirmed, ceiling(sample, min_rtt));
    }

    /// Notes the time of another call. It can only show that an earlier stall is over.
    pub(super) fn limit_by(&mut self, sample: Duration, min_rtt: Duration) {
        let ceiling = ceiling(sample, min_rtt);
        self.current = self.current.min(ceiling);
        self.estimate = self.estimate.min(ceiling);
    }

    pub(super) const fn estimate(&self) -> Duration {
        self.estimate
    }
}

/// The longest commit that fits a `sample`. A higher estimate is that of a stall which is over.
/// Only the wait for the disks varies by [`MAX_SPREAD`], and the network's part does not.
fn ceiling(sample: Duration, min_rtt: Duration) -> Duration {
    let syncs = sample.saturating_sub(min_rtt);
    sample + (MAX_SPREAD - 1) * syncs
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the estimate after calls that were sent and answered at these times, in a session
    /// that took from 0 to 80 to open. All times are in milliseconds.
    fn estimate(calls: &[(u64, u64)]) -> u128 {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut latency = CommitLatency::new(at(0), at(80));
        for (sent, answered) in calls {
            latency.record(at(*sent), at(*answered), Duration::ZERO);
        }
        latency.estimate().as_millis()
    }

    #[test]
    fn one_stall_only_doubles_the_estimate_however_many_calls_it_delays() {
        assert_eq!(estimate(&[(100, 900), (200, 900), (300, 900)]), 160);
    }

    #[test]
    fn two_slow_rounds_raise_the_estimate_until_a_call_is_fast() {
        assert_eq!(estimate(&[(100, 900), (900, 1_700)]), 800);
        assert_eq!(estimate(&[(100, 900), (900, 1_700), (1_700, 1_710)]), 30);
    }

    #[test]
    fn the_maximum_decays_once_in_a_round() {
        assert_eq!(estimate(&[(100, 260), (300, 380), (310, 390)]), 150);
    }
}
