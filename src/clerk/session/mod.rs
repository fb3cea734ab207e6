//! The session in which a clerk owns locks, kept alive by renewing its lease.
//!
//! The first request for an owned lock opens it, so a clerk that makes none does not pay for it. A
//! task renews the lease, and releases the locks whose guards were dropped. The clerk and each
//! [`PendingAcquisition`] hold a [`SessionHandle`](current::SessionHandle). When the last handle is
//! dropped, the task closes the session, which releases all that is left.

mod acquisitions;
mod current;
mod life;
mod pending_acquisition;
mod renewal;
mod standby;
mod task;

use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::sync::SemaphorePermit;
use tokio_util::sync::CancellationToken;

pub use self::life::GuardState;

pub(super) use self::current::CurrentSession;
pub(super) use self::pending_acquisition::{AcquireAnswer, GuardView, PendingAcquisition};

use self::acquisitions::Acquisitions;
use self::life::Life;
use super::call::{AskError, TimeLimit};
use super::error::{LossReason, ReleaseError};
use super::open_session::{NumberedCall, OpenSession};
use super::server_list::ServerList;
use super::shared::Shared;
use crate::service::{Answer, CallId, Request};
use crate::types::{LockName, Seq, SessionId};

/// A session with a lease, shared by its task and its acquisitions.
#[derive(Debug)]
struct LeasedSession {
    shared: Arc<Shared>,
    opened: Arc<OpenSession>,
    life: Life,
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
        &self,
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
                    _ = self.life.lost() => {}
                }
            };
            self.shared.servers.behind_calls(released, limit).await?;
        }
        Ok(())
    }

    /// Waits for a call's turn, and numbers it.
    async fn begin_call<'a>(
        &self,
        servers: &'a ServerList,
        limit: &mut TimeLimit,
    ) -> Result<(NumberedCall, SemaphorePermit<'a>), AskError> {
        let turn = servers.turn(limit).await?;
        Ok((self.opened.number_by(limit).await?, turn))
    }

    /// Changes the state of a lock that may be held. Returns whether it was.
    async fn change(
        &self,
        servers: &Arc<ServerList>,
        request: impl FnOnce(CallId) -> Request,
    ) -> Result<bool, ReleaseError> {
        let failed = |error: AskError| ReleaseError::Unavailable {
            may_have_happened: error.may_have_happened(),
            reason: error.unavailable(self.shared.timeout),
        };
        let mut limit = TimeLimit::new(self.shared.timeout);
        let (call, _turn) = self.begin_call(servers, &mut limit).await.map_err(failed)?;
        let request = request(call.id(self.shared.client));
        let asked = servers
            .send_unless(&request, &limit, || self.life.lost())
            .await;
        match asked.map_err(ReleaseError::Lost)? {
            Ok(Answer::Call(is_held)) => Ok(is_held),
            Ok(answer) => unreachable!("a session's call was answered with {answer:?}"),
            // The server will refuse all calls of this session: it does not know it.
            Err(AskError::Refused(..)) => {
                Err(ReleaseError::Lost(self.life.end(LossReason::SessionLost)))
            }
            Err(error) => Err(failed(error)),
        }
    }
}
