//! Acts for the session of a client, without any memory of it.
//!
//! Several requests of one session may run at several servers at once, for example because the
//! client has given one up. Two rules keep that safe.
//!
//! **Every change is a compare-and-swap.** It first reads the session's queue entry, and is sent
//! with the number that the session's next call had then, also as its first incomplete one. The
//! machine executes it only if no other call of the session was executed since. So a session has at
//! most one entry for a lock. The reply may belong to another call with the same number, so clients
//! are told only what a read has shown.
//!
//! **A grant is reported only after a fence.** A request whose wait is over leaves the queue by
//! `Release`. A grant is not a call of the session, so that `Release` also frees a lock that was
//! granted after the read. A fence is a call without effect that uses up the session's next number.
//! A `Release` that was decided before the grant has then been executed, which the next read shows,
//! or never will be.

use std::cmp::min;
use std::time::Duration;

use tokio::time::{Instant, sleep_until, timeout_at};

use super::{GatewayClient, Secret};
use crate::config::WAITER_LEASE;
use crate::service::{
    Answer, CallId, FoundEntry, HoldingState, Holdings, InView, LockInfo, Notifications, Opened,
    Refusal, Request, Revision, SessionEntry, SessionTerms,
};
use crate::types::{ClientId, LockName, LockValue, Seq, Token};

/// The pause after a poll that has brought nothing. A session has one poll at a time, so requests
/// that wait for several of its locks end each other's.
const PAUSE: Duration = Duration::from_millis(100);

/// The session of a client, for one request. Any of its futures may be dropped, and any request
/// repeated at any server.
#[derive(Debug)]
pub struct GatewaySession<'a> {
    pub(super) client: &'a GatewayClient,
    secret: Secret,
}

/// Why a lock was not acquired or released.
#[derive(Debug, thiserror::Error)]
pub enum GatewayError {
    /// The server refused a step. Earlier ones may have had an effect.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The wait is over. Has the lock, if the client may see it.
    #[error("the lock is held by others")]
    Held(Option<Box<LockInfo>>),
    /// The queue entry of the session has ended meanwhile.
    #[error("the wait was ended by another request of the session, or by a break")]
    Withdrawn,
    /// The session has a queue entry with another mode, weight or value.
    #[error("the session has the lock with another mode, weight or value: release it first")]
    OtherMode,
    /// There was nothing to release, or to change.
    #[error("the session does not hold the lock, or not by that token")]
    NotHeld,
    /// The request would have to wait, and the server has no room for that.
    #[error("the server is overloaded: too many waiting HTTP requests, whose limit is {limit}")]
    TooManyWaits {
        /// How many may wait.
        limit: usize,
    },
}

impl<'a> GatewaySession<'a> {
    /// Continues a session.
    #[must_use]
    pub const fn new(client: &'a GatewayClient, secret: Secret) -> Self {
        Self { client, secret }
    }

    /// Opens a session, and returns its secret.
    ///
    /// # Errors
    ///
    /// [`Refusal`]. A session that was opened all the same ends with its lease.
    pub async fn open(client: &GatewayClient, terms: SessionTerms) -> Result<Secret, Refusal> {
        open(terms, |request| client.request(request)).await
    }

    /// Closes the session, which releases its locks.
    ///
    /// # Errors
    ///
    /// [`Refusal`], as for every client.
    pub async fn close(&self) -> Result<(), Refusal> {
        self.client.step(self.secret.close()).await?.try_into()
    }

    /// Renews the lease. Returns the tokens of the locks that the session has held throughout.
    ///
    /// # Errors
    ///
    /// [`Refusal`], as for every client.
    pub async fn renew(&self) -> Result<Vec<Token>, Refusal> {
        let Secret { client, session } = self.secret;
        // The read of any lock has the number of the next call.
        let found = self.find(&LockName::new("-")?).await?;
        let fenced = self.fence(&found.answer).await?;
        let (mut tokens, mut next) = (vec![], Some(Seq(0)));
        while let Some(from) = next {
            let request = Request::Holdings {
                client,
                session,
                from,
            };
            let page: Box<InView<Holdings>> = self.client.step(request).await?.try_into()?;
            tokens.extend(page.answer.holdings.iter().filter_map(|it| match it.state {
                HoldingState::Held { token, .. } => (token.0 <= fenced.0).then_some(token),
                HoldingState::Queued | HoldingState::Broken => None,
            }));
            next = page.answer.next;
        }
        Ok(tokens)
    }

    /// Replaces the value of a lock that the session holds. With a `token`, only of that grant.
    ///
    /// # Errors
    ///
    /// [`GatewayError::NotHeld`] or [`GatewayError::Refused`].
    pub async fn set_value(
        &self,
        name: &LockName,
        token: Option<Token>,
        value: &LockValue,
    ) -> Result<(), GatewayError> {
        let mut found = self.find(name).await?.answer;
        let is_meant =
            |it: &SessionEntry| it.token.is_some() && (token.is_none() || token == it.token);
        let held = found.entry.filter(is_meant).ok_or(GatewayError::NotHeld)?;
        let request = |found: &FoundEntry| Request::SetValue {
            id: self.next_call(found),
            acquired: held.acquired,
            value: value.clone(),
        };
        self.client.handler.admit(request(&found))?;
        // Also if it has this value already: a call that sets another one may be on its way.
        while found.entry == Some(held) {
            self.call(request(&found)).await?;
            found = self.find(name).await?.answer;
            if found.entry == Some(held) && found.attributes.value.as_ref() == Some(value) {
                return Ok(());
            }
        }
        Err(GatewayError::NotHeld)
    }

    /// Releases a lock, or leaves its queue. With a `token`, releases only that grant.
    ///
    /// # Errors
    ///
    /// [`GatewayError::NotHeld`] or [`GatewayError::Refused`].
    pub async fn release(&self, name: &LockName, token: Option<Token>) -> Result<(), GatewayError> {
        let mut found = self.find(name).await?.answer;
        // A retry may overtake this request, and the client may then acquire the lock again.
        let newest = found.next_call;
        let is_meant = |entry: &SessionEntry| {
            entry.acquired <= newest && (token.is_none() || token == entry.token)
        };
        if found.entry.is_none() {
            // An `Acquire` may be on its way.
            self.fence(&found).await?;
            found = self.find(name).await?.answer;
        }
        let mut result = Err(GatewayError::NotHeld);
        while let Some(entry) = found.entry.filter(is_meant) {
            self.give_up(&found, entry.acquired).await?;
            found = self.find(name).await?.answer;
            result = Ok(());
        }
        result
    }

    /// Makes sure that no call is executed any more that was decided by this read or an earlier
    /// one. Returns the highest token that a later read may report.
    pub(super) async fn fence(&self, found: &FoundEntry) -> Result<Revision, Refusal> {
        self.give_up(found, found.next_call).await?;
        Ok(found.through)
    }

    /// Whether the leader releases its entries while it waits in silence, before its lease ends.
    pub(super) fn has_long_lease(&self) -> bool {
        let lease = self.secret.client.lease();
        lease.is_none_or(|it| it.duration() > WAITER_LEASE)
    }

    /// Reads what the session has of a lock, and renews its lease.
    pub(super) async fn find(&self, name: &LockName) -> Result<Box<InView<FoundEntry>>, Refusal> {
        let Secret { client, session } = self.secret;
        let name = name.clone();
        let request = Request::FindEntry {
            client,
            session,
            name,
        };
        self.client.step(request).await?.try_into()
    }

    /// Releases what a call has acquired, unless another call comes first.
    pub(super) async fn give_up(&self, found: &FoundEntry, acquired: Seq) -> Result<(), Refusal> {
        let id = self.next_call(found);
        self.call(Request::Release { id, acquired }).await
    }

    /// The id of a call that is executed only if no other one was since the read.
    pub(super) const fn next_call(&self, found: &FoundEntry) -> CallId {
        CallId {
            client: self.secret.client,
            session: self.secret.session,
            seq: found.next_call,
            first_incomplete: found.next_call,
        }
    }

    /// Sends a call. Whether it was executed is for the next read to say.
    async fn call(&self, request: Request) -> Result<(), Refusal> {
        match self.client.step(request).await {
            Ok(_) | Err(Refusal::GivenUp) => Ok(()),
            Err(refusal) => Err(refusal),
        }
    }

    /// Waits until the call `acquired` may have got its lock since the read, but not beyond
    /// `deadline`.
    pub(super) async fn wait(
        &self,
        found: &InView<FoundEntry>,
        acquired: Seq,
        deadline: Instant,
    ) -> Result<(), Refusal> {
        let poll = Request::Poll {
            client: self.secret.client,
            session: self.secret.session,
            since: found.answer.through,
            view: found.view,
        };
        // An older leader holds a poll for a quarter of any lease, which would look like silence.
        let ends = min(deadline, Instant::now() + WAITER_LEASE / 3);
        let Ok(answer) = timeout_at(ends, self.client.step(poll)).await else {
            return Ok(());
        };
        let notifications = Box::<InView<Notifications>>::try_from(answer?)?;
        let mut changes = notifications.answer.changes.iter();
        if !changes.any(|change| change.acquired == acquired) {
            sleep_until(min(deadline, Instant::now() + PAUSE)).await;
        }
        Ok(())
    }
}

/// Opens a session by `send`, and returns its secret.
pub(super) async fn open<F: Future<Output = Result<Answer, Refusal>>>(
    terms: SessionTerms,
    send: impl FnOnce(Request) -> F,
) -> Result<Secret, Refusal> {
    let (client, terms) = (ClientId::stateless(terms.lease), Some(terms.into()));
    let opened = send(Request::OpenSession { client, terms }).await?;
    let Opened { session, .. } = opened.try_into()?;
    Ok(Secret { client, session })
}
