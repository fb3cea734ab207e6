//! Locks that outlive the process that acquired them, for threads.

use std::sync::Arc;
use std::time::Duration;

use super::Clerk;
use super::guard::status_methods;
use super::runtime::RuntimeThread;
use crate::clerk::{
    self, AcquireError, GuardState, IntoLockName, LossReason, ReleaseError, TicketError,
};
use crate::types::{LockName, SessionId, Ticket, Token};

impl Clerk {
    /// Acquires `name` for other processes to use. Returns the ticket, and the fencing token.
    /// Nothing renews the lock. See [`clerk::Clerk::acquire_ticket`].
    ///
    /// # Errors
    ///
    /// [`AcquireError`]; nothing stays behind.
    ///
    /// # Panics
    ///
    /// In a task of Tokio.
    pub fn acquire_ticket(
        &self,
        name: impl IntoLockName,
        lease: Duration,
    ) -> Result<(Ticket, Token), AcquireError> {
        self.request(name).acquire_ticket(lease)
    }

    /// Restarts the lease of a ticket. Returns the fencing token of its lock.
    ///
    /// # Errors
    ///
    /// [`TicketError`] if the lock has ended, or the servers are unavailable.
    ///
    /// # Panics
    ///
    /// In a task of Tokio.
    pub fn renew_ticket(&self, ticket: &Ticket) -> Result<Token, TicketError> {
        self.block_on(self.clerk.renew_ticket(ticket))
    }

    /// Releases the lock of a ticket, and confirms that it was held until then.
    ///
    /// # Errors
    ///
    /// [`TicketError`] if the lock has ended, or the servers are unavailable.
    ///
    /// # Panics
    ///
    /// In a task of Tokio.
    pub fn release_ticket(&self, ticket: &Ticket) -> Result<(), TicketError> {
        self.block_on(self.clerk.release_ticket(ticket))
    }

    /// Returns a guard that renews the lock of a ticket, reports its loss, and releases it.
    ///
    /// # Errors
    ///
    /// [`TicketError`] if the lock has ended, or the servers are unavailable.
    ///
    /// # Panics
    ///
    /// In a task of Tokio.
    pub fn resume_ticket(&self, ticket: &Ticket) -> Result<TicketGuard, TicketError> {
        let mut guard = self.block_on(self.clerk.resume_ticket(ticket))?;
        guard.note_blocking_task();
        let runtime = self.runtime.clone();
        Ok(TicketGuard { guard, runtime })
    }
}

/// The lock of a ticket, renewed until the guard is released, dropped, lost or detached. See
/// [`clerk::TicketGuard`].
#[derive(Debug)]
#[must_use = "a guard that is dropped releases its lock; \
              `let _ =` drops it at once, so write `let _guard =`"]
pub struct TicketGuard {
    // Fields drop in order, and the guard needs the runtime's thread, so the guard comes first.
    guard: clerk::TicketGuard,
    runtime: Arc<RuntimeThread>,
}

impl TicketGuard {
    /// The name of the lock; none if no server told it in time.
    #[must_use]
    pub const fn name(&self) -> Option<&LockName> {
        self.guard.name()
    }

    /// The fencing token of the ticket's grant.
    #[must_use]
    pub const fn token(&self) -> Token {
        self.guard.token()
    }

    status_methods!();

    /// Stops renewing, and returns the ticket. The lock stays held until its lease ends.
    pub fn detach(self) -> Ticket {
        self.guard.detach()
    }

    /// Releases the lock, and confirms that it was held until then.
    ///
    /// # Errors
    ///
    /// [`ReleaseError`]. The guard is gone in any case.
    ///
    /// # Panics
    ///
    /// In a task of Tokio.
    pub fn release(self) -> Result<(), ReleaseError> {
        self.runtime.block_on(self.guard.release())
    }
}
