//! The idle timeout of a connection.
//!
//! A client whose host has vanished closes nothing, and behind a proxy TCP does not notice it
//! either. Its connection would count against the limit for ever. A live clerk sends more often.

use std::pin::Pin;
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep};

/// The idle timer of a connection. Usually it only reads the clock.
pub(crate) struct Idle {
    limit: Duration,
    last_seen: Instant,
    timer: Pin<Box<Sleep>>,
}

impl Idle {
    pub(crate) fn new(limit: Duration) -> Self {
        Self {
            limit,
            last_seen: Instant::now(),
            timer: Box::pin(sleep(limit)),
        }
    }

    /// Resets the timer, because a request was in progress until now.
    pub(super) fn note(&mut self) {
        self.last_seen = Instant::now();
    }

    /// Restarts the timer with a timeout of at most `limit`.
    pub(super) fn shorten(&mut self, limit: Duration) {
        *self = Self::new(self.limit.min(limit));
    }

    /// Waits until the connection has been idle for the whole timeout.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub(super) async fn is_over(&mut self) {
        loop {
            self.timer.as_mut().await;
            let over = self.last_seen + self.limit;
            if Instant::now() >= over {
                return;
            }
            self.timer.as_mut().reset(over);
        }
    }
}
