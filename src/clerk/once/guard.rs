//! The guard of a job that is due, and the recording of its success.

use std::ops::Deref;

use futures::future::join;
use tokio::time::{Instant, sleep};

use super::record::Record;
use crate::clerk::Clerk;
use crate::clerk::driven::Driven;
use crate::clerk::error::{AcquireError, LossReason, OnceError, ReleaseError, Unavailable};
use crate::clerk::guard::LockGuard;
use crate::clerk::request::LockRequest;
use crate::config::RETRY_DELAY_MAX;

/// Whether a job has to run.
#[derive(Debug)]
#[must_use = "the job may be due, and a guard that is dropped releases its lock"]
pub enum Once<G = OnceGuard> {
    /// No success is recorded, and the caller holds the job's lock.
    Due(G),
    /// The job has succeeded already for this key or period.
    Done,
}

impl<G> Once<G> {
    /// Returns the guard if the job is due.
    #[must_use = "a guard that is dropped releases its lock"]
    pub fn due(self) -> Option<G> {
        match self {
            Self::Due(guard) => Some(guard),
            Self::Done => None,
        }
    }
}

/// The lock of a job that is due. It derefs to the [`LockGuard`], for its token and its state.
///
/// Call [`succeed`](Self::succeed) after the job has succeeded. Dropping or releasing the guard
/// records nothing, so the next candidate runs the job.
#[derive(Debug)]
#[must_use = "a guard that is dropped releases its lock, and records no success"]
pub struct OnceGuard {
    pub(crate) lock: LockGuard,
    pub(super) clerk: Clerk,
    pub(super) record: Record,
}

impl OnceGuard {
    /// The first second of the period, as Unix time; none for a key.
    #[must_use]
    pub const fn period(&self) -> Option<u64> {
        self.record.period
    }

    /// Records the success, and then releases the lock.
    ///
    /// If no server answers, it retries for as long as the lock is held, so at most for a lease.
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
    /// Safe, but the success may or may not be recorded. The lock is released in the background.
    pub async fn succeed(self) -> Result<(), OnceError> {
        self.lock.acquisition.stop_hold_limit();
        Driven::call(async move {
            let record = tokio::select! {
                biased;
                reason = self.lock.lost() => return Err(OnceError::Lost(reason)),
                record = self.record_while_unanswered() => record?,
            };
            // The record stands, and a release that fails goes on in the background.
            let _ = join(record.release(), self.lock.release()).await;
            Ok(())
        })
        .await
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

    /// Ends the job, with a record if it has succeeded.
    pub(crate) async fn finish(self, has_succeeded: bool) -> Result<(), OnceError> {
        if has_succeeded {
            return self.succeed().await;
        }
        // The job's own error says more than one of the release.
        let _ = self.release().await;
        Ok(())
    }

    /// Without a record the job runs again, so a timeout is no reason to give up.
    async fn record_while_unanswered(&self) -> Result<LockGuard, OnceError> {
        let begun = Instant::now();
        loop {
            match self.record().await {
                Err(OnceError::NotRecorded(reason @ Unavailable::Unanswered { .. }))
                    if reason.is_outage()
                        && begun.elapsed() < self.clerk.shared.terms.lease.duration() =>
                {
                    sleep(RETRY_DELAY_MAX).await;
                }
                recorded => return recorded,
            }
        }
    }

    async fn record(&self) -> Result<LockGuard, OnceError> {
        // A guard learns of a break only afterwards, so the servers are asked.
        self.lock.confirm().await.map_err(not_recorded)?;
        let Record { name, lifetime, .. } = &self.record;
        let request = self.clerk.request(name).shared();
        let request = lifetime
            .value()
            .into_iter()
            .fold(request, LockRequest::value);
        let record = match request.try_acquire().await {
            Ok(record) => record.acquired(),
            Err(AcquireError::Unavailable(reason)) => return Err(OnceError::NotRecorded(reason)),
            Err(AcquireError::Closed) => return Err(OnceError::Lost(LossReason::Closed)),
            Err(AcquireError::Ended) => return Err(OnceError::Lost(LossReason::Broken)),
            Err(_) => return Err(OnceError::Lost(LossReason::SessionLost)),
        };
        let record = record.ok_or_else(|| OnceError::RecordHeld(name.clone()))?;
        let retained = record.retain(lifetime.retention(lifetime.duration())).await;
        retained.map(|()| record).map_err(not_recorded)
    }
}

fn not_recorded(error: ReleaseError) -> OnceError {
    match error {
        ReleaseError::Unavailable { reason, .. } => OnceError::NotRecorded(reason),
        ReleaseError::Lost(reason) => OnceError::Lost(reason),
        _ => OnceError::Lost(LossReason::Broken),
    }
}

impl Deref for OnceGuard {
    type Target = LockGuard;

    fn deref(&self) -> &LockGuard {
        &self.lock
    }
}
