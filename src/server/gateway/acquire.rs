//! Acquires a lock for a session: makes its queue entry, and follows that until it is granted.
//!
//! **A try never queues**, where it would keep others out.
//!
//! **A waiter that was taken for dead queues again.** The leader releases the entries of a silent
//! session with a long lease. So an entry that is gone was withdrawn by the client only if this
//! request has kept the session alive, which it fails to do while its server is paused.

use std::cmp::min;
use std::time::Duration;

use tokio::time::Instant;

use super::GatewayClient;
use super::session::{GatewayError, GatewaySession};
use crate::config::WAITER_LEASE;
use crate::engine::Permit;
use crate::server::policy::Identity;
use crate::service::{
    AcquireAttributes, AcquireOptions, Acquired, CallId, EntryChange, FoundEntry, InView, LockInfo,
    LockMode, QueueEntryInfo, Refusal, Request, Right,
};
use crate::types::{ClientId, LockName, Seq, SessionId, Token};

/// After this time between two reads, the leader may have taken the session for dead. Half of the
/// leader's limit, and more than a poll takes.
const MAX_SILENCE: Duration = WAITER_LEASE.checked_div(2).expect("not zero");

/// A lock that a session holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Grant {
    /// The fencing token.
    pub token: Token,
    /// Whether another request of the session has acquired it, or has queued for it.
    pub is_repeated: bool,
}

/// A request for a lock that the access policy has allowed and counted.
pub(super) struct Acquisition<'a> {
    client: &'a GatewayClient,
    pub(super) name: &'a LockName,
    mode: LockMode,
    attributes: &'a AcquireAttributes,
    begun: Instant,
    deadline: Instant,
    waiting: Waiting,
}

enum Waiting {
    /// The request is a try, and never queues.
    Unwanted,
    /// The request queues, and returns at once.
    Deferred,
    Permitted {
        _permit: Permit,
    },
    /// Too many requests wait already. This request still gets the lock if it is free.
    Refused,
}

/// What a read says about the session's entry.
enum EntryState {
    Gone,
    /// The grant may be reported.
    Granted(Token),
    Queued {
        found: Box<InView<FoundEntry>>,
        acquired: Seq,
    },
}

impl GatewaySession<'_> {
    /// Acquires a lock, waiting for at most `wait`. Succeeds also if the session has held it
    /// before.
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
        attributes: &AcquireAttributes,
        wait: Duration,
    ) -> Result<Grant, GatewayError> {
        let acquisition = Acquisition::admit(self.client, name, mode, attributes, wait)?;
        self.unless_done(name, async || acquisition.run(self).await)
            .await
    }

    /// Acquires a lock or queues for it, and returns the grant if the session holds it now.
    /// Otherwise returns `None` once it may have been granted, or after `wait` or a few seconds.
    ///
    /// The session keeps its place, and the wait renews nothing. So only a client that lives to
    /// repeat the request keeps a grant from the queue. [`Self::preferring_grant`] changes that.
    ///
    /// # Errors
    ///
    /// [`GatewayError`], except `Held` and `NotHeld`.
    ///
    /// # Cancel safety
    ///
    /// The session keeps its place in the queue.
    pub async fn poll(
        &self,
        name: &LockName,
        mode: LockMode,
        attributes: &AcquireAttributes,
        wait: Duration,
    ) -> Result<Option<Grant>, GatewayError> {
        let mut acquisition = Acquisition::admit(self.client, name, mode, attributes, wait)?;
        if wait.is_zero() {
            acquisition.waiting = Waiting::Deferred;
        }
        self.unless_done(name, async || acquisition.poll(self).await)
            .await
    }
}

impl<'a> Acquisition<'a> {
    pub(super) fn admit(
        client: &'a GatewayClient,
        name: &'a LockName,
        mode: LockMode,
        attributes: &'a AcquireAttributes,
        wait: Duration,
    ) -> Result<Self, Refusal> {
        let waiting = match (!wait.is_zero()).then(|| client.permit_to_wait()) {
            None => Waiting::Unwanted,
            Some(Some(permit)) => Waiting::Permitted { _permit: permit },
            Some(None) => Waiting::Refused,
        };
        let begun = Instant::now();
        let acquisition = Self {
            client,
            name,
            mode,
            attributes,
            begun,
            deadline: begun + wait,
            waiting,
        };
        client.handler.admit(acquisition.as_a_whole())?;
        attributes.check(mode)?;
        Ok(acquisition)
    }

    pub(super) async fn run(&self, session: &GatewaySession<'_>) -> Result<Grant, GatewayError> {
        loop {
            let sent = Instant::now();
            let is_new = match self.enter(session).await? {
                Acquired::Granted(token) => return self.accept(session, token).await,
                Acquired::Held => return Err(self.held().await),
                Acquired::Queued => true,
                Acquired::Ended => false,
            };
            if let Some(token) = self.follow(session, is_new.then_some(sent)).await? {
                return Ok(self.grant(token, is_new));
            }
        }
    }

    async fn poll(&self, session: &GatewaySession<'_>) -> Result<Option<Grant>, GatewayError> {
        let is_new = match self.enter(session).await? {
            Acquired::Granted(token) => return self.accept(session, token).await.map(Some),
            Acquired::Held => return Err(self.crowded()),
            Acquired::Queued => true,
            Acquired::Ended => false,
        };
        let granted = match self.read(session).await? {
            EntryState::Granted(token) => return Ok(Some(self.grant(token, is_new))),
            EntryState::Queued { found, acquired } if Instant::now() < self.deadline => {
                let changes = session.wait(&found, self.next_read(session)).await?;
                changes.into_iter().find(|it| it.acquired == acquired)
            }
            EntryState::Queued { .. } => None,
            EntryState::Gone => return Err(GatewayError::Withdrawn),
        };
        self.client.check_due(session.job).await?;
        if session.poll_takes_grant
            && let Some(change) = granted
            && session.confirm(change.acquired, change.token).await?
        {
            return Ok(Some(self.grant(change.token, is_new)));
        }
        Ok(None)
    }

    /// Returns a grant that this request has got at once, unless the session's job is done.
    async fn accept(
        &self,
        session: &GatewaySession<'_>,
        token: Token,
    ) -> Result<Grant, GatewayError> {
        match self.client.check_due(session.job).await {
            Ok(()) => Ok(self.grant(token, true)),
            Err(GatewayError::Done) => Err(GatewayError::DoneButHeld(token)),
            Err(error) => Err(error),
        }
    }

    /// Makes the session's entry, unless it has one: see [`Request::AcquireEntry`].
    async fn enter(&self, session: &GatewaySession<'_>) -> Result<Acquired, Refusal> {
        let request = Request::AcquireEntry {
            client: session.secret.client,
            session: session.secret.session,
            name: self.name.clone(),
            options: self.options(),
            attributes: self.attributes.clone().into(),
        };
        match session.ask_leader(request).await {
            Some(answer) => answer?.try_into(),
            None => session.fenced_acquire_entry(self).await,
        }
    }

    /// Waits until the entry is granted, and withdraws it at the deadline. Returns `None` if it
    /// must be made again. `last_seen` is when the last step was sent that has shown the entry.
    async fn follow(
        &self,
        session: &GatewaySession<'_>,
        mut last_seen: Option<Instant>,
    ) -> Result<Option<Token>, GatewayError> {
        loop {
            let sent = Instant::now();
            match self.read(session).await? {
                EntryState::Granted(token) => return Ok(Some(token)),
                EntryState::Queued { found, .. } if Instant::now() < self.deadline => {
                    session.wait(&found, self.next_read(session)).await?;
                    self.client.check_due(session.job).await?;
                }
                EntryState::Queued { found, acquired } => {
                    let withdraw = EntryChange::Withdraw;
                    session
                        .change(self.name, &found.answer, acquired, withdraw)
                        .await?;
                }
                EntryState::Gone => break,
            }
            last_seen = Some(sent);
        }
        match last_seen {
            None => Ok(None),
            Some(_) if Instant::now() >= self.deadline => Err(self.held().await),
            Some(seen) if seen.elapsed() > MAX_SILENCE && session.has_long_lease() => Ok(None),
            Some(_) => Err(GatewayError::Withdrawn),
        }
    }

    /// When a wait must end at the latest, so that it misses no record of the session's job.
    fn next_read(&self, session: &GatewaySession<'_>) -> Instant {
        let Some(record) = session.job else {
            return self.deadline;
        };
        min(self.deadline, Instant::now() + record.read_interval())
    }

    /// Reads the session's entry, and confirms its grant unless the session's job is done.
    async fn read(&self, session: &GatewaySession<'_>) -> Result<EntryState, GatewayError> {
        let found = session.find(self.name).await?;
        let Some(entry) = found.answer.entry else {
            return Ok(EntryState::Gone);
        };
        if entry.mode != self.mode || found.answer.attributes != *self.attributes {
            return Err(GatewayError::OtherMode);
        }
        if entry.token.is_some() {
            self.client.check_due(session.job).await?;
        }
        let acquired = entry.acquired;
        match entry.token {
            Some(token) if session.confirm(acquired, token).await? => {
                Ok(EntryState::Granted(token))
            }
            Some(_) => Ok(EntryState::Gone),
            None if matches!(self.waiting, Waiting::Refused) => Err(self.crowded()),
            None => Ok(EntryState::Queued { found, acquired }),
        }
    }

    /// Returns the grant to report. `is_new`: this request has made the entry.
    fn grant(&self, token: Token, is_new: bool) -> Grant {
        if is_new {
            self.client
                .shared
                .metrics
                .waits
                .record(self.begun.elapsed());
        }
        let is_repeated = !is_new;
        Grant { token, is_repeated }
    }

    /// Returns the lock's state if the request does not wait and the lock has no room for it. With
    /// this read, a client that polls a held lock causes no write. `has_called` says that an
    /// earlier acquire call of this request has had no effect.
    pub(super) async fn obstacle(
        &self,
        has_called: bool,
    ) -> Result<Option<Box<LockInfo>>, Refusal> {
        if self.options().waits {
            return Ok(None);
        }
        let lock = self.client.inspect(self.name).await?;
        let mut is_full = lock.is_unowned || lock.waiters > 0 || !self.fits(&lock.entries);
        if !is_full && lock.may_omit_holders() {
            is_full = match self.client.all_holders(self.name).await {
                Ok(holders) => !self.fits(&holders),
                // The leader has no room for a scan. Only the acquire call can then tell whether
                // the lock is full.
                Err(_) => has_called,
            };
        }
        Ok(is_full.then_some(lock))
    }

    /// Reads the lock that the request has not got, for its error.
    async fn held(&self) -> GatewayError {
        match self.client.inspect(self.name).await {
            Ok(lock) => self.failure(lock),
            Err(refusal) => refusal.into(),
        }
    }

    /// Returns the error of a request that did not get `lock`.
    pub(super) fn failure(&self, lock: Box<LockInfo>) -> GatewayError {
        if matches!(self.waiting, Waiting::Refused) {
            return self.crowded();
        }
        let may_look = |identity: &Identity| identity.may(Right::Look, self.name);
        let caller = self.client.caller.as_ref();
        let is_visible = caller.is_none_or(|it| it.identity.as_deref().is_some_and(may_look));
        GatewayError::Held(is_visible.then_some(lock))
    }

    fn crowded(&self) -> GatewayError {
        self.client.refuse_to_wait(&self.as_a_whole())
    }

    /// The request as a numbered call.
    pub(super) fn as_call(&self, id: CallId) -> Request {
        Request::acquire(
            id,
            self.name.clone(),
            self.options(),
            self.attributes.clone(),
        )
    }

    /// Returns the request that the access policy and the metrics see. That request is never sent,
    /// so it needs no session.
    fn as_a_whole(&self) -> Request {
        self.as_call(CallId {
            client: ClientId::from_u128(0),
            session: SessionId(0),
            seq: Seq(0),
            first_incomplete: Seq(0),
        })
    }

    const fn options(&self) -> AcquireOptions {
        AcquireOptions {
            mode: self.mode,
            waits: matches!(self.waiting, Waiting::Deferred | Waiting::Permitted { .. }),
        }
    }

    /// Whether these holders leave room.
    fn fits(&self, holders: &[QueueEntryInfo]) -> bool {
        let limits = holders.iter().map(|holder| holder.mode.most_holders());
        let most = limits.fold(self.mode.most_holders(), min);
        let used: u64 = holders.iter().map(|holder| u64::from(holder.weight)).sum();
        used + u64::from(self.attributes.weight.get()) <= u64::from(most)
    }
}
