//! One lock that a session waits for or holds, and the waits for a change of its state.

use std::sync::{Mutex, MutexGuard};

use tokio::sync::Notify;

use super::HoldLimit;
use crate::clerk::error::LossReason;
use crate::poison::locked;
use crate::types::{LockName, Seq, Token, View};

/// A lock that a session waits for or holds.
#[derive(Debug)]
pub(super) struct Acquisition {
    pub(super) name: LockName,
    /// The call that asked for it.
    pub(super) acquired: Seq,
    /// The last known view when it was asked for.
    pub(super) asked_in: View,
    pub(super) hold_limit: Option<HoldLimit>,
    state: Mutex<AcquisitionState>,
    changed: Notify,
}

#[derive(Debug, Clone, Copy, Default)]
struct AcquisitionState {
    token: Option<Token>,
    is_contended: bool,
    /// Why the lock is no longer held or waited for, although the session lives.
    lost: Option<LossReason>,
    /// The token of its guard, until the guard's end or its loss has been logged.
    unreported: Option<Token>,
    /// Whether its guard was released or dropped.
    is_over: bool,
}

impl Acquisition {
    pub(super) fn new(
        name: LockName,
        acquired: Seq,
        asked_in: View,
        hold_limit: Option<HoldLimit>,
    ) -> Self {
        Self {
            name,
            acquired,
            asked_in,
            hold_limit,
            state: Mutex::default(),
            changed: Notify::new(),
        }
    }

    /// Waits until the lock is granted, or lost before the grant was known.
    pub(super) async fn granted(&self) -> Result<Token, LossReason> {
        let outcome = |state: &AcquisitionState| {
            let token = state.token.map(Ok);
            state.lost.map(Err).or(token)
        };
        self.wait_for(outcome).await
    }

    /// Waits until somebody else waits for the lock.
    pub(super) async fn contended(&self) {
        self.wait_for(|state| state.is_contended.then_some(()))
            .await;
    }

    /// Waits until the lock is lost although the session lives.
    pub(super) async fn lost(&self) -> LossReason {
        self.wait_for(|state| state.lost).await
    }

    /// Waits until the lock is lost, or its guard is released or dropped: then there is no reason.
    pub(super) async fn lost_or_over(&self) -> Option<LossReason> {
        let over = |state: &AcquisitionState| state.is_over.then_some(None);
        let outcome = |state: &AcquisitionState| state.lost.map(Some).or_else(|| over(state));
        self.wait_for(outcome).await
    }

    pub(super) fn is_over(&self) -> bool {
        self.state().is_over
    }

    /// Notes that a guard owns the acquisition.
    pub(super) fn begin(&self, token: Token) {
        self.state().unreported = Some(token);
    }

    /// Notes that its guard was released or dropped.
    pub(super) fn end(&self) {
        self.change(|state| (state.is_over, state.unreported) = (true, None));
    }

    /// Logs that its guard is lost, once. A loss by closing the clerk is intended, and not logged.
    pub(super) fn report_loss(&self, reason: LossReason) {
        let token = self.state().unreported.take();
        if let Some(token) = token.filter(|_| reason != LossReason::Closed) {
            tracing::warn!(name = ?self.name, token = token.0, %reason, "the lock is lost");
        }
    }

    /// Why the lock is lost, if it is although the session lives.
    pub(super) fn loss(&self) -> Option<LossReason> {
        self.state().lost
    }

    pub(super) fn lose(&self, reason: LossReason) {
        self.change(|state| {
            state.lost.get_or_insert(reason);
        });
        self.report_loss(reason);
    }

    /// The token of its guard, unless the guard's end or its loss has been logged.
    pub(super) fn unreported_token(&self) -> Option<Token> {
        self.state().unreported
    }

    pub(super) fn grant(&self, token: Token, is_contended: bool) {
        self.change(|state| {
            state.token = Some(token);
            state.is_contended = is_contended;
        });
    }

    pub(super) fn contend(&self, is_contended: bool) {
        self.change(|state| state.is_contended = is_contended);
    }

    fn change(&self, change: impl FnOnce(&mut AcquisitionState)) {
        change(&mut self.state());
        self.changed.notify_waiters();
    }

    async fn wait_for<V>(&self, outcome: impl Fn(&AcquisitionState) -> Option<V>) -> V {
        loop {
            let changed = self.changed.notified();
            let found = outcome(&self.state());
            if let Some(found) = found {
                return found;
            }
            changed.await;
        }
    }

    /// The state now. It does not depend on the timer of the hold limit, which may be late.
    fn state(&self) -> MutexGuard<'_, AcquisitionState> {
        let mut state = locked(&self.state);
        if !state.is_over && self.hold_limit.as_ref().is_some_and(HoldLimit::is_reached) {
            state.lost.get_or_insert(LossReason::HeldTooLong);
        }
        state
    }
}
