//! Limits the calls that a clerk has in flight, with a semaphore. Otherwise a burst of calls would
//! time out in the servers' queues, and delay the renewal of the lease.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::{Instant, timeout_at};

use super::driven::started;
use super::server_list::ServerList;
use super::single_flight::locked;
use super::{AskError, TimeLimit};
use crate::config::{CALLS_IN_FLIGHT, RELEASES_IN_FLIGHT};

/// A shorter silence of the servers is not reported as an outage while calls are queued. 1 s: a
/// runtime with thousands of busy tasks can be that late to read a reply.
const SHORTEST_OUTAGE: Duration = Duration::from_secs(1);

/// A permit for one call in flight. Dropping it admits the next call.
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
    /// Whether a call would get a permit at once.
    pub(in crate::clerk) fn has_permit(&self) -> bool {
        self.permits.available_permits() > 0
    }

    /// Records the time of a reply if other calls may be queued. Otherwise it does not read the
    /// clock.
    pub(super) fn note_answer(&self) {
        if self.permits.available_permits() <= CALLS_IN_FLIGHT - RELEASES_IN_FLIGHT {
            self.note_progress();
        }
    }

    /// Records the time of a reply that other calls have waited behind.
    pub(in crate::clerk) fn note_progress(&self) {
        *locked(&self.progress) = Some(Instant::now());
    }

    /// Waits for a permit, first come, first served.
    pub(in crate::clerk) async fn acquire_permit(
        self: &Arc<Self>,
        limit: &mut TimeLimit,
    ) -> Result<CallPermit, AskError> {
        let Ok(permit) = self.permits.try_acquire() else {
            return self.wait_queued(self.queue_for_permit(), limit).await;
        };
        permit.forget();
        Ok(CallPermit(self.clone()))
    }

    /// Joins the queue for permits at once, and not only when the result is polled.
    pub(in crate::clerk) fn queue_for_permit(self: &Arc<Self>) -> BoxFuture<'static, CallPermit> {
        let servers = self.clone();
        started(Box::pin(async move {
            let permit = servers.permits.acquire().await;
            permit.expect("the semaphore is never closed").forget();
            CallPermit(servers)
        }))
    }

    /// Continues a `limit` after a wait behind earlier calls.
    pub(in crate::clerk) fn resume(&self, limit: &mut TimeLimit) {
        limit.resume(*locked(&self.progress));
    }

    /// Whether the servers have answered queued calls for most of the last `time`.
    pub(in crate::clerk) fn was_backlogged_for(&self, time: Duration) -> bool {
        let silence = SHORTEST_OUTAGE.max(time / 2);
        locked(&self.progress).is_some_and(|at| at.elapsed() < silence)
    }

    /// Waits for an `event` that depends on earlier calls. Each reply to those restarts the
    /// `limit`, so a long queue alone causes no timeout. Boxed to keep the callers' futures small.
    pub(in crate::clerk) fn wait_queued<T>(
        &self,
        event: impl Future<Output = T>,
        limit: &mut TimeLimit,
    ) -> impl Future<Output = Result<T, AskError>> {
        Box::pin(async move {
            let mut event = pin!(event);
            loop {
                let happened = timeout_at(limit.deadline, &mut event).await;
                self.resume(limit);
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
