//! Ends sessions without freeing a lock under work.
//!
//! **A closed clerk** tells every guard, and frees the locks that the program holds by bare guards.
//! A session with work that the library runs stays alive, and renewed, until that work has ended.
//!
//! **A session that has expired by the local clock** may live on at the servers, as time without a
//! leader does not count there. Its locks would then block their queues for another lease, even for
//! the clerk's own next request. So it is closed when the clerk next reaches a server, or is
//! closed itself.

use std::sync::Arc;

use tokio::time::{Instant, timeout_at};

use super::{Kind, LeasedSession, Usage};
use crate::clerk::call::TimeLimit;
use crate::clerk::error::{AttemptError, LossReason};
use crate::clerk::events;
use crate::clerk::shutdown::Phase;
use crate::config::{CALL_TIMEOUT, CLOSE_SESSION_TIMEOUT};
use crate::service::{Refusal, Request};

/// The sessions that a clerk had when it was closed.
#[derive(Debug)]
pub(in crate::clerk) struct ClosingSessions(Vec<Arc<LeasedSession>>);

impl ClosingSessions {
    pub(super) fn begin(sessions: impl Iterator<Item = Arc<LeasedSession>>) -> Self {
        Self(sessions.inspect(|it| it.begin_closing()).collect())
    }

    /// Waits until each `CloseSession` is confirmed or given up.
    pub(in crate::clerk) async fn closed(&self) {
        for session in &self.0 {
            session.closed.cancelled().await;
        }
    }

    /// Whether one of them still needs the clerk's connections for its renewals.
    pub(in crate::clerk) fn are_renewed(&self) -> bool {
        self.0.iter().any(|it| it.lease.loss().is_none())
    }

    /// Logs each lock that is left to its work.
    pub(in crate::clerk) fn report_held(&self) {
        let alive = self.0.iter().filter(|it| it.lease.loss().is_none());
        for acquisition in alive.flat_map(|it| it.acquisitions.all()) {
            if acquisition.has_work() && !acquisition.is_lost_except_by_close() {
                events::lock_left_to_work(&acquisition.name);
            }
        }
    }
}

impl LeasedSession {
    fn begin_closing(&self) {
        if self.lease.loss().is_some() {
            return;
        }
        let all = self.acquisitions.all().into_iter();
        let (bare, in_use): (Vec<_>, Vec<_>) = all.partition(|it| it.close() == Usage::Bare);
        let may_record = self.serves_recordings() && !self.shared.shutdown.recordings.is_zero();
        if in_use.is_empty() && !may_record {
            self.lease.end(LossReason::Closed);
        } else {
            for acquisition in bare {
                acquisition.lose(LossReason::Closed);
                self.acquisitions.release(acquisition.acquired);
            }
        }
    }

    /// Waits until the clerk is closed, and no work or recording needs the session.
    pub(super) async fn drained(&self) {
        self.shared.shutdown.reached(Phase::Closing).await;
        for acquisition in self.acquisitions.all() {
            // This task may run before `close` has reached the lock, and no work may begin later.
            acquisition.close();
            acquisition.work_ended().await;
        }
        if self.serves_recordings() {
            self.shared.shutdown.recordings.zero().await;
        }
    }

    /// Whether any of the clerk's jobs may take its record in this session.
    fn serves_recordings(&self) -> bool {
        self.kind == Kind::Guards
    }

    pub(super) fn has_work(&self) -> bool {
        self.acquisitions.all().iter().any(|it| it.has_work())
    }

    /// Closes an expired session in the background. A clerk that is closed first tries once more,
    /// unless work still runs under the session.
    pub(super) fn close_later(self: &Arc<Self>) {
        let session = self.clone();
        let counted = self.shared.shutdown.expired.token();
        self.background().spawn(async move {
            let _counted = counted;
            let shared = &session.shared;
            tokio::select! {
                biased;
                () = shared.calls_refused() => {}
                () = session.close_when_reached() => return,
            }
            if shared.shutdown.has_reached(Phase::Closing) && !session.has_work() {
                let limit = TimeLimit::new(CLOSE_SESSION_TIMEOUT);
                let _ = session.close(&shared.servers, limit).await;
            }
        });
    }

    /// Closes an expired session on a connection that the clerk has anyway. It waits for bare
    /// guards too: the servers may have granted the session a new lease, which still protects their
    /// work.
    async fn close_when_reached(&self) {
        for acquisition in self.acquisitions.all() {
            acquisition.guard_ended().await;
        }
        let servers = &self.shared.servers;
        let request = Request::close(self.client, self.opened.id, self.acquisitions.run_notes());
        let mut answers = servers.answers.subscribe();
        loop {
            let moved = servers.moved.notified();
            if let Some(route) = servers.route() {
                let deadline = Instant::now() + CALL_TIMEOUT;
                let asked = tokio::select! {
                    biased;
                    asked = timeout_at(deadline, route.live.ask(&request, deadline)) => asked,
                    // A server that hangs must not delay the attempt at one that answers.
                    () = moved => continue,
                };
                if let Ok(Ok(_) | Err(AttemptError::Refused(Refusal::UnknownSession))) = asked {
                    return;
                }
            }
            // The clerk owns the sender, so the wait cannot fail.
            let _ = answers.changed().await;
        }
    }
}
