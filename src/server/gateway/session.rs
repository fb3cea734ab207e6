//! Acts for the session of a client, without any memory of it.
//!
//! Two requests of one session may arrive at two servers at once, for example because the client
//! has given one up. So each change first reads the session's queue entry for the lock, and is
//! sent with the number that the session's next call had then, also as its first incomplete one.
//! The machine executes it only if no other call of the session was executed since: it is a
//! compare-and-swap on the session. So:
//!
//! - A session has at most one queue entry for a lock, whatever is repeated, at whichever server.
//! - A call that is still on its way when the session releases the lock comes too late.
//! - The answer to a call may be that to another one, which had the same number. So it proves
//!   nothing, and clients are told only what an inspection has shown.

use std::cmp::min;
use std::time::Duration;

use tokio::time::{Instant, sleep_until, timeout_at};

use super::failure::Failure;
use super::secret::Secret;
use lockservice::server::GatewayClient;
use lockservice::service::{
    AcquireOptions, CallId, FoundEntry, HoldingState, Holdings, InView, LockInfo, LockMode,
    Notifications, Opened, Refusal, Request, SessionEntry, SessionTerms,
};
use lockservice::types::{ClientId, LockName, Seq, Token};

/// The pause after a poll that has brought nothing. A session has one poll at a time, so requests
/// that wait for several of its locks end each other's.
const PAUSE: Duration = Duration::from_millis(100);

/// The session of a client.
pub(super) struct ClientSession<'a> {
    client: &'a GatewayClient,
    secret: Secret,
}

impl<'a> ClientSession<'a> {
    pub(super) const fn new(client: &'a GatewayClient, secret: Secret) -> Self {
        Self { client, secret }
    }

    /// Opens a session. Returns what names it.
    pub(super) async fn open(
        client: &'a GatewayClient,
        terms: SessionTerms,
    ) -> Result<Secret, Refusal> {
        let id = ClientId::random();
        let request = Request::OpenSession {
            client: id,
            terms: Some(terms.into()),
        };
        let Opened { session, .. } = client.request(request).await?.try_into()?;
        let client = id;
        Ok(Secret { client, session })
    }

    /// Closes the session, which releases its locks.
    pub(super) async fn close(&self) -> Result<(), Refusal> {
        let Secret { client, session } = self.secret;
        let request = Request::CloseSession { client, session };
        self.client.request(request).await?.try_into()
    }

    /// Renews the lease. Returns the tokens of all locks that the session holds.
    pub(super) async fn renew(&self) -> Result<Vec<Token>, Refusal> {
        let Secret { client, session } = self.secret;
        let (mut tokens, mut next) = (vec![], Some(Seq(0)));
        while let Some(from) = next {
            let request = Request::Holdings {
                client,
                session,
                from,
            };
            let page: Box<InView<Holdings>> = self.client.request(request).await?.try_into()?;
            tokens.extend(page.answer.holdings.iter().filter_map(|it| match it.state {
                HoldingState::Held { token, .. } => Some(token),
                HoldingState::Queued | HoldingState::Broken => None,
            }));
            next = page.answer.next;
        }
        Ok(tokens)
    }

    /// Acquires a lock, or waits for it until `deadline`. Returns the token by which the session
    /// holds it, also if it has held it before.
    ///
    /// # Cancel safety
    ///
    /// The session keeps its place in the queue, where the next request continues to wait.
    pub(super) async fn acquire(
        &self,
        name: &LockName,
        mode: LockMode,
        deadline: Instant,
    ) -> Result<Token, Failure> {
        let (mut has_waited, mut has_left) = (false, false);
        loop {
            let found = self.find(name).await?;
            let is_over = Instant::now() >= deadline;
            match found.answer.entry {
                Some(entry) if entry.mode != mode => return Err(Failure::OtherMode),
                Some(SessionEntry {
                    token: Some(token), ..
                }) => return Ok(token),
                Some(entry) if is_over => {
                    self.give_up(&found.answer, entry.acquired).await?;
                    has_left = true;
                }
                Some(entry) => {
                    self.wait(&found, entry.acquired, deadline).await?;
                    has_waited = true;
                }
                None if has_waited && !has_left => return Err(Failure::Withdrawn),
                None => {
                    if is_over {
                        let (lock, is_visible) = self.client.inspect(name).await?;
                        if !admits(&lock, mode) {
                            return Err(Failure::Held(is_visible.then_some(lock)));
                        }
                    }
                    let options = AcquireOptions { mode, waits: true };
                    let (id, name) = (self.next_call(&found.answer), name.clone());
                    self.call(Request::Acquire { id, name, options }).await?;
                }
            }
        }
    }

    /// Releases a lock, or leaves its queue.
    pub(super) async fn release(&self, name: &LockName) -> Result<(), Failure> {
        let (mut was_there, mut has_called) = (false, false);
        loop {
            let found = self.find(name).await?.answer;
            match found.entry {
                None if was_there => return Ok(()),
                None if has_called => return Err(Failure::NotHeld),
                entry => {
                    was_there = entry.is_some();
                    // Without an entry, it releases nothing, but earlier calls come too late then.
                    let acquired = entry.map_or(found.next_call, |entry| entry.acquired);
                    self.give_up(&found, acquired).await?;
                    has_called = true;
                }
            }
        }
    }

    /// Looks at what the session has of a lock, and renews its lease.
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

    /// The id of a call that is executed only if no other one was since the inspection.
    const fn next_call(&self, found: &FoundEntry) -> CallId {
        CallId {
            client: self.secret.client,
            session: self.secret.session,
            seq: found.next_call,
            first_incomplete: found.next_call,
        }
    }

    /// Sends a call. Whether it was executed is for the next inspection to say.
    async fn call(&self, request: Request) -> Result<(), Refusal> {
        match self.client.request(request).await {
            Ok(_) | Err(Refusal::GivenUp) => Ok(()),
            Err(refusal) => Err(refusal),
        }
    }

    /// Waits until the call `acquired` may have got its lock since the inspection, but not beyond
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

/// Whether a lock would be granted at once.
fn admits(lock: &LockInfo, mode: LockMode) -> bool {
    let limits = lock.holders().map(|holder| holder.mode.most_holders());
    let most = limits.fold(mode.most_holders(), min);
    let holders = lock.holders().count() as u64;
    !lock.is_unowned && lock.waiters == 0 && holders < u64::from(most)
}
