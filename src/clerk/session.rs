//! A session in which a clerk owns locks, kept alive by renewing its lease.
//!
//! Every way to hold a lock uses one. A task renews the lease, and releases the locks whose guards
//! were dropped. Each [`PendingAcquisition`] holds a [`SessionHandle`], and the clerk holds that of
//! its current session. When the last handle is dropped, the task closes the session, which
//! releases all that is left.
//!
//! A ticket is a session with one lock, which one clerk detaches and others [resume](Kind).

mod acquisition;
mod acquisitions;
mod closing;
mod commit_latency;
mod current;
pub(super) mod exit;
mod guard_view;
mod hold_limit;
mod lease;
pub(super) mod own;
mod pending_acquisition;
mod renewal;
mod standby;
mod task;
mod waiters;
mod withdrawal;

use std::sync::{Arc, Mutex};

use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

pub use self::lease::GuardState;

pub(super) use self::acquisition::Usage;
pub(super) use self::acquisitions::{Alternatives, GrantTerms};
pub(super) use self::closing::ClosingSessions;
pub(super) use self::current::{SessionHandle, Sessions};
pub(super) use self::guard_view::GuardView;
pub(super) use self::hold_limit::HoldLimit;
pub(super) use self::lease::Sent;
pub(super) use self::pending_acquisition::{AcquireAnswer, PendingAcquisition, Turn};
pub(super) use self::standby::runtime_for as standby_runtime;
pub(super) use self::waiters::{EntryTerms, Waiter};

use self::acquisitions::Acquisitions;
use self::commit_latency::CommitLatency;
use self::lease::LeaseState;
use self::waiters::Waiters;
use super::call::server_list::ServerList;
use super::call::{AskError, Call, CallPermit, NumberedCall, OpenSession, TimeLimit, typed};
use super::error::{LossReason, ReleaseError};
use super::shared::Shared;
use super::shutdown::Count;
use crate::config::WAITER_LEASE;
use crate::service::{CallId, Request};
use crate::types::{ClientId, Seq, SessionId};

/// Who acts for a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// The clerk's guards.
    Guards,
    /// A request for a ticket, which nobody else knows yet.
    Ticket,
    /// Any number of processes and HTTP clients that have the ticket. Two of them would reuse a
    /// sequence number and get each other's results, so such a session makes no numbered call. It
    /// has no poll either, as the servers hold only one for each session.
    Resumed,
}

/// A session with a lease, shared by its task and its acquisitions.
#[derive(Debug)]
struct LeasedSession {
    shared: Arc<Shared>,
    kind: Kind,
    /// The clerk's id, or that of the ticket: with the clerk's id, the bearer of a ticket could end
    /// the clerk's other sessions.
    client: ClientId,
    opened: Arc<OpenSession>,
    lease: LeaseState,
    acquisitions: Acquisitions,
    waiters: Waiters,
    commit_latency: Mutex<CommitLatency>,
    /// The sessions that it runs inside, the nearest first.
    inside: Vec<SessionId>,
    /// The runtime of its task.
    runtime: Handle,
    /// The runtime of the standby thread; none if the network is bound to one runtime.
    standby: Option<Handle>,
    /// Its receivers count the parties that need the task to run more often than the lease does.
    urgent: watch::Sender<()>,
    /// Its jobs that are recording their success. An expiry by the local clock closes the session
    /// at the servers only after those jobs, because closing frees the jobs' locks.
    recordings: Count,
    /// Cancelled when its task has finished, or is gone with its runtime.
    task_ended: CancellationToken,
    /// Cancelled when its `CloseSession` is confirmed or given up.
    closed: CancellationToken,
}

impl LeasedSession {
    /// Whether the servers count a shorter lease while the session only waits. It must then confirm
    /// a grant from the queue by a renewal: see `engine/leader/sessions.rs`.
    fn has_shorter_lease_while_queued(&self) -> bool {
        self.lease.duration > WAITER_LEASE
    }

    /// A runtime that runs for as long as the session needs it, if any does.
    fn background(&self) -> &Handle {
        self.standby.as_ref().unwrap_or(&self.runtime)
    }

    /// Has the standby thread check often that the session's task runs, while the result is kept.
    fn mark_urgent(&self) -> watch::Receiver<()> {
        let mark = self.urgent.subscribe();
        self.urgent.send_replace(());
        mark
    }

    /// Closes the session at the `servers`, which releases all that it has.
    async fn close(&self, servers: &Arc<ServerList>, limit: TimeLimit) -> Result<(), AskError> {
        let notes = self.acquisitions.run_notes();
        servers
            .close_session(self.client, self.opened.id, notes, limit)
            .await
    }

    /// Notes that nothing more is done for the session.
    fn note_closed(&self) {
        self.acquisitions.close();
        self.closed.cancel();
    }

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
        let note = self.acquisitions.run_note(acquired);
        self.change(servers, move |id| Request::release(id, acquired, note))
    }

    /// Whether a call would be sent at once. Any other call is [driven](super::call::driven) as a
    /// whole, or it could be handed a permit while nobody polls it.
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
            request: request(number.id(self.client)),
            permit,
            number,
            limit,
            unless: || async move { session.lease.lost().await },
        };
        match call.send().await.map_err(ReleaseError::Lost)? {
            Ok(answer) => Ok(typed(answer)),
            // The servers do not know the session, and will refuse all its calls.
            Err(AskError::Refused(..)) => {
                Err(ReleaseError::Lost(self.lease.end(LossReason::SessionLost)))
            }
            Err(error) => Err(failed(error)),
        }
    }
}
