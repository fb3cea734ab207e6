//! Any one of several owned locks, for threads.

use std::sync::Arc;
use std::time::Duration;

use super::runtime::RuntimeThread;
use super::{Clerk, LockGuard};
use crate::clerk::{self, AcquireError, IntoLockName, TryAcquired, WithLockError};
use crate::types::{LockName, Ticket, Token};

impl Clerk {
    /// Acquires exactly one of `names` as its only owner. Waits until one is free. See
    /// [`clerk::Clerk::acquire_any`].
    ///
    /// # Errors
    ///
    /// [`AcquireError`]; nothing stays behind.
    ///
    /// # Panics
    ///
    /// In a task of Tokio.
    pub fn acquire_any(
        &self,
        names: impl IntoIterator<Item: IntoLockName>,
    ) -> Result<LockGuard, AcquireError> {
        self.request_any(names).acquire()
    }

    /// Returns a request for any one of `names`, to acquire it without waiting, or within a time
    /// limit.
    pub fn request_any(&self, names: impl IntoIterator<Item: IntoLockName>) -> AnyRequest {
        AnyRequest {
            request: self.clerk.request_any(names),
            runtime: self.runtime.clone(),
        }
    }
}

/// A request for any one of several exclusive locks. [`Clerk::request_any`] creates it.
#[derive(Debug, Clone)]
#[must_use = "nothing happens before `acquire` or `try_acquire`"]
pub struct AnyRequest {
    request: clerk::AnyRequest,
    runtime: Arc<RuntimeThread>,
}

impl AnyRequest {
    /// Publishes `value` with the lock. See [`clerk::LockRequest::value`].
    pub fn value(mut self, value: impl Into<String>) -> Self {
        self.request = self.request.value(value);
        self
    }

    /// Limits how long the request waits. Default: no limit.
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
    /// limit. See [`clerk::AnyRequest::at_most`].
    pub fn at_most(mut self, time: Duration) -> Self {
        self.request = self.request.at_most(time);
        self
    }

    /// Acquires one of the locks. Waits until one is free.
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

    /// Acquires one of the locks, runs `work`, and releases the lock. See [`Clerk::with_lock`].
    ///
    /// # Errors
    ///
    /// [`WithLockError`].
    ///
    /// # Panics
    ///
    /// In a task of Tokio, and if `work` panics.
    pub fn with_lock<T>(self, work: impl FnOnce(&LockGuard) -> T) -> Result<T, WithLockError> {
        self.acquire()?.work(work)
    }

    /// Acquires the first of the locks that nobody holds or waits for. Does not wait.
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

    /// Acquires one of the locks as a ticket with this `lease`. Returns the ticket, the fencing
    /// token, and the name of the lock. See [`clerk::AnyRequest::acquire_ticket`].
    ///
    /// # Errors
    ///
    /// [`AcquireError`]; nothing stays behind.
    ///
    /// # Panics
    ///
    /// In a task of Tokio.
    pub fn acquire_ticket(
        self,
        lease: Duration,
    ) -> Result<(Ticket, Token, LockName), AcquireError> {
        self.runtime.block_on(self.request.acquire_ticket(lease))
    }

    /// Acquires the first of the locks that nobody holds or waits for as a ticket. Does not wait.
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
    ) -> Result<TryAcquired<(Ticket, Token, LockName)>, AcquireError> {
        self.runtime
            .block_on(self.request.try_acquire_ticket(lease))
    }
}
