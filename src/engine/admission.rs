//! Admission control: renewals and releases come first.
//!
//! Calls and watches each have a budget, and are refused beyond it. Renewals and releases need no
//! budget, so other clients' load never costs a holder its lock. Every server applies this rule to
//! every request: from a clerk, the gateway or another server, executed or relayed. The relay has
//! room for all admitted requests: see [`Limits::relays`].

use super::budget::{Budget, Permit};
use crate::config::Limits;
use crate::service::{Refusal, Request, Resource};

/// Requests that are answered together. A request that is already refused keeps its position.
pub(crate) type Batch = Vec<Result<Request, Refusal>>;

/// What a request counts against.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Priority {
    /// No budget and no quota: the request is part of a renewal or a release. The limits per
    /// connection still bound such requests, and a session has one poll at a time.
    Exempt,
    /// [`Limits::calls`].
    Call,
    /// [`Limits::watches`].
    Watch,
}

impl Priority {
    pub(crate) const fn of(request: &Request) -> Self {
        match request {
            Request::KeepAlive { .. }
            | Request::Poll { .. }
            | Request::LongPoll { .. }
            | Request::Holdings { .. }
            | Request::FindEntry { .. }
            | Request::Release { .. }
            | Request::CloseSession { .. } => Self::Exempt,
            Request::Watch(watch) if !watch.hold.is_zero() => Self::Watch,
            Request::OpenSession { .. }
            | Request::Call { .. }
            | Request::Acquire { .. }
            | Request::AcquireWith { .. }
            | Request::SetValue { .. }
            | Request::Retain { .. }
            | Request::Break { .. }
            | Request::Show { .. }
            | Request::ShowReleased { .. }
            | Request::List { .. }
            | Request::Watch(_) => Self::Call,
        }
    }
}

/// The budgets of a server. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct Admission {
    pub(crate) calls: Budget,
    pub(crate) watches: Budget,
    max_calls: usize,
    max_watches: usize,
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
        }
    }

    /// Takes a permit for each request that needs one, and refuses those that get none.
    pub(super) fn admit(&self, batch: &mut Batch) -> Permits {
        [
            charge(batch, Priority::Call, &self.calls, self.max_calls),
            charge(batch, Priority::Watch, &self.watches, self.max_watches),
        ]
    }
}

fn charge(batch: &mut Batch, priority: Priority, budget: &Budget, limit: usize) -> Option<Permit> {
    let counts = |request: &Request| Priority::of(request) == priority;
    let wanted = batch.iter().flatten().filter(|it| counts(it)).count();
    let permit = budget.take_up_to(wanted, limit);
    let admitted = permit.as_ref().map_or(0, Permit::count);
    if admitted < wanted {
        let requests = batch.iter_mut().filter(|it| it.as_ref().is_ok_and(counts));
        for request in requests.skip(admitted) {
            // Released clients know no other resource that is soon free again.
            *request = Err(Refusal::Overloaded(Resource::Calls));
        }
    }
    permit
}
