//! A request for an owned lock, for threads.

use std::sync::Arc;
use std::time::Duration;

use super::LockGuard;
use super::runtime::RuntimeThread;
use crate::clerk::{self, AcquireError, TryAcquired, WithLockError};
use crate::types::{Ticket, Token};

/// A request for an owned lock. [`Clerk::request`](super::Clerk::request) creates it.
#[derive(Debug, Clone)]
#[must_use = "nothing happens before `acquire` or `try_acquire`"]
pub struct LockRequest {
    request: clerk::LockRequest,
    runtime: Arc<RuntimeThread>,
}

impl LockRequest {
    pub(super) const fn new(request: clerk::LockRequest, runtime: Arc<RuntimeThread>) -> Self {
        Self { request, runtime }
    }

    /// Lets others hold the lock as well, if they share it too.
    pub fn shared(mut self) -> Self {
        self.request = self.request.shared();
        self
    }

    /// Lets at most `permits` sessions hold the lock at once. See [`clerk::LockRequest::permits`].
    pub fn permits(mut self, permits: u32) -> Self {
        self.request = self.request.permits(permits);
        self
    }

    /// Takes `weight` of the permits instead of one. See [`clerk::LockRequest::weight`].
    pub fn weight(mut self, weight: u32) -> Self {
        self.request = self.request.weight(weight);
        self
    }

    /// Publishes `value` with the lock. See [`clerk::LockRequest::value`].
    pub fn value(mut self, value: impl Into<String>) -> Self {
        self.request = self.request.value(value);
        self
    }

    /// Limits how long the request waits for the lock. Default: no limit. See
    /// [`clerk::LockRequest::timeout`].
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.request = self.request.timeout(timeout);
        self
    }

    /// Limits only the wait for other holders. See [`clerk::LockRequest::queue_timeout`].
    pub fn queue_timeout(mut self, timeout: Duration) -> Self {
        self.request = self.request.queue_timeout(timeout);
        self
    }

    /// Limits how long the lock is held, so that a thread that hangs gives it up. Default: no
    /// limit. See [`clerk::LockRequest::at_most`].
    pub fn at_most(mut self, time: Duration) -> Self {
        self.request = self.request.at_most(time);
        self
    }

    /// Acquires the lock. Waits for its turn, first come, first served.
    ///
    /// # Errors
    ///
    /// [`AcquireError`]; nothing stays behind.
    ///
    /// # Panics
    ///
    /// In a task of Tokio.
    pub fn acquire(self) -> Result<LockGuard, AcquireError> {
        let guard = self.runtime.block_on(self.request.acquire())?;
        Ok(LockGuard::new(guard, self.runtime))
    }

    /// Acquires the lock, runs `work` while it is held, and releases it. See
    /// [`Clerk::with_lock`](super::Clerk::with_lock).
    ///
    /// # Errors
    ///
    /// [`WithLockError`]. If the lock was lost before `work` returned, its output is dropped.
    ///
    /// # Panics
    ///
    /// In a task of Tokio.
    pub fn with_lock<T>(self, work: impl FnOnce(&LockGuard) -> T) -> Result<T, WithLockError> {
        self.acquire()?.work(work)
    }

    /// Acquires the lock if nobody holds it or waits for it. Does not wait.
    ///
    /// # Errors
    ///
    /// [`AcquireError`]; nothing stays behind.
    ///
    /// # Panics
    ///
    /// In a task of Tokio.
    pub fn try_acquire(self) -> Result<TryAcquired<LockGuard>, AcquireError> {
        let tried = self.runtime.block_on(self.request.try_acquire())?;
        Ok(tried.map(|guard| LockGuard::new(guard, self.runtime)))
    }

    /// Acquires the lock as a ticket with this `lease`, and returns its fencing token too. Waits
    /// for its turn. See [`clerk::Clerk::acquire_ticket`].
    ///
    /// # Errors
    ///
    /// [`AcquireError`]; nothing stays behind.
    ///
    /// # Panics
    ///
    /// In a task of Tokio.
    pub fn acquire_ticket(self, lease: Duration) -> Result<(Ticket, Token), AcquireError> {
        self.runtime.block_on(self.request.acquire_ticket(lease))
    }

    /// Acquires the lock as a ticket if nobody holds it or waits for it. Does not wait.
    ///
    /// # Errors
    ///
    /// [`AcquireError`]; nothing stays behind.
    ///
    /// # Panics
    ///
    /// In a task of Tokio.
    pub fn try_acquire_ticket(
        self,
        lease: Duration,
    ) -> Result<TryAcquired<(Ticket, Token)>, AcquireError> {
        self.runtime
            .block_on(self.request.try_acquire_ticket(lease))
    }

    /// Acquires the lock as [`acquire`](Self::acquire) does, and waits through outages and lost
    /// sessions. See [`clerk::Clerk::campaign`].
    ///
    /// # Errors
    ///
    /// [`AcquireError`], but neither `SessionLost` nor `Ended`; nothing stays behind.
    ///
    /// # Panics
    ///
    /// In a task of Tokio.
    pub fn campaign(self) -> Result<LockGuard, AcquireError> {
        let guard = self.runtime.block_on(self.request.campaign())?;
        Ok(LockGuard::new(guard, self.runtime))
    }
}
