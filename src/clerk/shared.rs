//! What the clones of a clerk share: the servers, and the session in which their calls are
//! numbered.
//!
//! That session has no lease. The first call opens it; a task keeps it alive, and closes it when
//! the clerk is gone.
//!
//! The servers can lose it: it expired while the clerk was cut off, or the pair lost its state. A
//! call that was certainly not executed in the lost session continues in a new one. A call that may
//! have been executed fails, or it could be executed twice. The task opens the new session, once
//! for all calls.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::join;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, timeout, timeout_at};

use super::call::{AskError, FailedAttempts, TimeLimit, expect_runtime};
use super::error::{CallError, Unavailable};
use super::open_session::{NumberedCall, OpenSession};
use super::own::OwnLocks;
use super::server_list::ServerList;
use super::single_flight::SingleFlight;
use crate::config::{CLOSE_SESSION_TIMEOUT, MIN_RENEWAL_PAUSE};
use crate::service::{Answer, CallId, Opened, Refusal, Request, SessionTerms, Verb};
use crate::types::{ClientId, LockName, ServerId, SessionId, Token};

#[derive(Debug)]
pub(super) struct Shared {
    pub(super) client: ClientId,
    pub(super) servers: ServerList,
    /// How long a call may take.
    pub(super) timeout: Duration,
    /// The terms of its sessions with a lease.
    pub(super) terms: Arc<SessionTerms>,
    pub(super) own: OwnLocks,
    session: watch::Sender<Current>,
    /// Opens the first session.
    opening: SingleFlight<OpenSession, AskError>,
}

/// The session in which calls are numbered.
#[derive(Debug, Clone)]
enum Current {
    /// No call has needed one yet.
    Unopened,
    Open(Arc<OpenSession>),
    /// The clerk is closed.
    Closed,
}

impl Shared {
    pub(super) fn new(servers: ServerList, timeout: Duration, terms: SessionTerms) -> Self {
        Self {
            client: ClientId::random(),
            servers,
            timeout,
            terms: Arc::new(terms),
            own: OwnLocks::default(),
            session: watch::Sender::new(Current::Unopened),
            opening: SingleFlight::default(),
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        matches!(*self.session.borrow(), Current::Closed)
    }

    /// Returns the current session, and opens the first one. None if the clerk is closed.
    ///
    /// # Cancel safety
    ///
    /// Safe: a session that nobody waits for any more expires.
    pub(super) async fn session(
        self: &Arc<Self>,
        deadline: Instant,
    ) -> Result<Option<Arc<OpenSession>>, AskError> {
        loop {
            match &*self.session.borrow() {
                Current::Open(session) => return Ok(Some(session.clone())),
                Current::Closed => return Ok(None),
                Current::Unopened => {}
            }
            let mut is_own = false;
            let open = || {
                is_own = true;
                self.clone().open_first(deadline).boxed()
            };
            let opened = timeout_at(deadline, self.opening.get(|_| true, open)).await;
            match opened {
                // Another call opened it, with an earlier deadline.
                Ok(Err(AskError::Unanswered(_))) if !is_own && Instant::now() < deadline => {}
                Ok(Err(error)) => return Err(error),
                Ok(Ok(_)) => {}
                Err(_) => {
                    let attempts = FailedAttempts::none(&self.servers, None);
                    return Err(AskError::Unanswered(attempts));
                }
            }
        }
    }

    /// Opens the first session, if the servers are members of one cluster.
    async fn open_first(self: Arc<Self>, deadline: Instant) -> Result<Arc<OpenSession>, AskError> {
        if self.servers.given.len() == 1 {
            // The only known server may fail right after it has opened the session.
            self.servers.refresh();
        }
        // The server that is asked for the session names its cluster when it is dialled.
        let others = self.servers.clusters.check_others(ServerId::A);
        let opened = join(self.open(None, Instant::now(), deadline), others).await;
        let opened = match opened {
            (Ok(opened), Ok(())) => opened,
            (Ok(opened), Err(clusters)) => {
                self.close_session(opened.session).await;
                let may_have_happened = false;
                return Err(AskError::Permanent {
                    reason: Unavailable::MixedClusters(clusters),
                    may_have_happened,
                });
            }
            (Err(error), _) => return Err(error.before_the_call()),
        };
        let session = Arc::new(OpenSession::new(&opened));
        if !self.publish(&session) {
            self.close_session(session.id).await;
        }
        Ok(session)
    }

    /// Opens a session at the servers: with `terms` it has a lease. The request begins at `now`.
    pub(super) async fn open(
        &self,
        terms: Option<Arc<SessionTerms>>,
        now: Instant,
        deadline: Instant,
    ) -> Result<Opened, AskError> {
        let client = self.client;
        let request = Request::OpenSession { client, terms };
        match self.servers.ask(&request, now, deadline).await? {
            Answer::Opened(opened) => Ok(opened),
            answer => unreachable!("open was answered with {answer:?}"),
        }
    }

    /// Makes `session` the current one. Returns false if the clerk is closed.
    fn publish(&self, session: &Arc<OpenSession>) -> bool {
        self.session.send_if_modified(|current| {
            let is_closed = matches!(current, Current::Closed);
            if !is_closed {
                *current = Current::Open(session.clone());
            }
            !is_closed
        })
    }

    /// Closes a session at the servers. If none of them answers, it expires.
    pub(super) async fn close_session(&self, session: SessionId) {
        let client = self.client;
        let request = Request::CloseSession { client, session };
        let now = Instant::now();
        let asked = self.servers.ask(&request, now, now + CLOSE_SESSION_TIMEOUT);
        if let Err(error) = asked.await {
            tracing::debug!(%session, ?error, "could not close the session; it will expire");
        }
    }

    /// Locks or unlocks.
    ///
    /// # Cancel safety
    ///
    /// Safe: the call counts as given up.
    pub(super) async fn call(
        self: &Arc<Self>,
        verb: Verb,
        name: LockName,
    ) -> Result<bool, CallError> {
        let request = |id| Request::Call {
            id,
            verb,
            name: name.clone(),
        };
        let done = self.execute(request).await?;
        match verb {
            Verb::Lock if done => self.own.locked(&name),
            Verb::Lock => {}
            Verb::Unlock => self.own.unlocked(&name),
        }
        Ok(done)
    }

    /// Takes a lock from the session that holds it by `token`. Returns whether it was held by it.
    ///
    /// # Cancel safety
    ///
    /// Safe: the call counts as given up.
    pub(super) async fn break_lock(
        self: &Arc<Self>,
        name: LockName,
        token: Token,
        reason: &str,
    ) -> Result<bool, CallError> {
        let request = |id| Request::Break {
            id,
            name: name.clone(),
            token,
            reason: reason.to_owned(),
            address: None,
        };
        let was_held = self.execute(request).await?;
        self.own.unlocked(&name);
        Ok(was_held)
    }

    /// Executes one operation, in a new session if the current one was lost before.
    async fn execute(
        self: &Arc<Self>,
        request: impl Fn(CallId) -> Request,
    ) -> Result<bool, CallError> {
        expect_runtime();
        let mut now = Instant::now();
        let deadline = now + self.timeout;
        loop {
            let call = self.number(deadline).await?;
            let request = request(call.id(self.client));
            match self.servers.ask(&request, now, deadline).await {
                Ok(Answer::Call(done)) => return Ok(done),
                Ok(answer) => unreachable!("a call was answered with {answer:?}"),
                Err(AskError::Refused(Refusal::UnknownSession, attempts)) => {
                    let refused = call.session.refused.subscribe();
                    call.session.lost.notify_one();
                    if attempts.may_have_happened {
                        return Err(CallError::SessionLost);
                    }
                    self.reopened(&call, refused, attempts, deadline).await?;
                    now = Instant::now();
                }
                Err(error) => return Err(self.failed(error)),
            }
        }
    }

    /// Numbers a call in the current session.
    async fn number(self: &Arc<Self>, deadline: Instant) -> Result<NumberedCall, CallError> {
        let session = self.session(deadline).await;
        let session = session.map_err(|error| self.failed(error))?;
        let session = session.ok_or(CallError::Closed)?;
        let after = self.timeout;
        let numbered = session.number_by(TimeLimit { after, deadline }).await;
        numbered.map_err(|reason| CallError::Unavailable {
            reason,
            may_have_happened: false,
        })
    }

    /// Waits until the session of `call` is replaced, or the clerk is closed. Errors if the servers
    /// have `refused` to open another one.
    async fn reopened(
        &self,
        call: &NumberedCall,
        mut refused: watch::Receiver<Option<AskError>>,
        attempts: FailedAttempts,
        deadline: Instant,
    ) -> Result<(), CallError> {
        let mut current = self.session.subscribe();
        let lost = call.session.id;
        let is_other = |it: &Current| !matches!(it, Current::Open(session) if session.id == lost);
        let other = current.wait_for(is_other);
        let decided = async {
            tokio::select! {
                biased;
                _ = other => None,
                // Its sender is in the session.
                _ = refused.changed() => refused.borrow().clone(),
            }
        };
        match timeout_at(deadline, decided).await {
            Ok(None) => Ok(()),
            Ok(Some(error)) => Err(self.failed(error)),
            Err(_) => Err(self.failed(AskError::Unanswered(attempts))),
        }
    }

    fn failed(&self, error: AskError) -> CallError {
        match error {
            AskError::Refused(Refusal::InvalidName(error), _) => CallError::InvalidName(error),
            AskError::Refused(Refusal::Owned, attempts) => CallError::Owned {
                may_have_happened: attempts.may_have_happened,
            },
            // A server that has forgotten the result had it once.
            AskError::Refused(..) => CallError::SessionLost,
            error => CallError::Unavailable {
                may_have_happened: error.may_have_happened(),
                reason: error.unavailable(self.timeout),
            },
        }
    }
}

/// A request to a session's task to close the session. The task answers when that is done.
pub(super) type Close = oneshot::Sender<()>;

/// Asks a session's task to close the session, and waits until it has.
pub(super) async fn close(task: &mpsc::Sender<Close>) {
    let (done, closed) = oneshot::channel();
    if task.send(done).await.is_ok() {
        // The task answers, or is gone with its runtime.
        let _ = closed.await;
    }
}

/// Keeps the current session alive, replaces it when the servers have lost it, and closes it when
/// the clerk is closed or dropped.
///
/// It does not hold the clerk: the channel closes when the last clone is dropped.
pub(super) async fn keep_session(shared: Arc<Shared>, mut clerk: mpsc::Receiver<Close>) {
    let close = loop {
        tokio::select! {
            biased;
            close = clerk.recv() => break close,
            () = shared.tend_session() => {}
        }
    };
    if let Current::Open(session) = shared.session.send_replace(Current::Closed) {
        shared.close_session(session.id).await;
    }
    if let Some(done) = close {
        // The caller may have gone.
        let _ = done.send(());
    }
}

impl Shared {
    /// Waits until the session needs a keepalive or a successor, and sends or opens it.
    async fn tend_session(&self) {
        let session = &*self.opened().await;
        for connection in self.servers.given.iter() {
            connection.look_up();
        }
        let pause = (session.time_to_live / 4).max(MIN_RENEWAL_PAUSE);
        let mut lost = pin!(timeout(pause, session.lost.notified()));
        // Calls wait for the successor of a lost session, so a silent server must not delay it.
        let lost = tokio::select! {
            biased;
            lost = &mut lost => lost,
            () = self.servers.prefer_leader() => lost.await,
        };
        let is_lost = lost.is_ok();
        if !is_lost {
            // No call may have dialled some of them yet. The next call reports a mix.
            for server in ServerId::first(self.servers.given.len()) {
                let _ = self.servers.clusters.check_server(server).await;
            }
        }
        if is_lost || self.is_unknown(session).await {
            self.replace(session).await;
        }
    }

    /// Waits for the first session; for ever if the clerk is closed.
    async fn opened(&self) -> Arc<OpenSession> {
        let mut changes = self.session.subscribe();
        loop {
            if let Current::Open(session) = &*changes.borrow_and_update() {
                return session.clone();
            }
            // Its sender is `self`.
            let _ = changes.changed().await;
        }
    }

    /// Sends a keepalive. Returns whether the servers do not know the session.
    async fn is_unknown(&self, session: &OpenSession) -> bool {
        let request = Request::KeepAlive {
            client: self.client,
            session: session.id,
        };
        let now = Instant::now();
        let asked = self.servers.ask(&request, now, now + self.timeout).await;
        matches!(asked, Err(AskError::Refused(Refusal::UnknownSession, _)))
    }

    /// Opens a session instead of the `lost` one. It tries for as long as a call would. If it
    /// fails, the next call or keepalive leads here again.
    async fn replace(&self, lost: &OpenSession) {
        let now = Instant::now();
        match self.open(None, now, now + self.timeout).await {
            Ok(opened) => {
                let session = opened.session;
                tracing::info!(%session, "the servers had lost the session; opened another");
                self.publish(&Arc::new(OpenSession::new(&opened)));
            }
            Err(error) => {
                tracing::debug!(?error, "no session could be opened");
                if matches!(error, AskError::Overloaded(_) | AskError::Permanent { .. }) {
                    lost.refused.send_replace(Some(error.before_the_call()));
                }
            }
        }
    }
}
