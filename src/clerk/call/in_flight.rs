//! Limits the calls that a clerk has in flight, so that a burst of them neither times out at the
//! servers nor delays a renewal.

use std::pin::pin;
use std::sync::Arc;

use tokio::time::{Instant, timeout_at};

use super::{AskError, TimeLimit};
use crate::clerk::server_list::ServerList;
use crate::clerk::single_flight::locked;
use crate::config::{CALLS_IN_FLIGHT, RELEASES_IN_FLIGHT};

/// The right to have one call in flight, until it is dropped.
#[derive(Debug)]
pub(in crate::clerk) struct CallPermit(Arc<ServerList>);

impl CallPermit {
    pub(super) const fn servers(&self) -> &Arc<ServerList> {
        &self.0
    }
}

impl Drop for CallPermit {
    fn drop(&mut self) {
        self.0.permits.add_permits(1);
    }
}

impl ServerList {
    /// Whether a call would get its turn at once.
    pub(in crate::clerk) fn has_permit(&self) -> bool {
        self.permits.available_permits() > 0
    }

    pub(super) fn note_answer(&self) {
        if self.permits.available_permits() <= CALLS_IN_FLIGHT - RELEASES_IN_FLIGHT {
            *locked(&self.progress) = Some(Instant::now());
        }
    }

    /// Waits for a call's turn, first come, first served.
    pub(in crate::clerk) async fn acquire_permit(
        self: &Arc<Self>,
        limit: &mut TimeLimit,
    ) -> Result<CallPermit, AskError> {
        let permit = if let Ok(permit) = self.permits.try_acquire() {
            permit
        } else {
            let permit = self
                .wait_behind_calls(self.permits.acquire(), limit)
                .await?;
            permit.expect("the semaphore is never closed")
        };
        permit.forget();
        Ok(CallPermit(self.clone()))
    }

    /// Waits for an `event` that follows earlier calls. Each answer to them restarts the `limit`,
    /// so it fails only if the servers do. It is rare, and boxed to keep its callers small.
    pub(in crate::clerk) fn wait_behind_calls<T>(
        &self,
        event: impl Future<Output = T>,
        limit: &mut TimeLimit,
    ) -> impl Future<Output = Result<T, AskError>> {
        Box::pin(async move {
            let mut event = pin!(event);
            loop {
                let happened = timeout_at(limit.deadline, &mut event).await;
                limit.resume(*locked(&self.progress));
                if limit.now >= limit.deadline {
                    return Err(self.unanswered());
                }
                if let Ok(output) = happened {
                    return Ok(output);
                }
            }
        })
    }
}
