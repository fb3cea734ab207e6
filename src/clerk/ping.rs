//! The readiness check of a clerk.

use super::Clerk;
use super::call::TimeLimit;
use super::call::driven::expect_runtime;
use super::error::AcquireError;
use super::session::Usage;

impl Clerk {
    /// Checks that the servers serve this clerk, for a readiness probe.
    ///
    /// It succeeds if the primary or leader confirms the session in which the clerk holds its
    /// locks. It opens that session if there is none, and otherwise writes nothing. It takes as
    /// long as any call, so up to the clerk's timeout if the servers do not serve.
    ///
    /// # Errors
    ///
    /// [`AcquireError::Unavailable`] with the cause that a request for a lock would have, or
    /// [`AcquireError::Closed`]. The limits on locks and memory, and the right to a name, are not
    /// checked.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// async fn is_ready(clerk: &lockservice::Clerk) -> bool {
    ///     let pinged = tokio::time::timeout(Duration::from_millis(900), clerk.ping()).await;
    ///     matches!(pinged, Ok(Ok(())))
    /// }
    /// ```
    pub async fn ping(&self) -> Result<(), AcquireError> {
        expect_runtime();
        let shared = &self.shared;
        let mut limit = TimeLimit::new(shared.timeout);
        loop {
            let session = self.sessions.current(shared, Usage::Bare, &mut limit);
            let session = session.await?;
            tokio::select! {
                biased;
                () = shared.calls_refused() => return Err(AcquireError::Closed),
                is_alive = session.confirm(limit) => if is_alive? {
                    return Ok(());
                },
            }
            limit.resume(None);
        }
    }
}
