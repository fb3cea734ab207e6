//! When a request is sent to which server: the whole retry policy, without clock, randomness or
//! I/O. `docs/client-design.md` tabulates it.
//!
//! | deadline | what happens then | why not sooner |
//! |---|---|---|
//! | [`ReplyDeadlines::hedge`] | the next server is asked as well | a hedge doubles the load |
//! | [`ReplyDeadlines::probe`] | a status request tests the connection | so does a probe |
//! | [`ReplyDeadlines::repeat`] | the same server is asked again | a failover may delay the reply |
//! | [`Retry::same_server`] | a server that failed is asked again | it needs time to take over |
//! | [`Retry::any_server`] | any server is asked again | an election needs the CPU |
//! | [`RetryPolicy::last_retry`] | refusals become final | the overload may pass |
//! | [`Urgency`] | nothing is deferred any more | slow servers are probably overloaded |
//!
//! A caller waits for a call, so a call is retried eagerly. Nobody waits for a renewal, and after a
//! failover a whole fleet sends one. So a renewal spares the servers while its lease allows.

#[cfg(test)]
mod tests;

use std::time::Duration;

use tokio::time::Instant;

use crate::clerk::error::AttemptError;
use crate::config::{
    ATTEMPT_TIMEOUT, CALL_TIMEOUT, HOLDER_RETRY_PAUSE, LEASE_LEFT_TO_HURRY, RENEWALS_IN_LEASE,
    WAITER_RETRY_PAUSE,
};
use crate::service::Refusal;

/// A TLS dial and a renewal take four round trips.
const ROUND_TRIPS_TO_FAIL_OVER: u32 = 4;

/// A reply is not late before it has taken twice as long as the last slow one.
const LATENCY_MARGIN: u32 = 2;

/// A retry pause is at most a 20th of the lease, which leaves time for several of them.
const RETRY_PAUSES_IN_LEASE: u32 = 20;

/// A renewal waits this many retry pauses before it dials a server again, as a dial costs a clerk
/// as much as several requests. Without the wait, a fleet dials a dead server three times as often.
const RETRY_PAUSES_PER_DIAL: u32 = 6;

/// After a failover, a session is relayed for up to this many retry pauses before it looks for the
/// leader. That is 6 s of the default lease, by when the rest of the fleet has renewed.
const RETRY_PAUSES_RELAYED: u32 = 12;

/// The attempt at which a server that is not ready is asked for the members. The first may have met
/// a brief election.
const FIRST_DISCOVERY: u32 = 2;

/// After how many more attempts that is repeated: every 2 s at the longest backoff.
const ATTEMPTS_PER_DISCOVERY: u32 = 8;

/// The deadlines of one request.
#[derive(Debug, Clone, Copy)]
pub(in crate::clerk) struct RetryPolicy {
    /// How long a server may hold the request. Silence counts from then on.
    hold: Duration,
    /// How long a server may be silent before the next one is asked as well.
    hedge_delay: Duration,
    /// How long a server may be silent before it is asked again.
    attempt_timeout: Duration,
    /// The longest pause after a failed attempt, on top of the backoff. Zero for a call.
    pub(in crate::clerk) retry_pause: Duration,
    /// How long a server may be slow, and is still spared hedges and probes.
    grace: Duration,
    urgency: Urgency,
}

/// How far an attempt may be deferred to spare slow or full servers.
#[derive(Debug, Clone, Copy)]
enum Urgency {
    /// By half of the time that remains until the call's deadline.
    HalfwayTo(Instant),
    /// Until the lease runs short.
    At(Instant),
}

/// What the policy of a renewal depends on.
#[derive(Debug, Clone, Copy)]
pub(in crate::clerk) struct RenewalState {
    pub(in crate::clerk) lease: Duration,
    /// When the last confirmed renewal was sent.
    pub(in crate::clerk) renewed_at: Instant,
    /// How long that one took.
    pub(in crate::clerk) last_round_trip: Duration,
    /// The part of the round trip that is distance, not load.
    pub(in crate::clerk) min_rtt: Duration,
    /// Whether the session waits for a lock, which the next leader may already have granted.
    pub(in crate::clerk) is_waiting: bool,
}

/// What happens while a sent attempt has no reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ReplyDeadlines {
    pub(super) hedge: Instant,
    pub(super) probe: Instant,
    pub(super) repeat: Instant,
}

/// The earliest times of the attempts that follow a failed one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Retry {
    pub(super) same_server: Instant,
    pub(super) any_server: Option<Instant>,
}

/// The attempt of a request at one server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Attempt {
    /// None runs, and the next may begin at this instant.
    Idle(Instant),
    /// It delays the attempts at other servers until this instant.
    Connecting { hedge: Instant },
    /// The same.
    Sent { hedge: Instant },
}

/// A server, as the choice of the next attempt sees it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Candidate {
    pub(super) attempt: Attempt,
    /// How often the request has tried it.
    pub(super) tries: u32,
    pub(super) reach: Reach,
    /// Whether its address was only advertised, and never reached. It may lead nowhere from here.
    pub(super) is_unproven: bool,
}

/// What it takes to send a request to a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reach {
    Connected,
    NeedsDial,
    /// It has lately refused a connection for lack of room.
    Full,
}

impl RetryPolicy {
    /// The policy of a call that fails at `deadline`.
    pub(super) const fn call(hedge_delay: Duration, deadline: Instant) -> Self {
        Self {
            hold: Duration::ZERO,
            hedge_delay,
            attempt_timeout: ATTEMPT_TIMEOUT,
            retry_pause: Duration::ZERO,
            grace: Duration::ZERO,
            urgency: Urgency::HalfwayTo(deadline),
        }
    }

    /// The same for a request that a server may `hold`.
    pub(super) const fn held_for(self, hold: Duration) -> Self {
        Self { hold, ..self }
    }

    /// The policy of a renewal that begins `now`.
    pub(in crate::clerk) fn renewal(
        hedge_delay: Duration,
        state: RenewalState,
        now: Instant,
    ) -> Self {
        let interval = state.lease / RENEWALS_IN_LEASE;
        let attempt_timeout = ATTEMPT_TIMEOUT.min(interval);
        let mut urgent_at = state.renewed_at + state.urgent_age();
        let (retry_pause, grace) = if state.is_waiting {
            urgent_at = urgent_at.min(now + attempt_timeout);
            (WAITER_RETRY_PAUSE, Duration::ZERO)
        } else {
            (HOLDER_RETRY_PAUSE, interval.min(CALL_TIMEOUT))
        };
        Self {
            hold: Duration::ZERO,
            hedge_delay: hedge_delay.min(interval / 2),
            attempt_timeout,
            retry_pause: retry_pause.min(state.lease / RETRY_PAUSES_IN_LEASE),
            grace,
            urgency: Urgency::At(urgent_at),
        }
    }

    pub(super) const fn is_renewal(&self) -> bool {
        matches!(self.urgency, Urgency::At(_))
    }

    /// Whether the time until a reply says how slow the server is.
    pub(super) const fn measures_latency(&self) -> bool {
        self.hold.is_zero()
    }

    /// No deadline of an attempt that was `sent` then comes earlier than this.
    pub(super) fn first_attempt_late(&self, sent: Instant) -> Instant {
        sent + self.hedge_delay.min(self.probe_delay())
    }

    /// From when on a refusal for overload is not retried. The deadline could find a later retry
    /// unanswered, and a call that no server has executed would end as "may have happened".
    pub(super) fn last_retry(&self, deadline: Instant, timeout: Duration) -> Instant {
        deadline - self.hedge_delay.min(timeout / 4)
    }

    /// An attempt whose dial begins `now`.
    pub(super) fn connecting(&self, now: Instant) -> Attempt {
        let hedge = now + self.hedge_delay;
        Attempt::Connecting { hedge }
    }

    /// How much longer than usual a dial is awaited before any server is dialled again, as a fleet
    /// queues for TLS handshakes. But a sole address may be a load balancer, where another dial
    /// reaches another server.
    pub(super) fn dial_grace(&self, addresses: usize) -> Duration {
        self.grace * u32::from(addresses > 1)
    }

    /// The deadlines of an attempt that was `sent` to a server with this recent `latency`.
    pub(super) fn reply_deadlines(&self, sent: Instant, latency: Duration) -> ReplyDeadlines {
        let (due, probe_delay) = (sent + self.hold, self.probe_delay());
        // A slow server is probably overloaded, and a fleet's hedges and probes would keep it so.
        let late = due + self.grace.max(LATENCY_MARGIN * latency.min(probe_delay));
        let repeat = self.defer(due + self.attempt_timeout, late + probe_delay);
        ReplyDeadlines {
            hedge: self.defer(due + self.hedge_delay, late),
            probe: repeat - probe_delay,
            repeat,
        }
    }

    /// Returns when to ask which of the `servers`; none while attempts run at all of them.
    ///
    /// Of those that are due together, the least tried one comes first. Then one that needs no
    /// dial, and then the next in the list from the `preferred` one on.
    pub(super) fn next_attempt(
        &self,
        servers: &[Candidate],
        preferred: usize,
        earliest: Instant,
    ) -> Option<(Instant, usize)> {
        let ranks = servers.iter().enumerate().filter_map(|(index, server)| {
            let Attempt::Idle(ready) = server.attempt else {
                return None;
            };
            let hedges = servers.iter().filter_map(|other| self.hedge(other, server));
            let at = hedges.fold(ready.max(earliest), Instant::max);
            let needs_dial = server.reach != Reach::Connected;
            Some((at, server.tries, needs_dial, index < preferred, index))
        });
        ranks.min().map(|(at, .., index)| (at, index))
    }

    /// Until when the attempt at `running` delays one at `next`.
    fn hedge(&self, running: &Candidate, next: &Candidate) -> Option<Instant> {
        let (Attempt::Connecting { hedge } | Attempt::Sent { hedge }) = running.attempt else {
            return None;
        };
        if running.is_unproven && !next.is_unproven {
            return None;
        }
        Some(match next.reach {
            // A hedge is not worth a dial that will probably be refused, until time runs short.
            Reach::Full => self.defer(hedge, hedge + self.attempt_timeout),
            Reach::Connected | Reach::NeedsDial => hedge,
        })
    }

    /// The longest time that a session is relayed after a failover. Zero for a call.
    pub(super) fn leader_search_delay(&self) -> Duration {
        RETRY_PAUSES_RELAYED * self.retry_pause
    }

    /// The probe has the other half of the attempt's timeout for its own reply.
    fn probe_delay(&self) -> Duration {
        self.attempt_timeout / 2
    }

    /// Defers what is due `at` to spare the servers `until` then, but not once it is urgent.
    fn defer(&self, at: Instant, until: Instant) -> Instant {
        let urgent = match self.urgency {
            Urgency::HalfwayTo(deadline) => at + (deadline - at) / 2,
            Urgency::At(urgent) => urgent,
        };
        at.max(until.min(urgent))
    }
}

impl RenewalState {
    /// The age of the last renewal from which the servers are no longer spared. Distance lowers it,
    /// but not below the time of a slow reply: lasting load looks like distance, and hedges would
    /// add to it.
    fn urgent_age(self) -> Duration {
        let latest = self.lease / 100 * (100 - LEASE_LEFT_TO_HURRY);
        let slow_reply = self.lease / RENEWALS_IN_LEASE + LATENCY_MARGIN * self.last_round_trip;
        let failover = ROUND_TRIPS_TO_FAIL_OVER * self.min_rtt;
        latest.saturating_sub(failover).max(slow_reply.min(latest))
    }
}

impl Retry {
    /// After an attempt has failed `now`. The server's `backoff` ends then, which all requests
    /// share; `pause` is the policy's retry pause with jitter. `grace` is the dial grace while
    /// another attempt runs, and zero otherwise.
    pub(super) fn after(
        policy: &RetryPolicy,
        error: &AttemptError,
        now: Instant,
        backoff: Instant,
        pause: Duration,
        grace: Duration,
    ) -> Self {
        let (same_server, any_server) = match error {
            // The dial goes on, and the next attempt waits for it.
            AttemptError::NoConnection => (now, None),
            // The server lives, and may have room at any moment.
            _ if error.is_connection_limit() => {
                (policy.defer(backoff + pause, backoff + grace), None)
            }
            // It has cost the other servers nothing.
            AttemptError::Dial(_) => (backoff + grace.max(RETRY_PAUSES_PER_DIAL * pause), None),
            // All servers relay to the same leader.
            _ if error.overload().is_some() => (backoff, Some(backoff + pause)),
            _ => (backoff, Some(now + pause)),
        };
        Self {
            same_server,
            any_server,
        }
    }
}

/// Whether to ask a server for the members after this many `tries`. One that stays not ready may
/// have been removed from its cluster.
pub(super) fn asks_for_members(error: &AttemptError, tries: u32) -> bool {
    *error == Refusal::NotReady.into() && tries % ATTEMPTS_PER_DISCOVERY == FIRST_DISCOVERY
}

/// Whether no server would answer otherwise.
pub(super) const fn is_final(refusal: Refusal) -> bool {
    use Refusal::{GivenUp, InvalidName, NoLease, Owned, UnknownSession};
    matches!(
        refusal,
        UnknownSession | GivenUp | InvalidName(_) | Owned | NoLease
    )
}
