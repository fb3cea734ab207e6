//! The state of a guard, for the tasks that do not own it.

use std::sync::Arc;

use tokio::time::Instant;

use super::acquisition::Acquisition;
use super::{GuardState, LeasedSession};
use crate::clerk::error::LossReason;
use crate::clerk::hold::caller::Caller;
use crate::types::LockName;

/// What other tasks can see of a guard. It keeps neither the lock nor the session.
#[derive(Debug)]
pub(in crate::clerk) struct GuardView {
    pub(super) session: Arc<LeasedSession>,
    pub(super) acquisition: Arc<Acquisition>,
}

impl GuardView {
    pub(in crate::clerk) fn name(&self) -> &LockName {
        &self.acquisition.name
    }

    pub(super) fn is_held_by(&self, caller: Caller) -> bool {
        self.acquisition.holder() == Some(caller)
    }

    pub(in crate::clerk) fn state(&self) -> GuardState {
        if self.acquisition.loss().is_some() || self.acquisition.is_over() {
            return GuardState::Lost;
        }
        self.session.lease.guard_state()
    }

    /// Waits until the lease of the guard's session ends, even after the guard has ended.
    pub(in crate::clerk) async fn lease_lost(&self) -> LossReason {
        self.session.lease.lost().await
    }

    /// Waits until the guard is lost, released or dropped. Returns why it is lost.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub(in crate::clerk) async fn lost(&self) -> Option<LossReason> {
        let lease = &self.session.lease;
        tokio::select! {
            biased;
            reason = self.acquisition.lost_or_over() => reason?,
            reason = lease.lost() => reason,
        };
        self.acquisition.loss_under(lease, Instant::now())
    }
}
