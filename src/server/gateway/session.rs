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
use crate::service::{
    AcquireOptions, CallId, Claim, FoundEntry, HoldingState, Holdings, InView, LockInfo, LockMode,
    Notifications, Opened, Refusal, Request, Revision, Right, SessionEntry, SessionTerms,
};
use crate::types::{ClientId, LockName, Seq, Token};

/// The pause after a poll that has brought nothing. A session has one poll at a time, so requests
/// that wait for several of its locks end each other's.
const PAUSE: Duration = Duration::from_millis(100);

/// The session of a client, for one request. Any of its futures may be dropped, and any request
/// repeated at any server.
#[derive(Debug)]
pub struct GatewaySession<'a> {
    client: &'a GatewayClient,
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
    /// There was nothing to release.
    #[error("the session neither holds nor awaits the lock, or not by that token")]
    NotHeld,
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
        let id = ClientId::stateless();
        let request = Request::OpenSession {
            client: id,
            terms: Some(terms.into()),
        };
        let Opened { session, .. } = client.request(request).await?.try_into()?;
        let client = id;
        Ok(Secret { client, session })
    }

    /// Closes the session, which releases its locks.
    ///
    /// # Errors
    ///
    /// [`Refusal`], as for every client.
    pub async fn close(&self) -> Result<(), Refusal> {
        let Secret { client, session } = self.secret;
        let request = Request::CloseSession { client, session };
        self.client.request(request).await?.try_into()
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
            let page: Box<InView<Holdings>> = self.client.request(request).await?.try_into()?;
            tokens.extend(page.answer.holdings.iter().filter_map(|it| match it.state {
                HoldingState::Held { token, .. } => (token.0 <= fenced.0).then_some(token),
                HoldingState::Queued | HoldingState::Broken => None,
            }));
            next = page.answer.next;
        }
        Ok(tokens)
    }

    /// Acquires a lock, waiting for at most `wait`. Returns the token by which the session holds
    /// it, also if it has held it before.
    ///
    /// # Errors
    ///
    /// [`GatewayError`], except `NotHeld`.
    ///
    /// # Cancel safety
    ///
    /// The session keeps its place in the queue, where the next request continues to wait.
    pub async fn acquire(
        &self,
        name: &LockName,
        mode: LockMode,
        claim: &Claim,
        wait: Duration,
    ) -> Result<Token, GatewayError> {
        self.client.authorize(Right::Lock, name)?;
        claim.check(mode)?;
        let deadline = Instant::now() + wait;
        // A client that polls a held lock writes nothing, and does not disturb its holders.
        if wait.is_zero() {
            let lock = self.client.inspect(name).await?;
            let is_full = is_certainly_full(&lock, mode, claim);
            if is_full && self.find(name).await?.answer.entry.is_none() {
                return Err(self.held(lock));
            }
        }
        let (mut fenced, mut had_entry, mut has_left) = (Revision(0), false, false);
        loop {
            let found = self.find(name).await?;
            match found.answer.entry {
                Some(entry) if entry.mode != mode || found.answer.claim != *claim => {
                    return Err(GatewayError::OtherMode);
                }
                Some(SessionEntry {
                    token: Some(token), ..
                }) => {
                    if token.0 <= fenced.0 {
                        return Ok(token);
                    }
                    fenced = self.fence(&found.answer).await?;
                }
                Some(entry) if Instant::now() >= deadline => {
                    self.give_up(&found.answer, entry.acquired).await?;
                    has_left = true;
                }
                Some(entry) => self.wait(&found, entry.acquired, deadline).await?,
                None if has_left => return Err(self.held(self.client.inspect(name).await?)),
                None if had_entry => return Err(GatewayError::Withdrawn),
                None => {
                    // Without a queue entry, no read could tell a refusal from a lost swap.
                    let options = AcquireOptions { mode, waits: true };
                    let (id, name) = (self.next_call(&found.answer), name.clone());
                    let request = Request::acquire(id, name, options, claim.clone());
                    self.call(request).await?;
                }
            }
            had_entry = found.answer.entry.is_some();
        }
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

    fn held(&self, lock: Box<LockInfo>) -> GatewayError {
        let is_visible = self.client.may(Right::Look, &lock.name).is_ok();
        GatewayError::Held(is_visible.then_some(lock))
    }

    /// Makes sure that no call is executed any more that was decided by this read or an earlier
    /// one. Returns the highest token that a later read may report.
    async fn fence(&self, found: &FoundEntry) -> Result<Revision, Refusal> {
        self.give_up(found, found.next_call).await?;
        Ok(found.through)
    }

    /// Reads what the session has of a lock, and renews its lease.
    async fn find(&self, name: &LockName) -> Result<Box<InView<FoundEntry>>, Refusal> {
        let Secret { client, session } = self.secret;
        let name = name.clone();
        let request = Request::FindEntry {
            client,
            session,
            name,
        };
        self.client.request(request).await?.try_into()
    }

    /// Releases what a call has acquired, unless another call comes first.
    async fn give_up(&self, found: &FoundEntry, acquired: Seq) -> Result<(), Refusal> {
        let id = self.next_call(found);
        self.call(Request::Release { id, acquired }).await
    }

    /// The id of a call that is executed only if no other one was since the read.
    const fn next_call(&self, found: &FoundEntry) -> CallId {
        CallId {
            client: self.secret.client,
            session: self.secret.session,
            seq: found.next_call,
            first_incomplete: found.next_call,
        }
    }

    /// Sends a call. Whether it was executed is for the next read to say.
    async fn call(&self, request: Request) -> Result<(), Refusal> {
        match self.client.request(request).await {
            Ok(_) | Err(Refusal::GivenUp) => Ok(()),
            Err(refusal) => Err(refusal),
        }
    }

    /// Waits until the call `acquired` may have got its lock since the read, but not beyond
    /// `deadline`.
    async fn wait(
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
        let Ok(answer) = timeout_at(deadline, self.client.request(poll)).await else {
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

/// Whether the listed entries alone keep a request out. Entries that a truncated listing omits
/// cannot change that; in every other case the machine decides.
fn is_certainly_full(lock: &LockInfo, mode: LockMode, claim: &Claim) -> bool {
    let limits = lock.holders().map(|holder| holder.mode.most_holders());
    let most = limits.fold(mode.most_holders(), min);
    let used: u64 = lock.holders().map(|holder| u64::from(holder.weight)).sum();
    lock.is_unowned || lock.waiters > 0 || used + u64::from(claim.weight.get()) > u64::from(most)
}
