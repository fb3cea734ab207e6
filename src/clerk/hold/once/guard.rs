//! The guard of a job that is due.

use std::fmt;
use std::ops::Deref;
use std::pin::pin;

use futures::FutureExt as _;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::clerk::Clerk;
use crate::clerk::call::driven::expect_runtime;
use crate::clerk::error::{LossReason, OnceError, ReleaseError};
use crate::clerk::hold::guard::LockGuard;
use crate::clerk::hold::with_lock::{Guards as _, run};
use crate::service::{Record, RunNote, RunOutcome};

/// Whether a job has to run.
#[derive(Debug)]
#[must_use = "the job may be due, and a guard that is dropped releases its lock; \
              `let _ =` drops it at once, so write `let _guard =`"]
pub enum Once<G = OnceGuard> {
    /// No success is recorded, and the caller holds the job's lock.
    Due(G),
    /// The job has succeeded already for this key or period.
    Done,
}

impl<G> Once<G> {
    /// Returns the guard if the job is due.
    #[must_use = "a guard that is dropped releases its lock; \
                  `let _ =` drops it at once, so write `let _guard =`"]
    pub fn due(self) -> Option<G> {
        match self {
            Self::Due(guard) => Some(guard),
            Self::Done => None,
        }
    }
}

/// The lock of a job that is due. It derefs to the [`LockGuard`], for its token and its state.
///
/// Run the job by [`with_guard`](Self::with_guard), or call [`succeed`](Self::succeed) after it has
/// succeeded. Dropping or releasing the guard records nothing, so the next candidate runs the job.
/// The history then shows the run as [failed](RunOutcome::Failed).
#[must_use = "a guard that is dropped releases its lock, and records no success; \
              `let _ =` drops it at once, so write `let _guard =`"]
pub struct OnceGuard {
    pub(crate) lock: LockGuard,
    pub(super) clerk: Clerk,
    pub(super) record: Record,
}

impl fmt::Debug for OnceGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OnceGuard")
            .field("lock", &self.lock)
            .field("record", &self.record.name)
            .finish_non_exhaustive()
    }
}

impl OnceGuard {
    /// The first second of the period, as Unix time; none for a key.
    #[must_use]
    pub const fn period(&self) -> Option<u64> {
        self.record.period
    }

    /// Runs `job` under this guard, records a success if it returns `Ok`, and releases the lock.
    /// The inner result is the job's.
    ///
    /// It is the second half of [`OnceRequest::with_guard`](super::OnceRequest::with_guard);
    /// [`LockGuard::with_guard`] says when to use it.
    ///
    /// # Errors
    ///
    /// [`OnceError`] if the lock was lost, or the record was not confirmed. A loss drops the job at
    /// its current await.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime, and if `job` panics; then nothing is recorded.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, so is the job, and the lock is released in the background. If the
    /// job has succeeded by then, that is still recorded.
    pub async fn with_guard<T, E>(
        self,
        job: impl AsyncFnOnce(&Self) -> Result<T, E>,
    ) -> Result<Result<T, E>, OnceError> {
        // This is the outcome if the future is dropped.
        self.set_outcome(RunOutcome::Stopped);
        let output = run(self.guards(), self.lost(), || job(&self)).await;
        self.set_outcome(RunOutcome::Failed);
        let output = output.map_err(OnceError::Lost)?;
        self.finish(output.is_ok()).await?;
        Ok(output)
    }

    /// Records the success, and then releases the lock.
    ///
    /// During an outage it retries until a server answers, even beyond the lease, because servers
    /// that were down still have the lock. It gives up after the time for which the success would
    /// be remembered, or after a day. If you have set the clerk's
    /// [`timeout`](crate::clerk::ClerkBuilder::timeout), it gives up once both that timeout and the
    /// lease have ended.
    ///
    /// # Errors
    ///
    /// [`OnceError`] if the lock was lost, or the record was not confirmed. The job may then run
    /// again. The guard is gone in any case.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    ///
    /// # Cancel safety
    ///
    /// Safe: after the first poll the recording continues in the background, until the process
    /// exits, or [`close`](Clerk::close) stops waiting for it.
    pub async fn succeed(self) -> Result<(), OnceError> {
        expect_runtime();
        let recorded = self.start_recording().await;
        recorded.unwrap_or(Err(OnceError::Lost(LossReason::Closed)))
    }

    /// Releases the lock without a record, so that the next candidate runs the job.
    ///
    /// # Errors
    ///
    /// [`ReleaseError`], as [`LockGuard::release`].
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    ///
    /// # Cancel safety
    ///
    /// Safe: the lock is released in the background.
    pub async fn release(self) -> Result<(), ReleaseError> {
        self.lock.release().await
    }

    /// Sets what the release reports to the history. A loss of the lock before then outranks it.
    #[doc(hidden)]
    pub fn set_outcome(&self, outcome: RunOutcome) {
        self.lock.set_run(RunNote::of_job(outcome));
    }

    /// Ends the job, with a record if it has succeeded.
    pub(crate) async fn finish(self, has_succeeded: bool) -> Result<(), OnceError> {
        if has_succeeded {
            return self.succeed().await;
        }
        // An error of the release is ignored, because the job's own error is more informative.
        let _ = self.release().await;
        Ok(())
    }

    /// Starts [`finish`](Self::finish) on the background runtime, and blocks until it is done or
    /// the lease has ended.
    ///
    /// The shutdown of the caller's runtime waits for this thread. So a job that outlasts `main`
    /// gets its record, and an outage still cannot keep the process from exiting.
    pub(super) fn finish_on_thread(self, has_succeeded: bool) -> JoinHandle<Result<(), OnceError>> {
        let runtime = self.acquisition.background().clone();
        let view = self.acquisition.view();
        let (blocks, unblocked) = oneshot::channel::<()>();
        // The job ends on this thread, so that no later `close` can come between.
        let marks = has_succeeded.then(|| self.acquisition.begin_recording());
        let finishing = runtime.spawn(async move {
            let _marks = marks;
            let mut finished = pin!(self.finish(has_succeeded));
            tokio::select! {
                biased;
                result = &mut finished => return result,
                // A session that `close` has ended still has its lock, until the release.
                true = view.lease_lost().map(|it| it != LossReason::Closed) => drop(blocks),
            }
            finished.await
        });
        let _ = unblocked.blocking_recv();
        finishing
    }
}

impl Deref for OnceGuard {
    type Target = LockGuard;

    fn deref(&self) -> &LockGuard {
        &self.lock
    }
}
