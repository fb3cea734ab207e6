//! The session that a clerk's requests use, and its task.
//!
//! The first request opens the session. After it was lost, the next request opens another one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout_at};

use super::acquisitions::Acquisitions;
use super::life::{Life, Sent};
use super::renewal::{PollTiming, renew};
use super::{LeasedSession, standby};
use crate::clerk::call::{AskError, FailedAttempts, TimeLimit};
use crate::clerk::error::{AcquireError, AttemptError, LossReason, ReleaseError};
use crate::clerk::open_session::OpenSession;
use crate::clerk::shared::{self, Close, Shared};
use crate::clerk::single_flight::SingleFlight;
use crate::config::RELEASES_IN_FLIGHT;
use crate::service::Opened;
use crate::types::{Seq, SessionId};

/// The clerk's current session.
#[derive(Debug, Default)]
pub(in crate::clerk) struct CurrentSession {
    current: SingleFlight<SessionHandle, AcquireError>,
    is_closed: AtomicBool,
}

impl CurrentSession {
    /// Returns the current session. Opens one if needed, after the clerk's session without a lease.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub(in crate::clerk) async fn current(
        &self,
        shared: &Arc<Shared>,
        limit: TimeLimit,
    ) -> Result<Arc<SessionHandle>, AcquireError> {
        self.check()?;
        let TimeLimit { after, deadline } = limit;
        let session = shared.session(deadline).await;
        let session = session.map_err(|error| error.unavailable(after))?;
        session.ok_or(AcquireError::Closed)?;
        let open = || SessionHandle::open(shared.clone());
        let current = self.current.get(SessionHandle::is_usable, open);
        let handle = timeout_at(deadline, current).await.unwrap_or_else(|_| {
            let attempts = FailedAttempts::none(&shared.servers, Some(&AttemptError::NoAnswer));
            Err(AskError::Unanswered(attempts).unavailable(after).into())
        })?;
        self.check().inspect_err(|_| drop(self.current.take()))?;
        Ok(handle)
    }

    /// The sessions that the current one runs inside, the nearest first; none if there is no
    /// current session.
    pub(in crate::clerk) fn outer(&self) -> Option<Vec<SessionId>> {
        let handle = self.current.peek()?;
        Some(handle.session.inside.clone())
    }

    /// Opens no more sessions, and returns the current one. A session that is being opened is not
    /// kept, and a call that waits for it fails.
    pub(in crate::clerk) fn close(&self) -> Option<Arc<SessionHandle>> {
        self.is_closed.store(true, Ordering::SeqCst);
        self.current.take()
    }

    fn check(&self) -> Result<(), AcquireError> {
        if self.is_closed.load(Ordering::SeqCst) {
            return Err(AcquireError::Closed);
        }
        Ok(())
    }
}

/// Keeps a session alive while it is held.
#[derive(Debug)]
pub(in crate::clerk) struct SessionHandle {
    pub(super) session: Arc<LeasedSession>,
    task: mpsc::Sender<Close>,
}

impl SessionHandle {
    /// Opens a session at the servers.
    fn open(shared: Arc<Shared>) -> BoxFuture<'static, Result<Arc<Self>, AcquireError>> {
        let opening = async move {
            let (begun, after) = (Sent::now(), shared.timeout);
            let terms = Some(shared.terms.clone());
            match shared.open(terms, begun.at, begun.at + after).await {
                Ok(opened) => Ok(Self::new(shared, opened, begun)),
                Err(error) => Err(error.unavailable(after).into()),
            }
        };
        opening.boxed()
    }

    fn new(shared: Arc<Shared>, opened: Opened, begun: Sent) -> Arc<Self> {
        // Polls report only the membership changes after this view.
        shared.servers.refresh();
        let lease = shared.terms.lease.duration().min(opened.time_to_live);
        let session = Arc::new(LeasedSession {
            shared,
            opened: Arc::new(OpenSession::new(&opened)),
            life: Life::new(lease, begun),
            acquisitions: Acquisitions::new(opened.view),
            polls: watch::Sender::default(),
            inside: opened.inside,
        });
        let (task, handles) = mpsc::channel(1);
        tokio::spawn(run(session.clone(), handles));
        Arc::new(Self { session, task })
    }

    /// Closes the session. Waits until the servers know, for at most a second.
    pub(in crate::clerk) async fn close(&self) {
        shared::close(&self.task).await;
    }

    fn is_usable(&self) -> bool {
        self.session.life.loss().is_none() && !self.task.is_closed()
    }
}

/// The task of a session: renews it, releases what was dropped, and closes it.
async fn run(session: Arc<LeasedSession>, mut handles: mpsc::Receiver<Close>) {
    let standby = standby::begin(&session);
    let close = tokio::select! {
        biased;
        close = handles.recv() => close,
        () = renew(&session) => None,
        () = release_dropped(&session) => None,
    };
    drop(standby);
    // Also if its lease has ended here: the servers release its locks a little sooner.
    if session.life.end(LossReason::Closed) != LossReason::SessionLost {
        session.shared.close_session(session.opened.id).await;
    }
    if let Some(done) = close {
        // The caller may have gone.
        let _ = done.send(());
    }
}

/// Releases the locks and queue entries that were dropped, while the session lives.
async fn release_dropped(session: &LeasedSession) {
    let next = async |()| Some((session.acquisitions.next_to_release().await, ()));
    let each = |acquired| release(session, acquired);
    stream::unfold((), next)
        .for_each_concurrent(RELEASES_IN_FLIGHT, each)
        .await;
}

/// Retries until a server has executed the release.
async fn release(session: &LeasedSession, acquired: Seq) {
    loop {
        let limit = TimeLimit::new(session.shared.timeout);
        let asked_in = session.acquisitions.view();
        match session.release(acquired, limit).await {
            Err(ReleaseError::Unavailable { reason, .. }) => {
                tracing::debug!(error = %reason, "a dropped lock is not released yet");
                if reason.is_permanent() {
                    sleep(PollTiming::of(session).hold).await;
                }
            }
            // The servers may have kept the state of another one than that which answered.
            Ok(_) if session.acquisitions.view() != asked_in => {}
            Ok(_) | Err(_) => return,
        }
    }
}
