//! The limits on the state: which requests the leader refuses, and when it warns of a limit.
//!
//! The leader checks the limits when it plans a command. The machine does not check them when it
//! applies the command, because replicas with different limits would then diverge.

#[cfg(test)]
mod tests;

use super::LeaderEvent;
use crate::config::{Limits, TEXT_BYTES_PER_CLIENT};
use crate::machine::{Machine, footprint};
use crate::service::{LimitUsage, Resource};

/// The usage level that was last reported. Each level is reported once, until usage has fallen
/// below the low watermark.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum UsageWatermark {
    /// Nothing was reported.
    #[default]
    Low,
    /// A limit is close.
    Near,
    /// Requests are refused.
    Refusing,
}

/// The usage of a limit, in percent, from which the leader warns.
const HIGH_WATERMARK: u64 = 80;

/// The usage below which the warning is armed again. The gap keeps the log from flapping.
const LOW_WATERMARK: u64 = 70;

/// Returns the resource that is exhausted when a lock needs `growth` more bytes.
pub(super) fn lacking_for_lock(
    machine: &Machine,
    limits: &Limits,
    growth: u64,
) -> Option<Resource> {
    if growth == 0 {
        None
    } else if held(machine) >= limits.locks {
        Some(Resource::Locks)
    } else if machine.footprint() + growth > limits.lock_bytes() {
        Some(Resource::Memory)
    } else {
        None
    }
}

/// Returns the resource that is exhausted when a client opens a session.
pub(super) fn lacking_for_client(machine: &Machine, limits: &Limits) -> Option<Resource> {
    if clients(machine) >= limits.clients {
        Some(Resource::Clients)
    } else if machine.footprint() + footprint::SESSION_BYTES > limits.state_bytes() {
        Some(Resource::Memory)
    } else {
        None
    }
}

/// What the state uses of the limits, counted as the refusals above count it.
pub(crate) fn limit_usage(machine: &Machine) -> LimitUsage {
    LimitUsage {
        clients: clients(machine),
        locks: held(machine),
        ..LimitUsage::default()
    }
}

/// The number that counts against the limit of locks.
fn held(machine: &Machine) -> u64 {
    machine.locks() + machine.queue_entries() + machine.retained()
}

/// The number that counts against the limit of clients. Names count by the memory they take.
fn clients(machine: &Machine) -> u64 {
    machine.clients() + machine.text_bytes() / TEXT_BYTES_PER_CLIENT
}

impl UsageWatermark {
    /// Returns the event to report after a request. `refused` is the resource that it lacked, if
    /// any.
    pub(super) fn note(
        &mut self,
        machine: &Machine,
        limits: &Limits,
        refused: Option<Resource>,
    ) -> Option<LeaderEvent> {
        let is_limit = |resource| {
            use Resource::{Clients, Locks, Memory};
            matches!(resource, Locks | Clients | Memory)
        };
        if let Some(resource) = refused.filter(|resource| is_limit(*resource)) {
            let is_new = *self != Self::Refusing;
            *self = Self::Refusing;
            return is_new.then_some(LeaderEvent::Refusing { resource });
        }
        let (percent, resource) = fullest(machine, limits);
        if percent < LOW_WATERMARK {
            *self = Self::Low;
        } else if percent >= HIGH_WATERMARK && *self == Self::Low {
            *self = Self::Near;
            return Some(LeaderEvent::NearLimit { resource, percent });
        }
        None
    }
}

/// The limit that is closest, and how much of it is used, in percent.
fn fullest(machine: &Machine, limits: &Limits) -> (u64, Resource) {
    let of = |used: u64, limit: u64| used.saturating_mul(100) / limit.max(1);
    let locks = of(held(machine), limits.locks);
    let clients = of(clients(machine), limits.clients);
    let memory = of(machine.footprint(), limits.lock_bytes());
    let all = [
        (locks, Resource::Locks),
        (clients, Resource::Clients),
        (memory, Resource::Memory),
    ];
    all.into_iter()
        .max_by_key(|(used, _)| *used)
        .unwrap_or((0, Resource::Locks))
}
