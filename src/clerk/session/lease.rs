//! The clerk's view of a lease: how long the session is certainly alive, by the local clock.
//!
//! The servers count the lease from when they receive a renewal. The clerk counts from when it sent
//! the renewal, which is earlier, and subtracts a margin for clock drift. So a holder stops before
//! the servers grant its lock to another session, whichever messages are lost or delayed.
//!
//! The clock decides, not the renewal task: after the lease has expired a guard is lost, even if
//! that task could not run or the machine was suspended. Expiry is final, or two checks of one
//! guard could disagree. So a reply to a renewal that arrives after the expiry is ignored.

#[cfg(test)]
mod tests;

use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use crate::clerk::call::driven::expect_runtime;
use crate::clerk::error::LossReason;
use crate::config::{LEASE_AT_RISK, LEASE_MARGIN};
use crate::suspension::suspended;
use crate::watched::Watched;

/// The minimum RTT rises by at most a 32nd of the elapsed time, and begins at no more than a 32nd
/// of the lease. So a brief load spike hardly shortens the time for which a holder backs off.
const MIN_RTT_RISE: u32 = 32;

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
pub(in crate::clerk) struct Sent {
    pub(in crate::clerk) at: Instant,
    /// How long the machine had been suspended.
    suspended: Duration,
}

impl Sent {
    pub(in crate::clerk) fn now() -> Self {
        Self {
            at: Instant::now(),
            suspended: suspended(),
        }
    }

    /// The time since then, including any suspension of the machine.
    pub(in crate::clerk) fn elapsed(self) -> Duration {
        self.at.elapsed() + suspended().saturating_sub(self.suspended)
    }
}

/// The lease of a session: when it expires, or why it has ended.
#[derive(Debug)]
pub(super) struct LeaseState {
    pub(super) duration: Duration,
    opened_at: Instant,
    state: Watched<State>,
}

#[derive(Debug, Clone, Copy)]
struct State {
    /// When the last confirmed renewal was sent.
    renewed: Sent,
    /// The lease's duration without the margin for clock drift.
    reliable: Duration,
    round_trips: RoundTrips,
    ended: Option<LossReason>,
    /// Whether the session has ended only here, and stays open at the servers.
    is_detached: bool,
}

/// The round-trip times (RTT) of renewals.
#[derive(Debug, Clone, Copy)]
pub(super) struct RoundTrips {
    /// The RTT of the last renewal.
    pub(super) last: Duration,
    /// The network delay without queueing. The estimate falls at once but rises slowly, because a
    /// load spike passes, while a longer route stays.
    pub(super) min_rtt: Duration,
}

impl RoundTrips {
    /// The next estimate, after a renewal that `took` so long, and was sent `since` the last one.
    fn after(min_rtt: Duration, since: Duration, took: Duration) -> Self {
        Self {
            last: took,
            min_rtt: took.min(min_rtt + since / MIN_RTT_RISE),
        }
    }
}

impl State {
    /// Subtracts the time for which the machine was suspended, which Tokio's clock does not count.
    fn safe_until(self) -> Instant {
        let slept = suspended().saturating_sub(self.renewed.suspended);
        self.renewed.at + self.reliable.saturating_sub(slept)
    }

    fn loss(self, now: Instant) -> Option<LossReason> {
        let expired = (now >= self.safe_until()).then_some(LossReason::Expired);
        self.ended.or(expired)
    }
}

impl LeaseState {
    /// `opened`: when the request that opened the session was first sent.
    pub(super) fn new(lease: Duration, opened: Sent) -> Self {
        let state = State {
            renewed: opened,
            reliable: lease.saturating_sub(lease / LEASE_MARGIN),
            round_trips: RoundTrips::after(Duration::ZERO, lease, opened.at.elapsed()),
            ended: None,
            is_detached: false,
        };
        Self {
            duration: lease,
            opened_at: opened.at,
            state: Watched::new(state),
        }
    }

    /// Notes the answer to a renewal that was first sent at `sent`.
    ///
    /// It wakes nobody, because thousands of tasks may wait in the session. A task
    /// that waits for the end checks again when the lease that it knows would end.
    pub(super) fn renewed(&self, sent: Sent) {
        self.state.modify(|state| {
            let now = Instant::now();
            if state.loss(now).is_none() && sent.at > state.renewed.at {
                let min_rtt = state.round_trips.min_rtt;
                let since = sent.at - state.renewed.at;
                state.round_trips = RoundTrips::after(min_rtt, since, now - sent.at);
                state.renewed = sent;
            }
            false
        });
    }

    /// Ends the session, and returns the reason: an earlier one if it has ended already.
    pub(super) fn end(&self, reason: LossReason) -> LossReason {
        let mut ended = reason;
        self.state.modify(|state| {
            ended = state.loss(Instant::now()).unwrap_or(reason);
            state.ended.replace(ended).is_none()
        });
        ended
    }

    /// Ends the session only here, so that another process can continue it. Errors if it has ended
    /// before.
    pub(super) fn detach(&self) -> Result<(), LossReason> {
        let mut loss = None;
        self.state.modify(|state| {
            loss = state.loss(Instant::now());
            state.is_detached |= loss.is_none();
            let ended = loss.unwrap_or(LossReason::Closed);
            state.ended.replace(ended).is_none()
        });
        loss.map_or(Ok(()), Err)
    }

    pub(super) fn is_detached(&self) -> bool {
        self.state.borrow().is_detached
    }

    /// Until when the session is certainly alive, unless it has ended.
    pub(super) fn safe_until(&self) -> Instant {
        self.state.borrow().safe_until()
    }

    /// From when on the lease is at risk, unless it is renewed.
    pub(super) fn at_risk_from(&self) -> Instant {
        self.safe_until() - self.duration / LEASE_AT_RISK
    }

    /// When the last confirmed renewal was sent.
    pub(super) fn renewed_at(&self) -> Instant {
        self.state.borrow().renewed.at
    }

    pub(super) fn was_renewed(&self) -> bool {
        self.renewed_at() > self.opened_at
    }

    /// The time since the last confirmed renewal was sent, including any suspension of the machine.
    pub(super) fn silence(&self) -> Duration {
        self.state.borrow().renewed.elapsed()
    }

    pub(super) fn round_trips(&self) -> RoundTrips {
        self.state.borrow().round_trips
    }

    /// Why the session has ended, if it has.
    pub(super) fn loss(&self) -> Option<LossReason> {
        self.loss_at(Instant::now())
    }

    /// Like [`loss`](Self::loss), for a caller that has just read the clock.
    pub(super) fn loss_at(&self, now: Instant) -> Option<LossReason> {
        self.state.borrow().loss(now)
    }

    pub(super) fn guard_state(&self) -> GuardState {
        let state = *self.state.borrow();
        let now = Instant::now();
        if state.loss(now).is_some() {
            GuardState::Lost
        } else if state.safe_until() - now < self.duration / LEASE_AT_RISK {
            GuardState::AtRisk
        } else {
            GuardState::Held
        }
    }

    /// Waits for a call of [`end`](Self::end). Unlike [`lost`](Self::lost), it needs no timer.
    pub(super) async fn ended(&self) {
        self.state.wait_for(|it| it.ended.is_some()).await;
    }

    /// Waits until the session ends.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub(super) async fn lost(&self) -> LossReason {
        expect_runtime();
        loop {
            let state = *self.state.borrow();
            if let Some(reason) = state.loss(Instant::now()) {
                return reason;
            }
            let _ = timeout_at(state.safe_until(), self.ended()).await;
        }
    }
}
