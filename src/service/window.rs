//! Decides how many requests of a listing or an import are in flight. It has no clock or I/O.
//!
//! Beyond a few, they only serve to cover the round trip. Any further ones would wait at the leader
//! or on a slow link, ahead of locks and renewals. So the window grows while answers come about as
//! fast as the fastest did, and shrinks in proportion when they come later, as in TCP Vegas.

use std::time::Duration;

/// The longest delay that does not count as congestion. 100 ms: a third of the time after which a
/// request is hedged, which leaves room for the round trip.
const MAX_DELAY: Duration = Duration::from_millis(100);

/// How many requests may be in flight.
#[derive(Debug, Clone, Copy)]
pub struct Window {
    size: usize,
    least: usize,
    most: usize,
    interval: Duration,
    fastest: Duration,
}

impl Window {
    /// Begins with `least`. It grows up to `most`, and no further than a round trip has room for
    /// with one request in each `interval`.
    #[must_use]
    pub const fn new(least: usize, most: usize, interval: Duration) -> Self {
        Self {
            size: least,
            least,
            most,
            interval,
            fastest: Duration::MAX,
        }
    }

    /// The number of requests.
    #[must_use]
    pub const fn size(&self) -> usize {
        self.size
    }

    /// Returns the window after a read that `took` this long, and was sent as one of `in_flight`.
    #[must_use]
    pub fn after(self, in_flight: usize, took: Duration) -> Self {
        let fastest = self.fastest.min(took);
        // Without congestion a read can take twice as long: if it has just missed an exchange
        // between the servers, it waits for that one and then for its own.
        let tolerated = fastest + MAX_DELAY.min(fastest * 3 / 2);
        // The answer tells only of the load at that time, and the window may be twice that by now.
        let in_time = (in_flight as u128 * tolerated.as_nanos()).div_ceil(took.as_nanos().max(1));
        let covering = fastest.as_nanos() / self.interval.as_nanos();
        let fitting = usize::try_from(in_time.min(covering)).unwrap_or(usize::MAX);
        Self {
            size: fitting.min(self.size + 1).min(self.most).max(self.least),
            fastest,
            ..self
        }
    }
}
