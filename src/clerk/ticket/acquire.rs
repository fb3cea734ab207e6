//! Acquires a lock in a dedicated session, and returns that session as a ticket.
//!
//! Nobody else knows the session until the request returns. So a request that fails or is cancelled
//! closes the session. Otherwise the lock could stay granted to nobody until the lease expires.

use std::time::Duration;

use tokio::time::{Instant, timeout, timeout_at};

use crate::clerk::Clerk;
use crate::clerk::acquire::TimedRequest;
use crate::clerk::call::AskError;
use crate::clerk::driven::Driven;
use crate::clerk::error::AcquireError;
use crate::clerk::guard::TryAcquired;
use crate::clerk::request::LockRequest;
use crate::clerk::session::ticket::{TicketSession, close};
use crate::config::CLOSE_SESSION_TIMEOUT;
use crate::service::{AcquireOptions, Acquired, Answer, CallId, Request};
use crate::types::{Lease, LockName, Seq, Ticket, Token};

impl LockRequest {
    /// Acquires the lock as a ticket with this `lease`, and returns its fencing token too. Waits
    /// for its turn. See [`Clerk::acquire_ticket`].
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
    pub async fn acquire_ticket(self, lease: Duration) -> Result<(Ticket, Token), AcquireError> {
        // Servers do not answer a request that waits with `Held`.
        self.ticket(lease, true).await?.ok_or(AcquireError::Ended)
    }

    /// Acquires the lock as a ticket if nobody holds it or waits for it. Does not wait.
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
    /// Safe: the lock, if it was granted, is released in the background.
    pub async fn try_acquire_ticket(
        self,
        lease: Duration,
    ) -> Result<TryAcquired<(Ticket, Token)>, AcquireError> {
        let granted = self.ticket(lease, false).await?;
        Ok(granted.map_or(TryAcquired::Held, TryAcquired::Acquired))
    }

    async fn ticket(
        self,
        lease: Duration,
        waits: bool,
    ) -> Result<Option<(Ticket, Token)>, AcquireError> {
        let (name, lease) = (self.name?, Lease::new(lease)?);
        // The last clone of a clerk closes it, and a closed clerk closes the session.
        let request = self.terms.begin(self.clerk.clone())?;
        let granted = Driven::call(async move { granted(&request, &name, lease, waits).await });
        let Some((mut session, token)) = granted.await? else {
            return Ok(None);
        };
        // The grant may have waited long for this poll.
        session.loss().map_or(Ok(()), Err)?;
        let is_left = session.leave();
        let ticket = is_left.then(|| (session.ticket(), token));
        ticket.map(Some).ok_or(AcquireError::Closed)
    }
}

async fn granted(
    request: &TimedRequest,
    name: &LockName,
    lease: Lease,
    waits: bool,
) -> Result<Option<(TicketSession, Token)>, AcquireError> {
    let Clerk {
        shared, tickets, ..
    } = &request.clerk;
    let limit = request.answer_limit();
    let failed = |error: AskError| match error {
        _ if shared.is_closed() => AcquireError::Closed,
        AskError::Refused(..) => AcquireError::SessionLost,
        error => error.unavailable(limit.after).into(),
    };
    let connected = shared.session(limit.deadline).await.map_err(failed)?;
    connected.ok_or(AcquireError::Closed)?;
    let session = TicketSession::open(tickets, shared, lease, &limit).await;
    let session = session.map_err(failed)?;
    let acquire = first_call(request, session.ticket(), name, waits);
    let asked = shared.servers.ask(&acquire, Instant::now(), limit.deadline);
    let granted = match asked.await.map_err(failed)? {
        Answer::Acquired(Acquired::Granted(token)) => Ok(Some(token)),
        Answer::Acquired(Acquired::Queued) => wait(request, &session, name).await.map(Some),
        Answer::Acquired(Acquired::Held) => Ok(None),
        Answer::Acquired(Acquired::Ended) => Err(AcquireError::Ended),
        answer => unreachable!("an acquire was answered with {answer:?}"),
    };
    if let Ok(Some(token)) = granted {
        session.note_granted(token);
        return Ok(Some((session, token)));
    }
    // Before the answer, so that the caller's next request does not queue behind this one.
    let mut session = session;
    let closed = close(shared, &shared.servers, session.ticket());
    if timeout(CLOSE_SESSION_TIMEOUT, closed).await == Ok(Ok(())) {
        session.leave();
    }
    granted.map(|_| None)
}

fn first_call(request: &TimedRequest, ticket: Ticket, name: &LockName, waits: bool) -> Request {
    let id = CallId {
        client: ticket.client,
        session: ticket.session,
        seq: Seq(0),
        first_incomplete: Seq(0),
    };
    let mode = request.mode;
    let options = AcquireOptions { mode, waits };
    Request::acquire(id, name.clone(), options, request.attributes.clone())
}

/// Waits in the queue, within the time limit.
async fn wait(
    request: &TimedRequest,
    session: &TicketSession,
    name: &LockName,
) -> Result<Token, AcquireError> {
    let Some(limit) = request.limit else {
        return Ok(session.granted().await?);
    };
    let granted = timeout_at(limit.deadline, session.granted()).await;
    Ok(granted.map_err(|_| request.timed_out(name, limit))??)
}
