//! Work that runs only while a lock is held.

use futures::future::join_all;

use super::all::AllRequest;
use super::error::{LossReason, ReleaseError, WithLockError};
use super::guard::{LockGuard, LockGuards};
use super::request::LockRequest;
use super::{Clerk, IntoLockName};
use crate::types::{LockName, NameError};

impl Clerk {
    /// Acquires `name` as its only owner, runs `work` while the lock is held, and releases it.
    ///
    /// Waits for its turn, as [`acquire`](Self::acquire) does. Returns the output of `work`, which
    /// ran under the lock from beginning to end. If the lock is lost first, `work` is dropped at
    /// its current await.
    ///
    /// The loss does not stop tasks that `work` has spawned, a computation without an await, or a
    /// process that is suspended. If a late write does harm, use [`with_guard`](Self::with_guard)
    /// and send the [`token`](LockGuard::token) with each write: see [`fencing`](crate::fencing).
    ///
    /// # Errors
    ///
    /// [`WithLockError`]. If `work` returns after the loss, its output is dropped.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime, and if `work` panics; then the lock is released in the background.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, so is `work`, at its current await. The lock is then released in
    /// the background.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use lockservice::Clerk;
    /// # async fn rebuild(index: &str) -> u32 { 0 }
    /// # async fn example(clerk: Clerk) -> Result<(), Box<dyn std::error::Error>> {
    /// let documents = clerk.with_lock("index/rebuild", async {
    ///     rebuild("products").await
    /// });
    /// println!("{} documents", documents.await?);
    /// # Ok(())
    /// # }
    /// ```
    pub async fn with_lock<T>(
        &self,
        name: impl TryInto<LockName, Error: Into<NameError>>,
        work: impl Future<Output = T>,
    ) -> Result<T, WithLockError> {
        self.request(name).with_lock(work).await
    }

    /// Like [`with_lock`](Self::with_lock), for work that needs the guard, as for its token.
    ///
    /// # Errors
    ///
    /// [`WithLockError`].
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime, and if `work` panics.
    ///
    /// # Cancel safety
    ///
    /// As [`Clerk::with_lock`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use lockservice::{Clerk, Token};
    /// # async fn write(token: Token) {}
    /// # async fn example(clerk: Clerk) -> Result<(), lockservice::Error> {
    /// clerk.with_guard("report", async |guard| write(guard.token()).await).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn with_guard<T>(
        &self,
        name: impl IntoLockName,
        work: impl AsyncFnOnce(&LockGuard) -> T,
    ) -> Result<T, WithLockError> {
        self.request(name).with_guard(work).await
    }
}

impl LockRequest {
    /// Acquires the lock, runs `work` while it is held, and releases it.
    ///
    /// See [`Clerk::with_lock`]. [`timeout`](Self::timeout) limits the wait for the lock, not the
    /// work.
    ///
    /// # Errors
    ///
    /// [`WithLockError`].
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime, and if `work` panics.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, so is `work`, at its current await. The lock is then released in
    /// the background.
    pub async fn with_lock<T>(self, work: impl Future<Output = T>) -> Result<T, WithLockError> {
        let guard = self.acquire().await?;
        let output = unless(guard.lost(), work).await?;
        guard.release_after_work().await.map(|()| output)
    }

    /// Like [`with_lock`](Self::with_lock), for work that needs the guard, as for its token.
    ///
    /// # Errors
    ///
    /// [`WithLockError`].
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime, and if `work` panics.
    ///
    /// # Cancel safety
    ///
    /// As [`Clerk::with_lock`].
    pub async fn with_guard<T>(
        self,
        work: impl AsyncFnOnce(&LockGuard) -> T,
    ) -> Result<T, WithLockError> {
        let guard = self.acquire().await?;
        let output = unless(guard.lost(), work(&guard)).await?;
        guard.release_after_work().await.map(|()| output)
    }
}

impl AllRequest {
    /// Acquires all of the locks, runs `work` while all are held, and releases them. See
    /// [`Clerk::with_lock`].
    ///
    /// # Errors
    ///
    /// [`WithLockError`].
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime, and if `work` panics.
    ///
    /// # Cancel safety
    ///
    /// As [`Clerk::with_lock`].
    pub async fn with_guards<T>(
        self,
        work: impl AsyncFnOnce(&LockGuards) -> T,
    ) -> Result<T, WithLockError> {
        let guards = self.acquire().await?;
        let output = unless(guards.lost(), work(&guards)).await?;
        guards.release_after_work().await.map(|()| output)
    }
}

async fn unless<T>(
    lost: impl Future<Output = LossReason>,
    work: impl Future<Output = T>,
) -> Result<T, WithLockError> {
    tokio::select! {
        biased;
        reason = lost => Err(WithLockError::Lost(reason)),
        output = work => Ok(output),
    }
}

impl LockGuards {
    /// Releases the locks. Errors if one of them may not have been held until now.
    pub(crate) async fn release_after_work(self) -> Result<(), WithLockError> {
        let released = join_all(self.into_iter().map(LockGuard::release_after_work)).await;
        released.into_iter().collect()
    }
}

impl LockGuard {
    /// Releases the lock. Errors if it may not have been held until now.
    ///
    /// It is no error if no server answers: the lock was held, and the release is retried in the
    /// background.
    pub(crate) async fn release_after_work(self) -> Result<(), WithLockError> {
        if let Some(reason) = self.loss() {
            return Err(WithLockError::Lost(reason));
        }
        match self.release().await {
            Err(error) if !error.was_held() => Err(match error {
                ReleaseError::Lost(reason) => WithLockError::Lost(reason),
                _ => WithLockError::NotHeld,
            }),
            Ok(()) | Err(_) => Ok(()),
        }
    }
}
