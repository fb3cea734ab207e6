//! The guard of a ticket that was resumed.

use std::time::Instant;

use tokio::task;

use crate::clerk::Clerk;
use crate::clerk::error::{LossReason, ReleaseError, TicketError};
use crate::clerk::session::GuardState;
use crate::clerk::session::ticket::TicketSession;
use crate::types::{SessionId, Ticket, Token};

/// The lock of a [`Ticket`], renewed until the guard is released, dropped, lost or
/// [detached](Self::detach). [`Clerk::resume_ticket`] creates it.
///
/// As for a [`LockGuard`](crate::LockGuard), dropping it or closing its clerk releases the lock,
/// and a blocked runtime does not stop the renewals. If the shutdown of a runtime drops it with its
/// task, or the process exits without dropping it, the lock stays held until its lease ends.
///
/// **Guards of one ticket do not exclude each other**: they are one holder, with one token. When
/// one releases the lock, the others are lost, and learn of that only by their next renewal, which
/// begins within two seconds. A lost guard releases nothing, as another may have taken over.
#[derive(Debug)]
#[must_use = "a guard that is dropped releases its lock"]
pub struct TicketGuard {
    // Dropped before the clerk, whose last clone would close it.
    pub(super) session: TicketSession,
    pub(super) clerk: Clerk,
    pub(super) token: Token,
    /// The blocking task that has resumed it, if one has. No shutdown drops such a task.
    pub(crate) blocking_task: Option<task::Id>,
}

impl TicketGuard {
    /// The fencing token of the ticket's grant.
    #[must_use]
    pub const fn token(&self) -> Token {
        self.token
    }

    /// The session that holds the lock.
    #[must_use]
    pub fn session(&self) -> SessionId {
        self.session.ticket().session()
    }

    /// The moment until which the lock is certainly held, unless it is broken, or released by
    /// another bearer of the ticket. Each renewal moves it on.
    #[must_use]
    pub fn safe_until(&self) -> Instant {
        self.session.safe_until().into_std()
    }

    /// The guard's state now.
    #[must_use]
    pub fn state(&self) -> GuardState {
        self.session.state()
    }

    /// Waits until the guard is lost. Work under the lock must stop then.
    ///
    /// If the lease expires, this returns before the servers can grant the lock to another. A
    /// release by another bearer of the ticket is [`LossReason::SessionLost`].
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub async fn lost(&self) -> LossReason {
        self.session.lost().await
    }

    /// Stops renewing, and returns the ticket. The lock stays held until its lease ends, so that
    /// the next process can resume it.
    #[must_use = "only the ticket can renew or release the lock"]
    pub fn detach(mut self) -> Ticket {
        self.session.leave();
        self.session.ticket()
    }

    /// Releases the lock, and confirms that it was held until then.
    ///
    /// # Errors
    ///
    /// [`ReleaseError`]. The guard is gone in any case. If the lock may still be held, it is
    /// released in the background.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    ///
    /// # Cancel safety
    ///
    /// Safe: the lock is released in the background.
    pub async fn release(mut self) -> Result<(), ReleaseError> {
        if let Some(reason) = self.session.loss() {
            return Err(ReleaseError::Lost(reason));
        }
        let reason = match self.clerk.release_ticket(&self.session.ticket()).await {
            Ok(()) => {
                self.session.leave();
                return Ok(());
            }
            Err(TicketError::Unavailable(reason)) => {
                return Err(ReleaseError::Unavailable {
                    reason,
                    may_have_happened: true,
                });
            }
            Err(TicketError::Broken) => LossReason::Broken,
            Err(TicketError::Closed) => LossReason::Closed,
            Err(TicketError::Ended | TicketError::SeveralLocks) => LossReason::SessionLost,
        };
        Err(ReleaseError::Lost(reason))
    }
}

impl Drop for TicketGuard {
    fn drop(&mut self) {
        // The program did not end this work, and a part of it may still run on another thread.
        if self.blocking_task != task::try_id() && self.clerk.shared.exit.is_dropping_tasks() {
            self.session.leave();
        }
    }
}
