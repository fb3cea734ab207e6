//! Admission control: renewals and releases come first.
//!
//! Calls and watches each have a budget, and are refused beyond it. Renewals and releases need no
//! budget, so other clients' load never costs a holder its lock. Every server applies this rule to
//! every request: from a clerk, the gateway or another server, executed or relayed. The relay has
//! room for all admitted requests: see [`Limits::relays`].
//!
//! New sessions must also pass [`OverloadControl`].

use std::sync::Arc;

use super::budget::{Budget, Permit};
use super::overload::OverloadControl;
use crate::config::Limits;
use crate::service::{Priority, Refusal, Request, Resource};

/// The refusal under overload. It names `Calls`, because clients treat no other resource as
/// one that is soon free again.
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
    pub(super) overload: Arc<OverloadControl>,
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
            overload: Arc::default(),
        }
    }

    /// Takes a permit for each request that needs one, and refuses those that get none.
    pub(super) fn admit(&self, batch: &mut Batch) -> Permits {
        for request in &mut *batch {
            if request.as_ref().is_ok_and(|it| !self.overload.admits(it)) {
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
