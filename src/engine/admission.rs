//! Admission control: renewals and releases come first.
//!
//! Calls and watches each have a budget, and are refused beyond it. Renewals and releases need no
//! budget, so other clients' load never costs a holder its lock. Every server applies this rule to
//! every request: from a clerk, the gateway or another server, executed or relayed. The relay has
//! room for all admitted requests: see [`Limits::relays`].
//!
//! A server whose renewals run late also refuses sessions with a lease, as each would add renewals.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use super::budget::{Budget, Permit};
use crate::config::Limits;
use crate::service::{Priority, Refusal, Request, Resource};

/// For how long after a late turn sessions are refused. 3 s: with the default lease, all holders
/// have renewed on time by then. They do so in bursts, and a lull is no room for newcomers.
const HOLD_OFF: Duration = Duration::from_secs(3);

/// Released clients know no other resource that is soon free again.
const OVERLOADED: Refusal = Refusal::Overloaded(Resource::Calls);

/// Requests that are answered together. A request that is already refused keeps its position.
pub(crate) type Batch = Vec<Result<Request, Refusal>>;

/// The budgets of a server. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct Admission {
    pub(crate) calls: Budget,
    pub(crate) watches: Budget,
    max_calls: usize,
    max_watches: usize,
    renewals: Arc<AtomicUsize>,
    late_at: Arc<Mutex<Option<Instant>>>,
}

/// What a batch has taken of each budget.
pub(super) type Permits = [Option<Permit>; 2];

impl Admission {
    pub(super) fn new(limits: &Limits) -> Self {
        Self {
            calls: Budget::default(),
            watches: Budget::default(),
            max_calls: limits.calls,
            max_watches: limits.watches(),
            renewals: Arc::default(),
            late_at: Arc::default(),
        }
    }

    /// How many renewals have arrived since the last call.
    pub(super) fn take_renewals(&self) -> usize {
        self.renewals.swap(0, Ordering::Relaxed)
    }

    /// Notes that renewals run late. Returns whether sessions were admitted until now.
    pub(super) fn note_late(&self) -> bool {
        let was_admitting = !self.is_late();
        *self.late_at() = Some(Instant::now());
        was_admitting
    }

    fn is_late(&self) -> bool {
        self.late_at().is_some_and(|at| at.elapsed() < HOLD_OFF)
    }

    fn late_at(&self) -> MutexGuard<'_, Option<Instant>> {
        self.late_at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes a permit for each request that needs one, and refuses those that get none.
    pub(super) fn admit(&self, batch: &mut Batch) -> Permits {
        for request in &mut *batch {
            if let Ok(Request::KeepAlive { .. } | Request::Holdings { .. }) = request {
                self.renewals.fetch_add(1, Ordering::Relaxed);
            } else if matches!(request, Ok(Request::OpenSession { terms: Some(_), .. }))
                && self.is_late()
            {
                *request = Err(OVERLOADED);
            }
        }
        [
            charge(batch, Priority::Call, &self.calls, self.max_calls),
            charge(batch, Priority::Watch, &self.watches, self.max_watches),
        ]
    }
}

fn charge(batch: &mut Batch, priority: Priority, budget: &Budget, limit: usize) -> Option<Permit> {
    let counts = |request: &Request| request.priority() == priority;
    let wanted = batch.iter().flatten().filter(|it| counts(it)).count();
    let permit = budget.take_up_to(wanted, limit);
    let admitted = permit.as_ref().map_or(0, Permit::count);
    if admitted < wanted {
        let requests = batch.iter_mut().filter(|it| it.as_ref().is_ok_and(counts));
        for request in requests.skip(admitted) {
            *request = Err(OVERLOADED);
        }
    }
    permit
}
