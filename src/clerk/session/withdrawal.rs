//! Takes a waiter out of its queue about a round trip before its time limit.
//!
//! A release at the limit would cross a grant on the wire. The oldest waiter is always the next one
//! to give up, so in a long queue that happens to every grant, and no caller gets the lock.
//!
//! A withdrawal lets the leader decide that race. Its reply brings an earlier grant in time, and a
//! later grant goes to the next waiter. A withdrawal never frees a lock, so the request may also
//! accept a grant from a poll. If the withdrawal fails, the request releases its entry at the
//! limit.

use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::acquisitions::Known;
use super::lease::RoundTrips;
use super::{PendingAcquisition, Waiter};
use crate::clerk::call::single_flight::locked;
use crate::clerk::error::{AttemptError, LossReason};
use crate::service::{Acquired, Answer, Refusal, Request};
use crate::types::Token;

/// The protocol version that added [`Request::Withdraw`].
const WITHDRAW_VERSION: u16 = 18;

/// How much slower than the session's minimum a round trip is expected to be, for disks and queues.
/// Slower replies have met a failover or a burst, and say nothing about the next one.
const MAX_QUEUEING: Duration = Duration::from_millis(100);

/// One slow reply at most doubles the estimate. An early withdrawal could miss a lock.
const MAX_RISE: u32 = 2;

/// The margin for jitter is this fraction of a round trip, and one tick of the timers.
const MARGINS_IN_ROUND_TRIP: u32 = 4;
const TIMER_TICK: Duration = Duration::from_millis(1);

/// How the leader has ended a wait.
enum Decision {
    Granted(Token),
    Withdrawn,
    /// The server relays to a leader that does not know the request.
    Outdated,
}

impl Waiter {
    /// Waits as [`granted`](Self::granted) does, but withdraws `at` that time. Returns none if the
    /// entry is gone. The caller ends the wait at the `deadline`.
    pub(in crate::clerk) async fn granted_or_withdrawn(
        mut self,
        is_urgent: bool,
        at: Instant,
        deadline: Instant,
    ) -> Option<(PendingAcquisition, Result<Token, LossReason>)> {
        if let Ok(granted) = timeout_at(at, self.wait(is_urgent)).await {
            return Some((self.into_entry(), granted));
        }
        let route = self.session.shared.servers.route();
        if route.is_none_or(|route| !route.live.speaks(WITHDRAW_VERSION)) {
            return Some(self.granted(is_urgent).await);
        }
        let shared = self.session.shared.clone();
        // A withdrawal that waited in the send queue would come too late.
        let _permit = tokio::select! {
            biased;
            granted = self.wait(is_urgent) => return Some((self.into_entry(), granted)),
            Ok(permit) = shared.watches.acquire() => permit,
            Ok(permit) = shared.withdrawals.acquire() => permit,
        };
        let terms = self.terms.clone();
        let mut entry = self.into_entry();
        let asked_in = entry.session().acquisitions.view();
        tokio::select! {
            biased;
            granted = entry.granted(is_urgent) => {
                // A reconciliation may miss the withdrawn entry, and no time is left for another.
                (granted != Err(LossReason::Diverged)).then_some((entry, granted))
            }
            Some(decision) = entry.withdraw(deadline) => match decision {
                Decision::Granted(token) => Some((entry, Ok(token))),
                Decision::Withdrawn => {
                    entry.released_in = Some(asked_in);
                    None
                }
                // The entry is intact, so the clerk's next waiter may inherit it at the limit.
                Decision::Outdated => Some(Self::new(entry, terms).granted(is_urgent).await),
            },
        }
    }
}

impl PendingAcquisition {
    /// When to withdraw a request whose last `round_trip` has just queued it, and which needs
    /// `further_trips` between its grant and its `deadline`. None if it is too late for that.
    pub(in crate::clerk) fn withdrawal_time(
        &self,
        round_trip: Duration,
        further_trips: u32,
        deadline: Instant,
    ) -> Option<Instant> {
        let session = self.session();
        let RoundTrips { last, min_rtt } = session.lease.round_trips();
        let previous = locked(&session.waiters.last_round_trip).replace(round_trip);
        let expected = (MAX_RISE * previous.unwrap_or(last)).min(min_rtt + MAX_QUEUEING);
        let round_trip = round_trip.min(expected);
        // The further trips count at their minimum, or they would multiply an error.
        let latest = deadline.checked_sub(round_trip + min_rtt.min(round_trip) * further_trips)?;
        let margin = round_trip / MARGINS_IN_ROUND_TRIP + TIMER_TICK;
        (latest >= Instant::now()).then(|| latest - margin)
    }

    /// Asks the current server, once, to withdraw the entry. Returns none if the wait goes on.
    ///
    /// # Cancel safety
    ///
    /// Safe, but the entry may be gone, so nobody else may wait in it.
    async fn withdraw(&self, deadline: Instant) -> Option<Decision> {
        let session = self.session();
        let servers = &session.shared.servers;
        let acquired = self.acquired();
        let number = session.opened.try_number()?;
        let id = number.id(session.client);
        let request = Request::Withdraw { id, acquired };
        match servers.route()?.live.ask(&request, deadline).await {
            Ok(Answer::Call(_)) => Some(Decision::Withdrawn),
            Err(AttemptError::Refused(Refusal::Outdated(_))) => Some(Decision::Outdated),
            Ok(Answer::Acquired(Acquired::Granted(token))) => {
                match session
                    .acquisitions
                    .answered(acquired, Known::Granted(token))
                {
                    Known::Granted(token) => Some(Decision::Granted(token)),
                    Known::Queued => None,
                }
            }
            _ => None,
        }
    }
}
