//! What all clients of one identity do at this server, and how much of it their quotas allow.

use std::num::NonZeroU32;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use super::permits::{ConnectionPermit, ConnectionPermits};
use crate::config::Quotas;
use crate::rpc::Rejection;
use crate::service::{Quota, Request};
use crate::throttle::Warnings;

/// How many calls may come at once: those of a second.
const BURST: Duration = Duration::from_secs(1);

/// All clients of one identity at this server.
#[derive(Debug, Default)]
pub(super) struct Tenant {
    pub(super) quotas: Quotas,
    connections: ConnectionPermits,
    /// Throttles the log of what they are denied.
    pub(super) denials: Warnings,
    calls: Mutex<Rate>,
}

impl Tenant {
    pub(super) fn new(quotas: Quotas) -> Self {
        Self {
            quotas,
            ..Self::default()
        }
    }

    /// Counts a connection until the permit is dropped.
    pub(super) fn connect(&self) -> Result<ConnectionPermit, Rejection> {
        let quota = self.quotas.connections.map_or(u32::MAX, NonZeroU32::get);
        let permit = self.connections.take(quota as usize);
        permit.ok_or(Rejection::QuotaUsedUp { quota })
    }

    /// How many connections they have.
    pub(super) fn connected(&self) -> usize {
        self.connections.taken()
    }

    /// Counts a request, or returns the quota that it would exceed.
    pub(super) fn admit(&self, request: &Request) -> Result<(), Quota> {
        let Some(quota) = self.quotas.calls_per_second.filter(|_| counts(request)) else {
            return Ok(());
        };
        let mut calls = self.calls.lock().unwrap_or_else(PoisonError::into_inner);
        if calls.admits(Instant::now(), quota) {
            Ok(())
        } else {
            Err(Quota::CallsPerSecond(quota))
        }
    }
}

/// Whether a request counts against the quota of calls. What keeps a session does not, so no client
/// loses its locks because of its other calls. Nor does what gives up an owned lock.
const fn counts(request: &Request) -> bool {
    match request {
        Request::Release { .. }
        | Request::Poll { .. }
        | Request::LongPoll { .. }
        | Request::Holdings { .. }
        | Request::FindEntry { .. }
        | Request::KeepAlive { .. }
        | Request::CloseSession { .. } => false,
        Request::OpenSession { .. }
        | Request::Call { .. }
        | Request::Acquire { .. }
        | Request::AcquireWith { .. }
        | Request::SetValue { .. }
        | Request::ShowReleased { .. }
        | Request::Retain { .. }
        | Request::Break { .. }
        | Request::Show { .. }
        | Request::List { .. }
        | Request::Watch(_) => true,
    }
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
        let (mut rate, begun) = (Rate::default(), Instant::now());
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
