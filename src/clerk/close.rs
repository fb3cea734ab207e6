//! Closes a clerk. `session/closing.rs` has what that does to each lock.

use std::time::Duration;

use futures::future::join;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout, timeout_at};

use super::Clerk;
use super::call::clamp;
use super::session::ClosingSessions;
use super::shutdown::Phase;
use crate::config::CLOSE_SESSION_TIMEOUT;

impl Clerk {
    /// Closes the clerk's sessions and connections.
    ///
    /// From now on, calls on other clones fail, waits end, and all guards are lost, with
    /// [`LossReason::Closed`](super::LossReason::Closed).
    ///
    /// - The lock of a guard that the program holds is free when this returns, or as soon as a
    ///   server can be reached, unless it is [retained](super::LockGuard::retain).
    /// - Work that the library runs keeps its lock until it ends. The work of
    ///   [`with_guard`](Self::with_guard) is cancelled at its next poll, and that of
    ///   [`with_guard_blocking`](Self::with_guard_blocking) goes on. This waits a second for it,
    ///   and then logs each lock that stays held. So the work may call this itself.
    /// - A job that has succeeded before is recorded. This waits for that up to the clerk's
    ///   [`timeout`](super::ClerkBuilder::timeout).
    ///
    /// Dropping a clerk does not affect its guards.
    ///
    /// # Cancel safety
    ///
    /// Safe: the clerk is closed in the background.
    pub async fn close(self) {
        let recordings = self.shared.timeout;
        self.close_within(CLOSE_SESSION_TIMEOUT, recordings).await;
    }

    /// Like [`close`](Self::close), but gives up the recordings of jobs at once.
    #[doc(hidden)]
    pub async fn close_without_recordings(self) {
        self.close_within(CLOSE_SESSION_TIMEOUT, Duration::ZERO)
            .await;
    }

    /// Like [`close`](Self::close), but gives the release of abandoned tickets the time of a call.
    #[doc(hidden)]
    pub async fn close_with_tickets(self) {
        let call = clamp(self.shared.timeout);
        self.close_within(call + CLOSE_SESSION_TIMEOUT, call).await;
    }

    /// Closes the clerk. Waits for its sessions and for its recordings, each up to its limit.
    async fn close_within(self, for_sessions: Duration, for_recordings: Duration) {
        self.shared.shutdown.advance_to(Phase::Closing);
        let sessions = self.sessions.close();
        let runtime = Handle::try_current().unwrap_or_else(|_| self.shared.runtime.clone());
        let closing = runtime.spawn(async move {
            let waited = self.wait_for(&sessions, for_sessions, for_recordings);
            join(self.shared.close_current(), waited).await;
            sessions.report_held();
            if sessions.are_renewed() {
                tokio::spawn(async move {
                    sessions.closed().await;
                    self.shared.servers.disconnect();
                    drop(self);
                });
            } else {
                self.shared.servers.disconnect();
                drop(self);
            }
        });
        // The task fails only if its runtime shuts down, and then the sessions expire.
        let _ = closing.await;
    }

    /// Waits until the `sessions` are closed. A recording extends the wait.
    async fn wait_for(
        &self,
        sessions: &ClosingSessions,
        for_sessions: Duration,
        for_recordings: Duration,
    ) {
        let shutdown = &self.shared.shutdown;
        if for_recordings.is_zero() {
            shutdown.advance_to(Phase::NoRecordings);
        }
        let deadline = Instant::now() + clamp(for_recordings);
        let closed = async || {
            sessions.closed().await;
            shutdown.expired.zero().await;
        };
        let _ = timeout(for_sessions, closed()).await;
        if !shutdown.recordings.is_zero() {
            let recorded = async {
                shutdown.recordings.zero().await;
                let _ = timeout(CLOSE_SESSION_TIMEOUT, closed()).await;
            };
            let _ = timeout_at(deadline, recorded).await;
        }
        shutdown.advance_to(Phase::NoRecordings);
    }
}
