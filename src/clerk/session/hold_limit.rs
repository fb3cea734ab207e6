//! Limits how long a lock is held, so that a program that hangs gives its lock up.
//!
//! No step may depend on that program. So the time starts when the session learns of the grant,
//! even if nobody polls the request, and the timer runs on the [standby thread](super::standby).
//! The timer ends the hold by an ordinary loss, and later by an ordinary background release.
//!
//! As for a [lease](super::lease), the clock decides whether the limit is reached, not the timer,
//! and that is final.
//!
//! The locks of `request_all` share one limit, which restarts at each grant and stops while the
//! request waits in a queue. A job that succeeds in time stops its limit, so its recording may take
//! longer.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, timeout_at};

use super::LeasedSession;
use super::acquisition::Acquisition;
use crate::clerk::error::LossReason;
use crate::config::AT_MOST_MARGIN;

/// A century stands for any longer limit, as adding [`Duration::MAX`] would overflow the clock.
const LONGEST: Duration = Duration::from_hours(100 * 365 * 24);

/// The time for which a lock may be held. Clones share one deadline.
#[derive(Debug, Clone)]
pub(in crate::clerk) struct HoldLimit {
    time: Duration,
    /// None while the time does not count.
    deadline: watch::Sender<Option<Instant>>,
    /// Held by the one timer that watches the deadline, so that a grant does not wake the timers of
    /// all earlier locks.
    watching: Arc<Semaphore>,
}

impl HoldLimit {
    pub(in crate::clerk) fn new(time: Duration) -> Self {
        Self {
            time: time.min(LONGEST),
            deadline: watch::Sender::new(None),
            watching: Arc::new(Semaphore::new(1)),
        }
    }

    /// Counts the whole time from now, unless the limit is reached.
    pub(super) fn start(&self) {
        self.set_deadline(Some(Instant::now() + self.time));
    }

    /// Stops counting, unless the limit is reached.
    pub(super) fn stop(&self) {
        self.set_deadline(None);
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        *self.deadline.borrow()
    }

    pub(super) fn is_reached(&self) -> bool {
        // The clock is read under the lock, so no other thread moves a deadline that has passed.
        let deadline = self.deadline.borrow();
        has_passed(*deadline)
    }

    /// Tells the holder when the limit is reached, and releases its lock after the margin.
    pub(super) async fn enforce(self, session: Arc<LeasedSession>, acquisition: Arc<Acquisition>) {
        tokio::select! {
            biased;
            // If the session ends first, the limit stops, so that the session's end remains the
            // reported reason for the loss.
            () = session.lease.ended() => return self.stop(),
            () = self.reached(&session) => {}
        }
        if !acquisition.is_over() {
            acquisition.lose(LossReason::HeldTooLong);
        }
        sleep(AT_MOST_MARGIN).await;
        session.acquisitions.release(acquisition.acquired);
    }

    async fn reached(&self, session: &LeasedSession) {
        let _watching = self.watching.acquire().await;
        let mut changes = self.deadline.subscribe();
        while !self.is_reached() {
            if let Some(deadline) = self.deadline() {
                let _ = timeout_at(deadline, changes.changed()).await;
            } else {
                // The session must learn of the grant even if the program hangs before the grant
                // arrives.
                let _urgent = session.mark_urgent();
                let _ = changes.changed().await;
            }
        }
    }

    fn set_deadline(&self, new: Option<Instant>) {
        self.deadline.send_modify(|deadline| {
            if !has_passed(*deadline) {
                *deadline = new;
            }
        });
    }
}

fn has_passed(deadline: Option<Instant>) -> bool {
    deadline.is_some_and(|deadline| Instant::now() >= deadline)
}
