//! Closes a clerk. `session/closing.rs` has what that does to each lock.

use std::time::Duration;

use futures::future::join;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout, timeout_at};

use super::Clerk;
use super::call::clamp;
use super::session::ClosingSessions;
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
        let limit = self.shared.timeout;
        self.close_with_recordings(limit).await;
    }

    /// Like [`close`](Self::close), but waits for the recordings of jobs only up to `limit`.
    #[doc(hidden)]
    #[cfg_attr(feature = "internals", visibility::make(pub))]
    pub(crate) async fn close_with_recordings(self, limit: Duration) {
        let sessions = self.begin_closing();
        let runtime = Handle::try_current().unwrap_or_else(|_| self.shared.runtime.clone());
        let closing = runtime.spawn(async move {
            join(self.shared.close_current(), self.wait_for(&sessions, limit)).await;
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

    pub(super) fn begin_closing(&self) -> ClosingSessions {
        self.shared.close();
        self.shared.closing.cancel();
        self.sessions.close()
    }

    /// Waits until the `sessions` are closed. A recording extends the wait, up to its `limit`.
    async fn wait_for(&self, sessions: &ClosingSessions, limit: Duration) {
        let shared = &self.shared;
        if limit.is_zero() {
            shared.recordings_cancelled.cancel();
        }
        let deadline = Instant::now() + clamp(limit);
        let _ = timeout(CLOSE_SESSION_TIMEOUT, sessions.closed()).await;
        if !shared.recordings.is_closed() {
            let recorded = async {
                shared.recordings.closed().await;
                let _ = timeout(CLOSE_SESSION_TIMEOUT, sessions.closed()).await;
            };
            let _ = timeout_at(deadline, recorded).await;
        }
        shared.recordings_cancelled.cancel();
    }
}
