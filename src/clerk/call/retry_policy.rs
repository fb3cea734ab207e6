//! The retry policy: when a request is sent to which server, without clock, randomness or I/O.
//! `config.rs` has the shared timeouts. A *hedge* is an attempt at another server while an earlier
//! attempt is still in flight.
//!
//! | deadline | what happens then | why not sooner |
//! |---|---|---|
//! | [`RetryPolicy::spare_dial`] | a renewal dials a server for its hedge | a dial is expensive |
//! | [`ReplyDeadlines::hedge`] | the next server is asked as well | a hedge doubles the load |
//! | [`ReplyDeadlines::probe`] | a status request tests the connection | so does a probe |
//! | [`ReplyDeadlines::repeat`] | the same server is asked again | a failover may delay the reply |
//! | [`Retry::same_server`] | a server that failed is asked again | it needs time to take over |
//! | [`Retry::any_server`] | any server is asked again | an election needs the CPU |
//! | [`RetryPolicy::last_retry`] | refusals become final | the overload may pass |
//! | [`Urgency`] | nothing is deferred any more | slow servers are probably overloaded |
//!
//! A caller waits for a call, so a call is retried eagerly. Nobody waits for a renewal, and after a
//! failover all clients renew at once (a thundering herd). So a renewal backs off for as long as
//! its lease allows.

#[cfg(test)]
mod tests;

use std::time::Duration;

use tokio::time::Instant;

use crate::clerk::error::AttemptError;
use crate::config::{
    ATTEMPT_TIMEOUT, CALL_TIMEOUT, DIAL_TIMEOUT, HEDGE_DELAY, HOLDER_RETRY_PAUSE,
    LEASE_LEFT_TO_HURRY, OVERLOAD_REDIAL_DELAY, RENEWALS_IN_LEASE, RETRY_DELAY_MAX,
    WAITER_RETRY_PAUSE,
};
use crate::service::Refusal;

/// A TLS dial and a renewal take four round trips.
const ROUND_TRIPS_TO_FAIL_OVER: u32 = 4;

/// A reply is not late before it has taken twice as long as the last slow reply.
const LATENCY_MARGIN: u32 = 2;

/// A retry pause is at most a 20th of the lease, which leaves time for several retries.
const RETRY_PAUSES_IN_LEASE: u32 = 20;

/// A renewal waits this many retry pauses before it dials a server again, as a dial costs a clerk
/// as much as several requests. Without the wait, a fleet dials a dead server three times as often.
const RETRY_PAUSES_PER_DIAL: u32 = 6;

/// After a failover, a clerk lets a follower relay its renewals for up to this many retry pauses
/// before it dials the leader. That is 6 s with the default lease; by then the fleet has renewed.
const RETRY_PAUSES_RELAYED: u32 = 12;

/// The attempt at which a server that is not ready is asked for the list of members. Not the first
/// attempt, which may only have hit a brief election.
const FIRST_DISCOVERY: u32 = 2;

/// The attempts between two requests for the members: every 2 s at the longest backoff.
const ATTEMPTS_PER_DISCOVERY: u32 = 8;

/// A round trip of up to a 20th of the lease counts as network delay, and the rest as queueing.
const ROUND_TRIPS_IN_LEASE: u32 = 20;

/// The longest pause of a clerk to which overloaded servers have refused a session. It leaves a
/// call time for several attempts.
const MAX_ADMISSION_PAUSE: Duration = Duration::from_secs(2);

/// Behind a balancer, a renewal dials again after at most a 30th of the lease. Every other dial may
/// reach the hung server, and so ten of them must fit into the last third of the lease.
const BALANCED_DIALS_IN_LEASE: u32 = 30;

/// How long a dial may take before a request begins another one beside it.
#[derive(Debug, Clone, Copy)]
pub(super) struct RedialDelays {
    /// Beside the early dial of a spare server.
    pub(super) spare: Duration,
    /// At an address that may be a balancer, after its connection has fallen silent.
    pub(super) balancer: Duration,
}

impl RedialDelays {
    pub(super) const CALL: Self = Self {
        spare: DIAL_TIMEOUT,
        balancer: HEDGE_DELAY,
    };
}

/// The deadlines of one request.
#[derive(Debug, Clone, Copy)]
pub(in crate::clerk) struct RetryPolicy {
    /// How long a server may hold a long poll. The reply is due only after that time.
    hold: Duration,
    /// How long a server may be silent before the next one is asked as well.
    hedge_delay: Duration,
    /// How long a server may be silent before it is asked again.
    attempt_timeout: Duration,
    /// The longest pause after a failed attempt, on top of the backoff. Zero for a call.
    pub(in crate::clerk) retry_pause: Duration,
    /// How long a reply may take before it causes hedges and probes. Zero for a call.
    grace: Duration,
    /// How long a reply may take before a spare server is dialled. None for a call.
    spare_delay: Option<Duration>,
    pub(super) redials: RedialDelays,
    urgency: Urgency,
}

/// How far an attempt may be deferred to spare slow servers.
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
    /// The round-trip time of that renewal.
    pub(in crate::clerk) last_round_trip: Duration,
    /// The minimum round-trip time: network delay without queueing.
    pub(in crate::clerk) min_rtt: Duration,
    /// Whether the session waits for a lock, which the next leader may already have granted.
    pub(in crate::clerk) is_waiting: bool,
}

/// When to hedge, probe and repeat a sent attempt that has no reply.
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
    /// No attempt is in flight. The next may begin at this instant.
    Idle(Instant),
    /// The clerk is dialling. Attempts at other servers wait until `hedge`.
    Connecting { hedge: Instant },
    /// The request is sent. Attempts at other servers wait until `hedge`.
    Sent { hedge: Instant },
}

/// What [`next_attempt`] knows of one server.
#[derive(Debug, Clone, Copy)]
pub(super) struct Candidate {
    pub(super) attempt: Attempt,
    /// The number of attempts at this server so far.
    pub(super) tries: u32,
    pub(super) needs_dial: bool,
    /// Whether the address was advertised but never reached. It may be unroutable from here.
    pub(super) is_unproven: bool,
    /// Whether the clerk has drawn this server as the first to dial after the preferred one.
    pub(super) is_fallback: bool,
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
            spare_delay: None,
            redials: RedialDelays::CALL,
            urgency: Urgency::HalfwayTo(deadline),
        }
    }

    /// Adapts the policy to a long poll, which a server may `hold`.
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
            // A leader that is steadily slow causes only one dial.
            spare_delay: Some(state.last_round_trip + hedge_delay),
            redials: RedialDelays {
                // A second handshake would only queue behind those of the whole fleet.
                spare: OVERLOAD_REDIAL_DELAY,
                balancer: HEDGE_DELAY.min(state.lease / BALANCED_DIALS_IN_LEASE),
            },
            urgency: Urgency::At(urgent_at),
        }
    }

    pub(super) const fn is_renewal(&self) -> bool {
        matches!(self.urgency, Urgency::At(_))
    }

    /// Whether the time until a reply measures the server's latency. That of a long poll does not.
    pub(super) const fn measures_latency(&self) -> bool {
        self.hold.is_zero()
    }

    /// The earliest hedge or probe of an attempt that was `sent` then.
    pub(super) fn first_attempt_late(&self, sent: Instant) -> Instant {
        sent + self.hedge_delay.min(self.probe_delay())
    }

    /// When an overload refusal becomes final. A later retry could still be in flight at the
    /// deadline, and a call that no server has executed would end as "may have happened".
    pub(super) fn last_retry(&self, deadline: Instant, timeout: Duration) -> Instant {
        deadline - self.hedge_delay.min(timeout / 4)
    }

    /// An attempt whose dial begins `now`.
    pub(super) fn connecting(&self, now: Instant) -> Attempt {
        let hedge = now + self.hedge_delay;
        Attempt::Connecting { hedge }
    }

    /// The deadlines of an attempt that was `sent` to a server with this recent `latency`.
    pub(super) fn reply_deadlines(&self, sent: Instant, latency: Duration) -> ReplyDeadlines {
        let due = sent + self.hold;
        let probe_delay = self.probe_delay();
        // A slow server is probably overloaded, and the hedges and probes of a whole fleet would
        // keep it overloaded. So both are deferred.
        let late = due + self.grace.max(LATENCY_MARGIN * latency.min(probe_delay));
        let repeat = self.defer(due + self.attempt_timeout, late + probe_delay);
        ReplyDeadlines {
            hedge: self.defer(due + self.hedge_delay, late),
            probe: repeat - probe_delay,
            repeat,
        }
    }

    /// When to dial a spare server, if an attempt that was `sent` then has no reply. A renewal's
    /// hedge is due so late that it would leave a fleet too little time for its handshakes.
    pub(super) fn spare_dial(&self, sent: Instant) -> Option<Instant> {
        Some(sent + self.spare_delay?)
    }

    /// The longest delay between a failover and the search for the leader. Zero for a call.
    pub(super) fn leader_search_delay(&self) -> Duration {
        RETRY_PAUSES_RELAYED * self.retry_pause
    }

    /// The probe has the other half of the attempt's timeout for its own reply.
    fn probe_delay(&self) -> Duration {
        self.attempt_timeout / 2
    }

    /// Postpones a deadline from `at` to `until`, but not beyond the policy's [`Urgency`].
    fn defer(&self, at: Instant, until: Instant) -> Instant {
        let urgent = match self.urgency {
            Urgency::HalfwayTo(deadline) => at + (deadline - at) / 2,
            Urgency::At(urgent) => urgent,
        };
        at.max(until.min(urgent))
    }
}

impl RenewalState {
    /// By how much the next renewal is put off, because the last one has queued.
    ///
    /// At a fixed interval, a fleet that needs 1 % more than its servers can do would queue for a
    /// whole interval, and then all its holders would hedge. With the delay, the fleet renews less
    /// often instead.
    pub(in crate::clerk) fn delay(self) -> Duration {
        let queued = self
            .last_round_trip
            .saturating_sub(self.lease / ROUND_TRIPS_IN_LEASE);
        // The delay is capped, so that a reply as slow as the last one still arrives before the
        // probe is due.
        queued.min((self.lease / RENEWALS_IN_LEASE).saturating_sub(self.last_round_trip))
    }

    /// The age of the last renewal at which the clerk stops backing off. A high minimum RTT lowers
    /// that age, to leave time for a failover. The floor is the time of a slow reply: sustained
    /// load raises the minimum RTT too, and early hedges would add to the load.
    fn urgent_age(self) -> Duration {
        let latest = self.lease / 100 * (100 - LEASE_LEFT_TO_HURRY);
        let sent = self.lease / RENEWALS_IN_LEASE + self.delay();
        let slow_reply = sent + LATENCY_MARGIN * self.last_round_trip;
        let failover = ROUND_TRIPS_TO_FAIL_OVER * self.min_rtt;
        latest.saturating_sub(failover).max(slow_reply.min(latest))
    }
}

impl Retry {
    /// Schedules the retries after an attempt has failed `now`. `backoff` is the end of that
    /// server's backoff, which all requests share. `pause` is the policy's retry pause with jitter.
    pub(super) fn after(
        error: &AttemptError,
        now: Instant,
        backoff: Instant,
        pause: Duration,
    ) -> Self {
        let (same_server, any_server) = match error {
            // The slow dial continues in the background, and the next attempt waits for that dial.
            AttemptError::NoConnection => (now, None),
            // The server is up, and a connection slot may become free at any moment.
            _ if error.is_connection_limit() => (backoff + pause, None),
            // A failed dial has put no load on the other servers, so they need no pause.
            AttemptError::Dial(_) => (backoff + RETRY_PAUSES_PER_DIAL * pause, None),
            // All servers relay to the same overloaded leader, so all of them get the backoff.
            _ if error.overload().is_some() => (backoff, Some(backoff + pause)),
            _ => (backoff, Some(now + pause)),
        };
        Self {
            same_server,
            any_server,
        }
    }
}

impl Candidate {
    /// Until when the attempt at this server delays an attempt at the server `next`.
    fn delays(&self, next: &Self) -> Option<Instant> {
        let (Attempt::Connecting { hedge } | Attempt::Sent { hedge }) = self.attempt else {
            return None;
        };
        (!self.is_unproven || next.is_unproven).then_some(hedge)
    }
}

/// Returns when to ask which of the `servers`; none while attempts run at all of them.
///
/// Ties go to the server with the fewest tries, then to a connected server, the `preferred` server
/// and the fallback, and then in list order from the `preferred` server on.
pub(super) fn next_attempt(
    servers: &[Candidate],
    preferred: usize,
    earliest: Instant,
) -> Option<(Instant, usize)> {
    let ranks = servers.iter().enumerate().filter_map(|(index, server)| {
        let Attempt::Idle(ready) = server.attempt else {
            return None;
        };
        let hedges = servers.iter().filter_map(|other| other.delays(server));
        let at = hedges.fold(ready.max(earliest), Instant::max);
        Some((
            at,
            server.tries,
            server.needs_dial,
            index != preferred,
            !server.is_fallback,
            index < preferred,
            index,
        ))
    });
    ranks.min().map(|(at, .., index)| (at, index))
}

/// How long a clerk pauses after overloaded servers have refused it a session. It has `waited` this
/// long so far.
pub(in crate::clerk) fn admission_pause(waited: Duration) -> Duration {
    waited.clamp(RETRY_DELAY_MAX, MAX_ADMISSION_PAUSE)
}

/// Whether to ask a server for the members after this many `tries`. A server that stays not ready
/// may have been removed from its cluster.
pub(super) fn asks_for_members(error: &AttemptError, tries: u32) -> bool {
    *error == Refusal::NotReady.into() && tries % ATTEMPTS_PER_DISCOVERY == FIRST_DISCOVERY
}

/// Whether every server would give the same refusal, so that a retry is pointless.
pub(super) const fn is_final(refusal: Refusal) -> bool {
    use Refusal::{GivenUp, InvalidName, NoLease, Owned, UnknownSession};
    matches!(
        refusal,
        UnknownSession | GivenUp | InvalidName(_) | Owned | NoLease
    )
}
