//! The span of a request for one lock.
//!
//! Contention is no error, so the span has no field `error`, by which exporters mark failures.

use tokio::time::Instant;
use tracing::Span;

use super::guard::LockGuard;
use crate::clerk::error::AcquireError;

/// Records the wait and the outcome when it is dropped, so that a cancelled request has them too.
pub(super) struct OutcomeRecorder<'a> {
    span: &'a Span,
    begun: Instant,
    token: Option<u64>,
    outcome: &'static str,
}

impl<'a> OutcomeRecorder<'a> {
    /// Returns none if the span is disabled, which saves reading the clock.
    pub(super) fn start(span: &'a Span) -> Option<Self> {
        (!span.is_disabled()).then(|| Self {
            span,
            begun: Instant::now(),
            token: None,
            outcome: "cancelled",
        })
    }

    pub(super) fn finish(mut self, result: &Result<Option<LockGuard>, AcquireError>) {
        (self.outcome, self.token) = match result {
            Ok(Some(guard)) => ("granted", Some(guard.token().0)),
            Ok(None) => ("held", None),
            Err(AcquireError::TimedOut { .. }) => ("timed_out", None),
            Err(_) => ("failed", None),
        };
    }
}

impl Drop for OutcomeRecorder<'_> {
    fn drop(&mut self) {
        let wait = self.begun.elapsed();
        tracing::record_all!(
            self.span,
            token = self.token,
            wait = ?wait,
            wait_seconds = wait.as_secs_f64(),
            outcome = self.outcome
        );
    }
}
