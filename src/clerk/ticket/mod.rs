//! Locks that outlive the process that acquired them.
//!
//! A [`Ticket`] is the secret of a session with one lock. [`session::ticket`](super::session) has
//! the rules by which several processes can act for it.

mod acquire;
mod guard;

use std::time::Duration;

use tokio::time::Instant;

pub use self::guard::TicketGuard;

use super::driven::expect_runtime;
use super::error::{AcquireError, TicketError};
use super::session::ticket::{TicketSession, close, renew};
use super::{Clerk, IntoLockName};
use crate::types::{Ticket, Token};

impl Clerk {
    /// Acquires `name` as its only owner, for other processes to use. Waits for its turn. Returns
    /// the ticket, and the fencing token.
    ///
    /// **Nothing renews the lock**, and closing the clerk does not release it. It is held until
    /// somebody [releases](Self::release_ticket) the ticket, or until `lease` (100 ms to an hour)
    /// has passed since the last [renewal](Self::renew_ticket). [`request`](Self::request) has the
    /// other modes, and a time limit.
    ///
    /// # Errors
    ///
    /// [`AcquireError`]; nothing stays behind.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    ///
    /// # Cancel safety
    ///
    /// Safe: a lock or queue entry that it has is released in the background.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use lockservice::Clerk;
    /// # async fn example(web: Clerk, worker: Clerk) -> Result<(), Box<dyn std::error::Error>> {
    /// let (ticket, _token) = web.acquire_ticket("orders/7", Duration::from_secs(60)).await?;
    /// let message = ticket.to_string();
    /// // In another process:
    /// let guard = worker.resume_ticket(&message.parse()?).await?;
    /// guard.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn acquire_ticket(
        &self,
        name: impl IntoLockName,
        lease: Duration,
    ) -> Result<(Ticket, Token), AcquireError> {
        self.request(name).acquire_ticket(lease).await
    }

    /// Restarts the lease of a ticket. Returns the fencing token of its lock.
    ///
    /// # Errors
    ///
    /// [`TicketError`] if the lock has ended, or the servers are unavailable.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    ///
    /// # Cancel safety
    ///
    /// Safe, but it may or may not be executed.
    pub async fn renew_ticket(&self, ticket: &Ticket) -> Result<Token, TicketError> {
        self.connected().await?;
        renew(&self.shared, *ticket).await
    }

    /// Releases the lock of a ticket, and confirms that it was held until then.
    ///
    /// # Errors
    ///
    /// [`TicketError`] if the lock has ended, or the servers are unavailable. A later holder of the
    /// lock is never affected.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    ///
    /// # Cancel safety
    ///
    /// Safe, but it may or may not be executed.
    pub async fn release_ticket(&self, ticket: &Ticket) -> Result<(), TicketError> {
        let close = || close(&self.shared, &self.shared.servers, *ticket);
        match self.renew_ticket(ticket).await {
            Ok(_) => close().await,
            // The session is still open. It expires if this fails.
            Err(TicketError::Broken) => close().await.and(Err(TicketError::Broken)),
            Err(error) => Err(error),
        }
    }

    /// Returns a guard that renews the lock of a ticket, reports its loss, and releases it.
    ///
    /// # Errors
    ///
    /// [`TicketError`] if the lock has ended, or the servers are unavailable.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    ///
    /// # Cancel safety
    ///
    /// Safe: the lock stays held, and its lease may have been renewed.
    pub async fn resume_ticket(&self, ticket: &Ticket) -> Result<TicketGuard, TicketError> {
        self.connected().await?;
        let (session, token) = TicketSession::resume(&self.tickets, &self.shared, *ticket).await?;
        Ok(TicketGuard {
            session,
            clerk: self.clone(),
            token,
            blocking_task: None,
        })
    }

    /// Closes the clerk, and waits for the release of abandoned tickets as long as a call may take.
    #[cfg(feature = "internals")]
    #[doc(hidden)]
    pub async fn close_with_tickets(self) {
        let tickets = self.tickets.clone();
        self.close().await;
        tickets.ended().await;
    }

    /// Checks the list of servers, as the first call of a clerk does.
    async fn connected(&self) -> Result<(), TicketError> {
        expect_runtime();
        let after = self.shared.timeout;
        let session = self.shared.session(Instant::now() + after).await;
        let session = session.map_err(|error| error.unavailable(after))?;
        session.ok_or(TicketError::Closed)
    }
}
