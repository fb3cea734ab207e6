//! The session that a clerk's requests use, and its task.
//!
//! The first request opens the session. After it was lost, the next request opens another one.

use std::sync::Arc;

use futures::FutureExt;
use futures::stream::{self, StreamExt};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::acquisitions::Acquisitions;
use super::life::{Life, Sent};
use super::renewal::Renewal;
use super::standby::CloseOnExit;
use super::{LeasedSession, standby};
use crate::clerk::call::{AskError, TimeLimit, expect_runtime};
use crate::clerk::error::{AcquireError, LossReason, ReleaseError, Unavailable};
use crate::clerk::open_session::OpenSession;
use crate::clerk::shared::{self, Close, Shared};
use crate::clerk::single_flight::SingleFlight;
use crate::config::{RELEASES_IN_FLIGHT, RENEWALS_IN_LEASE, RETRY_DELAY_MAX};
use crate::types::{LockName, Seq, SessionId};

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
            opened.map_err(|error| error.unavailable(limit.after))?;
            if shared.is_closed() {
                self.take();
            }
        }
        Err(AcquireError::Closed)
    }

    /// Waits until the dropped guards and requests of the lock `name` are released.
    pub(in crate::clerk) async fn released(&self, name: &LockName) -> Result<(), AskError> {
        let Some(handle) = self.current.peek() else {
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

    /// Removes the current session, for a clerk that is closed.
    pub(in crate::clerk) fn take(&self) -> Option<Arc<SessionHandle>> {
        self.current.take()
    }
}

/// Keeps a session alive while it is held.
#[derive(Debug)]
pub(in crate::clerk) struct SessionHandle {
    pub(super) session: Arc<LeasedSession>,
    task: mpsc::Sender<Close>,
    _exit: Arc<CloseOnExit>,
}

impl SessionHandle {
    /// Opens a session at the servers.
    async fn open(shared: Arc<Shared>, limit: TimeLimit) -> Result<Arc<Self>, AskError> {
        let begun = Sent::now();
        let opened = shared.clone().open_leased(limit).await?;
        // Polls report only the membership changes after this view.
        shared.servers.refresh();
        let lease = shared.terms.lease.duration().min(opened.time_to_live);
        let session = Arc::new(LeasedSession {
            shared,
            opened: Arc::new(OpenSession::new(&opened)),
            life: Life::new(lease, begun),
            acquisitions: Acquisitions::new(opened.view),
            inside: opened.inside,
        });
        let (task, handles) = mpsc::channel(1);
        let exit = CloseOnExit::new(session.clone());
        tokio::spawn(run(session.clone(), handles, exit.clone()));
        Ok(Arc::new(Self {
            session,
            task,
            _exit: exit,
        }))
    }

    /// Closes the session. Waits until the servers know, for at most a second.
    pub(in crate::clerk) async fn close(&self) {
        shared::close(&self.task).await;
    }

    fn is_usable(&self, now: Instant) -> bool {
        self.session.life.loss_at(now).is_none() && !self.task.is_closed()
    }
}

/// The task of a session: renews it, releases what was dropped, and closes it.
async fn run(
    session: Arc<LeasedSession>,
    mut handles: mpsc::Receiver<Close>,
    exit: Arc<CloseOnExit>,
) {
    let servers = &session.shared.servers;
    let renewal = Renewal {
        session: &session,
        servers,
    };
    let close = tokio::select! {
        biased;
        close = handles.recv() => close,
        _ = renewal.run() => None,
        () = standby::watched(&session) => None,
        () = release_dropped(&session) => None,
    };
    // Also if its lease has ended here: the servers release its locks a little sooner.
    if session.life.end(LossReason::Closed) != LossReason::SessionLost {
        session
            .shared
            .close_session(servers, session.opened.id)
            .await;
    }
    exit.disarm();
    if let Some(done) = close {
        // The caller may have gone.
        let _ = done.send(());
    }
}

/// Releases the locks and queue entries that were dropped, while the session lives.
async fn release_dropped(session: &LeasedSession) {
    let next = async |()| Some((session.acquisitions.next_to_release().await, ()));
    let each = |(acquired, name)| Box::pin(release(session, acquired, name));
    stream::unfold((), next)
        .for_each_concurrent(RELEASES_IN_FLIGHT, each)
        .await;
}

/// Retries until a server has executed the release.
async fn release(session: &LeasedSession, acquired: Seq, mut name: Option<LockName>) {
    let acquisitions = &session.acquisitions;
    let mut unblock = || {
        name.take()
            .map(|it| acquisitions.note_released(it, acquired))
    };
    loop {
        let asked_in = acquisitions.view();
        match session.release(acquired).await {
            Err(ReleaseError::Unavailable { reason, .. }) => {
                tracing::debug!(error = %reason, "a dropped lock is not released yet");
                if reason.is_permanent() {
                    // Later calls should report the cause, not a timeout.
                    unblock();
                    sleep(session.life.lease / RENEWALS_IN_LEASE).await;
                } else if matches!(reason, Unavailable::Overloaded { .. }) {
                    sleep(RETRY_DELAY_MAX).await;
                }
            }
            // The servers may have kept the state of another one than that which answered.
            Ok(_) if acquisitions.view() != asked_in => {}
            Ok(_) | Err(_) => break,
        }
    }
    unblock();
}
