//! Limits the calls that a clerk has in flight. Otherwise a burst of calls would time out in the
//! servers' queues, and delay the renewal of the lease. The [`SendQueue`] decides who is next.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::driven::expect_runtime;
use super::send_queue::{EntryId, SendQueue};
use super::server_list::{Queue, ServerList};
use super::{AskError, TimeLimit};
use crate::config::{CALLS_IN_FLIGHT, RELEASES_IN_FLIGHT};
use crate::poison::locked;
use crate::service::AcquireOptions;
use crate::types::LockName;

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
        self.0.change_queue(SendQueue::return_permit);
    }
}

/// The place of a call in the send queue. Dropping it leaves the queue.
#[derive(Debug)]
pub(in crate::clerk) struct Place {
    servers: Arc<ServerList>,
    id: EntryId,
    /// When the request found no permit free, until it is answered. A place that is dropped with
    /// this time shows that its caller has given up.
    waits_since: Option<Instant>,
}

impl Place {
    /// Waits until the earlier requests for the lock are sent, and for a permit.
    pub(in crate::clerk) async fn turn(
        &mut self,
        limit: &mut TimeLimit,
    ) -> Result<CallPermit, AskError> {
        self.waits_since = (!self.servers.has_permit()).then(Instant::now);
        self.permit(limit).await
    }

    async fn permit(&self, limit: &mut TimeLimit) -> Result<CallPermit, AskError> {
        let servers = &self.servers;
        let is_backlogged = !servers.has_permit();
        servers.change_queue(|queue| queue.ask(self.id, Instant::now()));
        let turn = poll_fn(|cx| {
            if locked(&servers.queue).take_turn(self.id, cx.waker().clone()) {
                Poll::Ready(CallPermit(servers.clone()))
            } else {
                Poll::Pending
            }
        });
        let permit = servers.wait_queued(turn, limit).await?;
        if is_backlogged {
            limit.leave_backlog();
        }
        Ok(permit)
    }

    /// Lets the next request for the lock follow. It does not wait for the reply, so the two share
    /// a round trip. The price is that retries, as in a failover, have no order.
    pub(in crate::clerk) fn note_sent(&self) {
        self.servers.change_queue(|queue| queue.leave(self.id));
    }

    pub(in crate::clerk) fn note_answered(mut self) {
        self.waits_since = None;
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.servers.change_queue(|queue| {
            queue.leave(self.id);
            if let Some(since) = self.waits_since {
                queue.note_given_up(since.elapsed());
            }
        });
    }
}

impl ServerList {
    /// Changes the send queue, and wakes the calls that have got a permit.
    fn change_queue(&self, change: impl FnOnce(&mut Queue)) {
        let mut queue = locked(&self.queue);
        change(&mut queue);
        let wakers = queue.grant(Instant::now);
        // The mutex is unlocked first, because waking a task drops it while its runtime shuts down.
        drop(queue);
        wakers.into_iter().for_each(Waker::wake);
    }

    pub(in crate::clerk) fn free_permits(&self) -> usize {
        locked(&self.queue).free_permits()
    }

    /// Whether a request for `name` would overtake another one if it were sent now.
    pub(in crate::clerk) fn has_unsent(&self, name: &LockName) -> bool {
        locked(&self.queue).has_line(|| (expect_runtime().id(), name.clone()))
    }

    /// Takes a place for a call that cannot be sent at once, or for such a `request` for a lock.
    pub(in crate::clerk) fn join(
        self: &Arc<Self>,
        request: Option<(&LockName, AcquireOptions)>,
    ) -> Place {
        let request =
            request.map(|(name, options)| ((expect_runtime().id(), name.clone()), options));
        Place {
            servers: self.clone(),
            id: locked(&self.queue).join(request),
            waits_since: None,
        }
    }

    /// Whether a call would get a permit at once.
    pub(in crate::clerk) fn has_permit(&self) -> bool {
        self.free_permits() > 0
    }

    /// Records the time of a reply if other calls may be queued. Otherwise it does not read the
    /// clock.
    pub(super) fn note_answer(&self) {
        // Without a receiver, this only reads a counter.
        let _ = self.answers.send(());
        if self.free_permits() <= CALLS_IN_FLIGHT - RELEASES_IN_FLIGHT {
            self.note_progress();
        }
    }

    /// Records the time of a reply that other calls have waited behind.
    pub(in crate::clerk) fn note_progress(&self) {
        *locked(&self.progress) = Some(Instant::now());
    }

    /// Takes a permit if one is free.
    pub(in crate::clerk) fn try_acquire_permit(self: &Arc<Self>) -> Option<CallPermit> {
        let is_taken = locked(&self.queue).try_take_permit();
        is_taken.then(|| CallPermit(self.clone()))
    }

    /// Waits for a permit, first come, first served.
    pub(in crate::clerk) async fn acquire_permit(
        self: &Arc<Self>,
        limit: &mut TimeLimit,
    ) -> Result<CallPermit, AskError> {
        if let Some(permit) = self.try_acquire_permit() {
            return Ok(permit);
        }
        self.join(None).permit(limit).await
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
