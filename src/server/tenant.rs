//! What all clients of one identity do at this server, and how much of it their quotas allow.

use std::num::NonZeroU32;
use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use crate::config::Quotas;
use crate::engine::{Budget, Permit};
use crate::poison::locked;
use crate::rpc::Rejection;
use crate::service::{Priority, Quota, Request};
use crate::throttle::Warnings;

/// The burst that the rate limit allows: the calls of one second.
const BURST: Duration = Duration::from_secs(1);

/// All clients of one identity at this server. Its counts outlast a change of the quotas.
#[derive(Debug, Default)]
pub(super) struct Tenant {
    /// The connections of clerks.
    connections: Budget,
    /// HTTP requests in progress. They never cause a clerk to be refused, because a clerk may need
    /// to connect to renew its lease.
    requests: Budget,
    /// HTTP connections between two requests. The next request may be another identity's, or come
    /// on another connection, so these cause no refusal.
    idle: Budget,
    /// Throttles the log of this identity's denials.
    pub(super) denials: Warnings,
    calls: Mutex<Rate>,
}

impl Tenant {
    /// Counts the connection of a clerk until the permit is dropped.
    pub(super) fn connect(&self, quotas: Quotas) -> Result<Permit, Rejection> {
        take(&self.connections, quotas, 0)
    }

    /// Counts an HTTP request until the permit is dropped.
    #[cfg(feature = "_tls")]
    pub(super) fn begin_request(&self, quotas: Quotas) -> Result<Permit, Rejection> {
        take(&self.requests, quotas, self.connections.taken())
    }

    /// Counts an idle connection until the permit is dropped. None if it must be closed.
    #[cfg(feature = "_tls")]
    pub(super) fn keep_idle(&self, quotas: Quotas) -> Option<Permit> {
        let used = self.connections.taken() + self.requests.taken();
        take(&self.idle, quotas, used).ok()
    }

    /// How many connections the identity has.
    pub(super) fn connected(&self) -> usize {
        self.connections.taken() + self.requests.taken() + self.idle.taken()
    }

    /// Counts a request, or returns the quota that it would exceed.
    pub(super) fn admit(&self, request: &Request, quotas: Quotas) -> Result<(), Quota> {
        let counts = |_: &NonZeroU32| request.priority() != Priority::Exempt;
        let Some(quota) = quotas.calls_per_second.filter(counts) else {
            return Ok(());
        };
        let mut calls = locked(&self.calls);
        if calls.admits(Instant::now(), quota) {
            Ok(())
        } else {
            Err(Quota::CallsPerSecond(quota))
        }
    }
}

/// Takes a permit of `budget`, within the quota of connections. `used` is the part of the quota
/// that budgets with a higher priority have taken.
fn take(budget: &Budget, quotas: Quotas, used: usize) -> Result<Permit, Rejection> {
    let quota = quotas.connections.map_or(u32::MAX, NonZeroU32::get);
    let permit = budget.take((quota as usize).saturating_sub(used));
    permit.ok_or(Rejection::QuotaUsedUp { quota })
}

/// Limits how many calls there are in a second, by the generic cell rate algorithm (ITU-T I.371):
/// each call is due one interval after the last, and may come up to [`BURST`] early.
#[derive(Debug, Default)]
struct Rate {
    /// When the next call is due; none before the first.
    due: Option<Instant>,
}

impl Rate {
    fn admits(&mut self, now: Instant, per_second: NonZeroU32) -> bool {
        let due = self.due.map_or(now, |due| due.max(now));
        let next = due + Duration::from_secs(1) / per_second.get();
        let is_admitted = next <= now + BURST;
        if is_admitted {
            self.due = Some(next);
        }
        is_admitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_come_at_once_or_evenly_up_to_their_rate() {
        let per_second = NonZeroU32::new(50).expect("not zero");
        let mut rate = Rate::default();
        let begun = Instant::now();
        let mut admitted_at = |millis: u64| {
            let now = begun + Duration::from_millis(millis);
            (0..200).filter(|_| rate.admits(now, per_second)).count()
        };
        assert_eq!(admitted_at(0), 50);
        assert_eq!(admitted_at(10), 0);
        assert_eq!(admitted_at(100), 5);
        assert_eq!(admitted_at(60_000), 50);
    }
}
