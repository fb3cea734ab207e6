//! Admission control: renewals and releases come first.
//!
//! Calls and watches each have a budget, and are refused beyond it. Renewals and releases need no
//! budget, so other clients' load never costs a holder its lock. Every server applies this rule to
//! every request: from a clerk, the gateway or another server, executed or relayed. The relay has
//! room for all admitted requests: see [`Limits::relays`].
//!
//! A server whose renewals run late also refuses sessions with a lease, as each would add renewals.
//! It then admits them at a rising rate, like TCP's slow start.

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

/// After [`HOLD_OFF`], this many sessions times the square of the seconds since are admitted: 1,000
/// within 5 s, and 36,000 within 30 s. A newcomer costs far more than a renewal. If all that
/// wait were admitted at once, holders would queue behind them for seconds.
const SLOW_START: f64 = 40.0;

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
    recovery: Arc<Mutex<Option<Recovery>>>,
}

/// The time since renewals were last late.
#[derive(Debug)]
struct Recovery {
    /// When the hold-off ends.
    from: Instant,
    admitted: u64,
}

impl Recovery {
    /// Counts a session, if there is room for it by `now`.
    #[expect(clippy::cast_precision_loss, reason = "it only paces")]
    fn admits(&mut self, now: Instant) -> bool {
        let seconds = now.saturating_duration_since(self.from).as_secs_f64();
        let has_room = (self.admitted as f64) < SLOW_START * seconds * seconds;
        self.admitted += u64::from(has_room);
        has_room
    }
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
            recovery: Arc::default(),
        }
    }

    /// How many renewals have arrived since the last call.
    pub(super) fn take_renewals(&self) -> usize {
        self.renewals.swap(0, Ordering::Relaxed)
    }

    /// Notes that renewals run late. Returns whether that begins a hold-off.
    pub(super) fn note_late(&self) -> bool {
        let now = Instant::now();
        let last = self.recovery().replace(Recovery {
            from: now + HOLD_OFF,
            admitted: 0,
        });
        last.is_none_or(|last| last.from <= now)
    }

    fn admits_session(&self) -> bool {
        let mut recovery = self.recovery();
        recovery.as_mut().is_none_or(|it| it.admits(Instant::now()))
    }

    fn recovery(&self) -> MutexGuard<'_, Option<Recovery>> {
        self.recovery.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes a permit for each request that needs one, and refuses those that get none.
    pub(super) fn admit(&self, batch: &mut Batch) -> Permits {
        for request in &mut *batch {
            if let Ok(Request::KeepAlive { .. } | Request::Holdings { .. }) = request {
                self.renewals.fetch_add(1, Ordering::Relaxed);
            } else if matches!(request, Ok(Request::OpenSession { terms: Some(_), .. }))
                && !self.admits_session()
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
