//! The time limit of a call.

use std::time::Duration;

use tokio::time::Instant;

/// How long an operation may take.
#[derive(Debug, Clone, Copy)]
pub(in crate::clerk) struct TimeLimit {
    pub(in crate::clerk) after: Duration,
    pub(in crate::clerk) deadline: Instant,
    /// When the operation began, or resumed after a wait. Cached to save reading the clock.
    pub(in crate::clerk) now: Instant,
    /// When the operation began, or left a backlog. All its steps share that time.
    pub(super) begun: Instant,
    /// The caller's own deadline, which no wait for a permit extends.
    latest: Option<Instant>,
}

impl TimeLimit {
    /// Starts the time limit now.
    pub(in crate::clerk) fn new(after: Duration) -> Self {
        let now = Instant::now();
        Self {
            after,
            deadline: now + clamp(after),
            now,
            begun: now,
            latest: None,
        }
    }

    pub(in crate::clerk) fn between(now: Instant, deadline: Instant) -> Self {
        Self {
            after: deadline - now,
            deadline,
            now,
            begun: now,
            latest: None,
        }
    }

    /// Starts a time limit that no wait for a permit extends.
    pub(in crate::clerk) fn fixed(after: Duration) -> Self {
        let limit = Self::new(after);
        limit.within(limit)
    }

    /// Caps the deadline at that of `outer`.
    pub(in crate::clerk) fn within(mut self, outer: Self) -> Self {
        self.latest = Some(outer.deadline);
        if outer.deadline <= self.deadline {
            self.after = outer.after;
            self.deadline = outer.deadline;
            self.begun = outer.begun;
        }
        self
    }

    /// Continues after a wait. The timeout restarts from the last `progress` of earlier calls.
    pub(in crate::clerk) fn resume(&mut self, progress: Option<Instant>) {
        self.now = Instant::now();
        if let Some(progress) = progress {
            let extended = self.deadline.max(progress + clamp(self.after));
            self.deadline = extended.min(self.latest.unwrap_or(extended));
        }
    }

    /// Notes that the operation has just waited behind others. A backlog leaves the next calls as
    /// little time as this one, so it counts as short.
    pub(in crate::clerk) const fn leave_backlog(&mut self) {
        self.begun = self.now;
    }
}

/// Returns at most a year. The clock overflows if [`Duration::MAX`] is added to it.
pub(in crate::clerk) fn clamp(duration: Duration) -> Duration {
    duration.min(Duration::from_hours(365 * 24))
}
