//! The session that a clerk's requests use.
//!
//! The first request opens the session. After it was lost, the next request opens another one.

use std::sync::Arc;

use futures::FutureExt;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::acquisitions::Acquisitions;
use super::lease::{LeaseState, Sent};
use super::{LeasedSession, standby};
use crate::clerk::call::{AskError, Call, OpenSession, TimeLimit, expect_runtime};
use crate::clerk::error::{AcquireError, LossReason};
use crate::clerk::shared::Shared;
use crate::clerk::single_flight::SingleFlight;
use crate::config::CLOSE_SESSION_TIMEOUT;
use crate::service::{Answer, Refusal, Request, Verb};
use crate::types::{LockName, SessionId};

/// The clerk's current session.
#[derive(Debug, Default)]
pub(in crate::clerk) struct CurrentSession {
    current: SingleFlight<SessionHandle, AskError>,
}

impl CurrentSession {
    /// Returns the current session. Opens one if needed.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub(in crate::clerk) async fn current(
        &self,
        shared: &Arc<Shared>,
        limit: &mut TimeLimit,
    ) -> Result<Arc<SessionHandle>, AcquireError> {
        while !shared.is_closed() {
            if let Some(handle) = self.current.peek().filter(|it| it.is_usable(limit.now)) {
                return Ok(handle);
            }
            let open = |limit| SessionHandle::open(shared.clone(), limit).boxed();
            let is_usable = |it: &SessionHandle| it.is_usable(Instant::now());
            let opened = shared.open_once(&self.current, is_usable, open, limit);
            let opened = Box::pin(opened).await;
            if shared.is_closed() {
                self.current.take();
                break;
            }
            opened.map_err(|error| error.unavailable(limit.after))?;
        }
        Err(AcquireError::Closed)
    }

    /// Returns the current session if a request for the lock `name` would be sent at once.
    pub(in crate::clerk) fn ready(
        &self,
        name: &LockName,
        now: Instant,
    ) -> Option<Arc<SessionHandle>> {
        let handle = self.current.peek().filter(|it| it.is_usable(now))?;
        let session = &handle.session;
        let is_ready = session.is_ready() && session.acquisitions.dropped(name).is_empty();
        (is_ready && !session.shared.is_closed()).then_some(handle)
    }

    /// Whether a dropped guard or request of the lock `name` is not released yet.
    pub(in crate::clerk) fn has_dropped(&self, name: &LockName) -> bool {
        let handle = self.current.peek();
        handle.is_some_and(|it| !it.session.acquisitions.dropped(name).is_empty())
    }

    /// Waits until the dropped guards and requests of the lock `name` are released.
    pub(in crate::clerk) async fn released(&self, name: &LockName) -> Result<(), AskError> {
        let Some(handle) = self.current.peek().filter(|it| it.is_kept()) else {
            return Ok(());
        };
        expect_runtime();
        let mut limit = TimeLimit::new(handle.session.shared.timeout);
        handle.session.released(name, &mut limit).await
    }

    /// The sessions that the current one runs inside, the nearest first; none if there is no
    /// current session.
    pub(in crate::clerk) fn outer(&self) -> Option<Vec<SessionId>> {
        let handle = self.current.peek()?;
        Some(handle.session.inside.clone())
    }

    /// Ends the session of a clerk that is closed. The future waits until the servers know, for at
    /// most a second.
    pub(in crate::clerk) fn close(&self) -> impl Future<Output = ()> + use<> {
        let handle = self.current.peek().filter(|it| it.is_kept());
        let closed = handle.map(|handle| {
            handle.session.lease.end(LossReason::Closed);
            handle.session.closed.clone()
        });
        async {
            if let Some(closed) = closed {
                let _ = timeout(CLOSE_SESSION_TIMEOUT, closed.cancelled()).await;
            }
        }
    }
}

/// Keeps a session alive while it is held.
#[derive(Debug)]
pub(in crate::clerk) struct SessionHandle {
    pub(super) session: Arc<LeasedSession>,
}

impl SessionHandle {
    /// Opens a session at the servers.
    async fn open(shared: Arc<Shared>, limit: TimeLimit) -> Result<Arc<Self>, AskError> {
        let begun = Sent::now();
        let opened = shared.clone().open_leased(limit).await?;
        // Polls report only the membership changes after this view.
        shared.servers.refresh();
        let lease = shared.terms.lease.duration().min(opened.time_to_live);
        // The caller's runtime may be a short-lived helper. That of the connection has just shown
        // that it runs, and is usually the one that created the clerk.
        let route = shared.servers.route();
        let session = Arc::new(LeasedSession {
            runtime: route.map_or_else(Handle::current, |it| it.live.runtime.clone()),
            standby: standby::runtime_for(&*shared.servers.network),
            opened: Arc::new(OpenSession::new(&opened)),
            lease: LeaseState::new(lease, begun),
            acquisitions: Acquisitions::new(opened.view, shared.exit.releases.clone()),
            inside: opened.inside,
            task_ended: CancellationToken::new(),
            closed: CancellationToken::new(),
            shared,
        });
        standby::start(&session);
        Ok(Arc::new(Self { session }))
    }

    /// Whether any session holds the lock `name`; none if this one was lost before the answer.
    ///
    /// It asks by `unlock`, which needs only the right to lock, and frees only an unowned lock.
    pub(in crate::clerk) async fn is_owned(
        &self,
        name: &LockName,
        limit: &mut TimeLimit,
    ) -> Result<Option<bool>, AcquireError> {
        let (session, after) = (self.session.clone(), limit.after);
        let begun = session.begin_call(&session.shared.servers, limit).await;
        let (number, permit) = begun.map_err(|error| error.unavailable(after))?;
        let request = Request::Call {
            id: number.id(session.shared.client),
            verb: Verb::Unlock,
            name: name.clone(),
        };
        let call = Call {
            request,
            permit,
            number,
            limit: *limit,
            unless: || async move { session.lease.lost().await },
        };
        match call.send().await {
            Ok(Ok(Answer::Call(_))) => Ok(Some(false)),
            Ok(Ok(answer)) => unreachable!("an unlock was answered with {answer:?}"),
            Ok(Err(AskError::Refused(Refusal::Owned, _))) => Ok(Some(true)),
            Ok(Err(AskError::Refused(..))) | Err(_) => {
                self.session.lease.end(LossReason::SessionLost);
                Ok(None)
            }
            Ok(Err(error)) => Err(error.unavailable(after).into()),
        }
    }

    fn is_usable(&self, now: Instant) -> bool {
        self.session.lease.loss_at(now).is_none() && self.is_kept()
    }

    /// Whether somebody still renews the session and releases its locks.
    fn is_kept(&self) -> bool {
        self.session.standby.is_some() || !self.session.task_ended.is_cancelled()
    }
}

impl Drop for SessionHandle {
    fn drop(&mut self) {
        self.session.lease.end(LossReason::Closed);
        self.session.shared.exit.wait_after_shutdown();
    }
}
