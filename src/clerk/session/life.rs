//! How long a session is certainly alive, by this process' own clock.
//!
//! The servers count the lease from when they receive a renewal. The clerk counts it from when it
//! sent the renewal, which is earlier, and leaves out the last part, because clocks differ in
//! speed. So a holder stops before the servers grant its lock to another, whatever was lost or
//! late.
//!
//! The clock decides, not the task that renews: after the end of the lease a guard is lost, even if
//! that task could not run, or the machine was suspended. And a session that has ended never lives
//! again, or two checks of one guard could disagree: an answer to a renewal that comes after the
//! end has no effect.

#[cfg(test)]
mod tests;

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use crate::clerk::call::expect_runtime;
use crate::clerk::error::LossReason;
use crate::config::{LEASE_AT_RISK, LEASE_MARGIN};
use crate::suspension::suspended;

/// Whether a guard holds its lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum GuardState {
    /// It holds its lock.
    Held,
    /// It holds its lock, but renewals are overdue: less than a third of the lease is left.
    AtRisk,
    /// It no longer holds its lock, or cannot be sure that it does.
    Lost,
}

/// When a request was first sent.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sent {
    pub(super) at: Instant,
    /// How long the machine had been suspended.
    suspended: Duration,
}

impl Sent {
    pub(super) fn now() -> Self {
        Self {
            at: Instant::now(),
            suspended: suspended(),
        }
    }
}

/// How long a session lives.
#[derive(Debug)]
pub(super) struct Life {
    pub(super) lease: Duration,
    opened: Instant,
    state: watch::Sender<State>,
}

#[derive(Debug, Clone, Copy)]
struct State {
    /// When the request was sent whose answer gave the lease.
    renewed: Sent,
    /// How long from then on the lease can be relied on.
    reliable: Duration,
    /// The shortest round trip so far.
    fastest: Duration,
    ended: Option<LossReason>,
}

impl State {
    /// By Tokio's clock, so it comes nearer while the machine is suspended.
    fn safe_until(self) -> Instant {
        let slept = suspended().saturating_sub(self.renewed.suspended);
        self.renewed.at + self.reliable.saturating_sub(slept)
    }

    fn loss(self, now: Instant) -> Option<LossReason> {
        let expired = (now >= self.safe_until()).then_some(LossReason::Expired);
        self.ended.or(expired)
    }
}

impl Life {
    /// `opened`: when the request that opened the session was first sent.
    pub(super) fn new(lease: Duration, opened: Sent) -> Self {
        let state = State {
            renewed: opened,
            reliable: lease.saturating_sub(lease / LEASE_MARGIN),
            fastest: opened.at.elapsed(),
            ended: None,
        };
        Self {
            lease,
            opened: opened.at,
            state: watch::Sender::new(state),
        }
    }

    /// Notes the answer to a renewal that was first sent at `sent`.
    ///
    /// It wakes nobody, because thousands of tasks may wait in the session. A task
    /// that waits for the end checks again when the lease that it knows would end.
    pub(super) fn renewed(&self, sent: Sent) {
        self.state.send_if_modified(|state| {
            let now = Instant::now();
            state.fastest = state.fastest.min(now - sent.at);
            if state.loss(now).is_none() && sent.at > state.renewed.at {
                state.renewed = sent;
            }
            false
        });
    }

    /// Ends the session, and returns the reason: an earlier one if it has ended already.
    pub(super) fn end(&self, reason: LossReason) -> LossReason {
        let mut ended = reason;
        self.state.send_if_modified(|state| {
            ended = state.loss(Instant::now()).unwrap_or(reason);
            state.ended.replace(ended).is_none()
        });
        ended
    }

    /// Until when the session is certainly alive, unless it has ended.
    pub(super) fn safe_until(&self) -> Instant {
        self.state.borrow().safe_until()
    }

    /// When the last confirmed renewal was sent.
    pub(super) fn renewed_at(&self) -> Instant {
        self.state.borrow().renewed.at
    }

    /// The round trip to the servers without their load. Zero during the first lease, because a
    /// session that arrives with a crowd may not have seen a fast one yet.
    pub(super) fn distance(&self) -> Duration {
        let state = *self.state.borrow();
        state.fastest * u32::from(state.renewed.at >= self.opened + self.lease)
    }

    /// Why the session has ended, if it has.
    pub(super) fn loss(&self) -> Option<LossReason> {
        self.loss_at(Instant::now())
    }

    /// The same for a caller that has just read the clock.
    pub(super) fn loss_at(&self, now: Instant) -> Option<LossReason> {
        self.state.borrow().loss(now)
    }

    pub(super) fn guard_state(&self) -> GuardState {
        let state = *self.state.borrow();
        let now = Instant::now();
        if state.loss(now).is_some() {
            GuardState::Lost
        } else if state.safe_until() - now < self.lease / LEASE_AT_RISK {
            GuardState::AtRisk
        } else {
            GuardState::Held
        }
    }

    /// Waits until the session ends.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub(super) async fn lost(&self) -> LossReason {
        expect_runtime();
        let mut changes = self.state.subscribe();
        loop {
            let state = *changes.borrow_and_update();
            if let Some(reason) = state.loss(Instant::now()) {
                return reason;
            }
            // Its sender is `self`, so it ends by a change or by the clock.
            let _ = timeout_at(state.safe_until(), changes.changed()).await;
        }
    }
}
