//! The driver's monotonic clock, which also counts the time that the host is suspended.

use std::time::Duration;

use tokio::time::Instant;

use crate::engine::Now;
use crate::suspension::suspended;

/// Measures the time since the server started.
#[derive(Debug)]
pub(super) struct Clock {
    started: Instant,
    suspended_before: Duration,
    /// For how long the machine was suspended since the start.
    suspended: Duration,
}

impl Clock {
    pub(super) fn start() -> Self {
        Self {
            started: Instant::now(),
            suspended_before: suspended(),
            suspended: Duration::ZERO,
        }
    }

    /// Notices whether the machine was suspended. Call this once for many messages, because it
    /// reads two clocks.
    pub(super) fn notice_suspension(&mut self) {
        self.suspended = suspended().saturating_sub(self.suspended_before);
    }

    pub(super) fn now(&self) -> Now {
        self.moment(Instant::now())
    }

    /// Converts an instant since the last suspension.
    pub(super) fn moment(&self, instant: Instant) -> Now {
        Now(instant.saturating_duration_since(self.started) + self.suspended)
    }

    /// Converts `moment` to the deadline of a Tokio timer.
    pub(super) fn timer(&self, moment: Now) -> Instant {
        self.started + moment.0.saturating_sub(self.suspended)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;
    use crate::suspension::tests::suspend;

    #[tokio::test(start_paused = true)]
    async fn it_goes_on_while_the_machine_is_suspended() {
        const HOUR: Duration = Duration::from_hours(1);
        const SECOND: Duration = Duration::from_secs(1);
        suspend(HOUR);
        let mut clock = Clock::start();
        advance(SECOND).await;
        clock.notice_suspension();
        assert_eq!(
            clock.now(),
            Now(SECOND),
            "what was before the start does not count"
        );
        suspend(HOUR);
        clock.notice_suspension();
        assert_eq!(clock.now(), Now(HOUR + SECOND));
        let due = clock.now().after(SECOND);
        assert_eq!(clock.timer(due), Instant::now() + SECOND);
    }
}
