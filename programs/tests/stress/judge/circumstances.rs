//! What the disturbances and the controls say about a span of time.

use std::time::Duration;

use crate::history::{Attempt, Client, Effect, History, Span};
use crate::protocol::LEASE;

/// A control that takes this long has met an interruption, and not just latency.
const INTERRUPTION: Duration = Duration::from_millis(250);

/// A control that takes this long is delayed. On an idle machine it takes a few milliseconds.
const DELAY: Duration = Duration::from_millis(100);

/// If a control is delayed for this long in all, it has failed. Each bound on a time has at
/// least twice as much to spare.
const CONTROL_FAILURE: Duration = Duration::from_secs(1);

/// The outage that every holder must survive. Of its lease, 35 % may have passed since the last
/// renewal, and `lockc` keeps 20 % as its grace. This leaves a second to reconnect.
const SURVIVABLE: Duration = Duration::from_millis(3_500);

/// The same for a holder that reconnects while a server fails, which it may try first.
const SURVIVABLE_WHILE_DEGRADED: Duration = Duration::from_millis(1_500);

/// Whether a client's session had to survive a span of time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Health {
    Healthy,
    /// The control could not reach the servers either, although there was no fault.
    Unknown,
    Exempt,
}

impl History {
    pub(super) fn spans(&self, effect: Effect) -> impl Iterator<Item = Span> {
        let matching = self
            .disturbances
            .iter()
            .filter(move |it| it.effect == effect);
        matching.map(|it| it.span)
    }

    pub(super) fn has(&self, effect: Effect, span: Span) -> bool {
        self.spans(effect).any(|it| it.overlaps(span))
    }

    pub(super) fn first_break(&self, attempt: &Attempt) -> Option<Span> {
        let grants = attempt.grants.iter().cloned();
        grants.flat_map(|it| self.spans(Effect::Broken(it))).min()
    }

    /// Whether the client's program may have been unable to react.
    pub(super) fn is_unresponsive(&self, client: Client, span: Span) -> bool {
        self.has(Effect::Suspended(client), span) || self.has(Effect::Occupied(client), span)
    }

    /// Whether a fault may have delayed the client's calls, or made it repeat them.
    pub(super) fn is_disturbed(&self, client: Client, span: Span) -> bool {
        self.has(Effect::Degraded, span) || self.absences(client).any(|it| it.overlaps(span))
    }

    /// Whether the state was lost within `span`, and the attempt may have had a grant from before.
    /// A mutex or a reader may be given a grant that is older than its request.
    pub(super) fn has_lost_state_of(&self, it: &Attempt, span: Span) -> bool {
        let may_inherit = it.request.way.is_mutex() || it.request.shared;
        self.spans(Effect::StateLost)
            .any(|loss| loss.overlaps(span) && (may_inherit || it.asked <= loss.to))
    }

    pub(super) fn health(&self, attempt: &Attempt, span: Span) -> Health {
        let client = attempt.client;
        let span = span.and_before(LEASE);
        let is_absent = self.absences(client).any(|it| it.overlaps(span));
        let survivable = if is_absent && self.has(Effect::Degraded, span) {
            SURVIVABLE_WHILE_DEGRADED
        } else {
            SURVIVABLE
        };
        let outages = self
            .absences(client)
            .chain(interruptions(&self.controls.reads))
            .chain(interruptions(&self.controls.timers));
        if self.has_lost_state_of(attempt, span) {
            Health::Exempt
        } else if span.covered_by(outages) < survivable {
            Health::Healthy
        } else if self.is_disturbed(client, span) {
            Health::Exempt
        } else {
            Health::Unknown
        }
    }

    /// A scheduler favours a process that sleeps, so timers alone miss a lack of processor time.
    /// Reads show it, while no server fails.
    pub(super) fn has_machine_stalled(&self, span: Span) -> bool {
        let reads = delays(&self.controls.reads).filter(|it| !self.has(Effect::Degraded, *it));
        span.covered_by(delays(&self.controls.timers).chain(reads)) >= CONTROL_FAILURE
    }

    pub(super) fn has_service_stalled(&self, span: Span) -> bool {
        self.has_machine_stalled(span)
            || span.covered_by(delays(&self.controls.cycles)) >= CONTROL_FAILURE
    }

    /// A stricter test than for a stall, for bounds that have only about a second to spare.
    pub(super) fn was_interrupted(&self, span: Span) -> bool {
        let mut all =
            interruptions(&self.controls.timers).chain(interruptions(&self.controls.cycles));
        all.any(|it| it.overlaps(span)) || self.has_service_stalled(span)
    }

    fn absences(&self, client: Client) -> impl Iterator<Item = Span> {
        self.spans(Effect::Disconnected(client))
            .chain(self.spans(Effect::Suspended(client)))
    }
}

fn interruptions(control: &[Span]) -> impl Iterator<Item = Span> {
    control
        .iter()
        .copied()
        .filter(|it| it.length() >= INTERRUPTION)
}

fn delays(control: &[Span]) -> impl Iterator<Item = Span> {
    control.iter().copied().filter(|it| it.length() >= DELAY)
}
