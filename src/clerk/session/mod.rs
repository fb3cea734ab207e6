//! The session in which a clerk owns locks, kept alive by renewing its lease.
//!
//! The first request for an owned lock opens it, so a clerk that makes none does not pay for it. A
//! task renews the lease, and releases the locks whose guards were dropped. The clerk and each
//! [`PendingAcquisition`] hold a [`SessionHandle`]. When the last handle is
//! dropped, the task closes the session, which releases all that is left.

mod acquisitions;
mod current;
mod lease;
mod pending_acquisition;
mod renewal;
mod standby;
mod task;
pub(super) mod ticket;

use std::sync::Arc;

use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

pub use self::lease::GuardState;

pub(super) use self::current::{CurrentSession, SessionHandle};
pub(super) use self::pending_acquisition::{AcquireAnswer, GuardView, PendingAcquisition};
#[cfg(test)]
pub(super) use self::standby::runtime_for as standby_runtime;

use self::acquisitions::Acquisitions;
use self::lease::LeaseState;
use super::call::{AskError, Call, CallPermit, NumberedCall, OpenSession, TimeLimit};
use super::error::{LossReason, ReleaseError};
use super::server_list::ServerList;
use super::shared::Shared;
use crate::service::{Answer, CallId, Request};
use crate::types::{LockName, Seq, SessionId};

/// A session with a lease, shared by its task and its acquisitions.
#[derive(Debug)]
struct LeasedSession {
    shared: Arc<Shared>,
    opened: Arc<OpenSession>,
    lease: LeaseState,
    acquisitions: Acquisitions,
    /// The sessions that it runs inside, the nearest first.
    inside: Vec<SessionId>,
    /// The runtime of its task.
    runtime: Handle,
    /// The runtime of the standby thread; none if the network is bound to one runtime.
    standby: Option<Handle>,
    /// Cancelled when its task has finished, or is gone with its runtime.
    task_ended: CancellationToken,
    /// Cancelled when the servers have been told of its end, or did not answer.
    closed: CancellationToken,
}

impl LeasedSession {
    /// Releases the lock that the call `acquired` holds, or takes that call out of the queue.
    /// Returns whether the lock was held.
    ///
    /// # Cancel safety
    ///
    /// Safe, but it may or may not be executed. It can be repeated.
    fn release(
        self: &Arc<Self>,
        servers: &Arc<ServerList>,
        acquired: Seq,
    ) -> impl Future<Output = Result<bool, ReleaseError>> {
        self.change(servers, move |id| Request::Release { id, acquired })
    }

    /// Waits until the dropped guards and requests of the lock `name` are released.
    async fn released(&self, name: &LockName, limit: &mut TimeLimit) -> Result<(), AskError> {
        for dropped in self.acquisitions.dropped(name) {
            let released = async {
                tokio::select! {
                    biased;
                    () = dropped.released() => {}
                    _ = self.lease.lost() => {}
                }
            };
            self.shared.servers.wait_queued(released, limit).await?;
        }
        Ok(())
    }

    /// Whether a call would be sent at once. Any other call is [driven](super::driven) as a whole,
    /// or it could be handed a permit while nobody polls it.
    fn is_ready(&self) -> bool {
        self.shared.servers.has_permit() && self.opened.has_number()
    }

    /// Waits for an in-flight permit and a sequence number.
    async fn begin_call(
        &self,
        servers: &Arc<ServerList>,
        limit: &mut TimeLimit,
    ) -> Result<(NumberedCall, CallPermit), AskError> {
        let permit = servers.acquire_permit(limit).await?;
        Ok((self.opened.next_number(limit).await?, permit))
    }

    /// Changes the state of a lock that may be held. Returns whether it was.
    async fn change(
        self: &Arc<Self>,
        servers: &Arc<ServerList>,
        request: impl FnOnce(CallId) -> Request,
    ) -> Result<bool, ReleaseError> {
        let failed = |error: AskError| ReleaseError::Unavailable {
            may_have_happened: error.may_have_happened(),
            reason: error.unavailable(self.shared.timeout),
        };
        let mut limit = TimeLimit::new(self.shared.timeout);
        let (number, permit) = self.begin_call(servers, &mut limit).await.map_err(failed)?;
        let session = self.clone();
        let call = Call {
            request: request(number.id(self.shared.client)),
            permit,
            number,
            limit,
            unless: || async move { session.lease.lost().await },
        };
        match call.send().await.map_err(ReleaseError::Lost)? {
            Ok(Answer::Call(is_held)) => Ok(is_held),
            Ok(answer) => unreachable!("a session's call was answered with {answer:?}"),
            // The servers do not know the session, and will refuse all its calls.
            Err(AskError::Refused(..)) => {
                Err(ReleaseError::Lost(self.lease.end(LossReason::SessionLost)))
            }
            Err(error) => Err(failed(error)),
        }
    }
}
