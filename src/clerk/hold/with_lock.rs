//! Work that runs only while a lock is held.

use std::panic::resume_unwind;
use std::slice;
use std::sync::Arc;

use futures::future::join_all;
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;

use super::all::AllRequest;
use super::any::AnyRequest;
use super::guard::{LockGuard, LockGuards};
use super::request::LockRequest;
use super::ticket::TicketGuard;
use crate::clerk::call::driven::Driven;
use crate::clerk::error::{AcquireError, LossReason, ReleaseError, WithLockError};
use crate::clerk::shared::Shared;
use crate::clerk::{Clerk, IntoLockName};
use crate::types::{LockName, NameError};

impl Clerk {
    /// Acquires `name` as its only owner, runs `work` while the lock is held, and releases it.
    ///
    /// Waits for its turn, as [`acquire`](Self::acquire) does. Returns the output of `work`, which
    /// ran under the lock from beginning to end. If the lock is lost first, `work` is dropped at
    /// its current await.
    ///
    /// **`work` must not be running already.** `tokio::spawn(..)` and `spawn_blocking(..)` start at
    /// once, so passing their handle runs the job before the lock is acquired. The closure of
    /// [`with_guard`](Self::with_guard) is called only after the grant, and
    /// [`with_guard_blocking`](Self::with_guard_blocking) is for blocking work.
    ///
    /// Neither a loss nor a cancellation stops tasks that `work` has spawned, a computation without
    /// an await, or a process that is suspended. If a late write does harm, send the guard's
    /// [`token`](LockGuard::token) with each write: see [`fencing`](crate::fencing).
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

    /// Acquires `name` as its only owner, then calls `work` with the guard, and releases the lock
    /// when that has finished. If the lock is lost first, the work is dropped at its current await,
    /// as in [`with_lock`](Self::with_lock).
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

    /// Acquires `name` as its only owner, runs `work` on one of Tokio's blocking threads, and
    /// releases the lock when `work` returns.
    ///
    /// Use it instead of `spawn_blocking` under a lock. Nothing can stop a thread, so the thread
    /// owns the guard: the lock stays held if the caller is cancelled, and if `main` returns. Only
    /// a [loss](LockGuard) ends it earlier, which `work` can see in the guard's
    /// [`state`](LockGuard::state).
    ///
    /// # Errors
    ///
    /// [`WithLockError`]. If the lock was lost before `work` returned, its output is dropped.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime, and if `work` panics; then the lock is released in the background.
    ///
    /// # Cancel safety
    ///
    /// Safe: before the grant the request leaves the queue, and after it `work` runs to its end
    /// under the lock.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use lockservice::{Clerk, Token};
    /// # fn compact(token: Token) -> u64 { 0 }
    /// # async fn example(clerk: Clerk) -> Result<(), lockservice::Error> {
    /// let freed = clerk.with_guard_blocking("store", |guard| compact(guard.token())).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn with_guard_blocking<T: Send + 'static>(
        &self,
        name: impl IntoLockName,
        work: impl FnOnce(&LockGuard) -> T + Send + 'static,
    ) -> Result<T, WithLockError> {
        self.request(name).with_guard_blocking(work).await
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
        self.acquire().await?.work(work).await
    }

    /// Acquires the lock, runs `work` on one of Tokio's blocking threads, and releases the lock
    /// when `work` returns. See [`Clerk::with_guard_blocking`].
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
    /// As [`Clerk::with_guard_blocking`].
    pub async fn with_guard_blocking<T: Send + 'static>(
        self,
        work: impl FnOnce(&LockGuard) -> T + Send + 'static,
    ) -> Result<T, WithLockError> {
        let shared = self.clerk.shared.clone();
        on_thread(shared, self.acquire().await?, work).await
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

    /// Acquires all of the locks, runs `work` on one of Tokio's blocking threads, and releases them
    /// when `work` returns. See [`Clerk::with_guard_blocking`].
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
    /// As [`Clerk::with_guard_blocking`].
    pub async fn with_guards_blocking<T: Send + 'static>(
        self,
        work: impl FnOnce(&LockGuards) -> T + Send + 'static,
    ) -> Result<T, WithLockError> {
        let shared = self.clerk.shared.clone();
        on_thread(shared, self.acquire().await?, work).await
    }
}

impl AnyRequest {
    /// Acquires one of the locks, runs `work` while it is held, and releases it. See
    /// [`Clerk::with_guard`].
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
        self.acquire().await?.work(work).await
    }

    /// Acquires one of the locks, runs `work` on one of Tokio's blocking threads, and releases the
    /// lock when `work` returns. See [`Clerk::with_guard_blocking`].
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
    /// As [`Clerk::with_guard_blocking`].
    pub async fn with_guard_blocking<T: Send + 'static>(
        self,
        work: impl FnOnce(&LockGuard) -> T + Send + 'static,
    ) -> Result<T, WithLockError> {
        let shared = self.clerk.shared.clone();
        on_thread(shared, self.acquire().await?, work).await
    }
}

impl TicketGuard {
    /// Runs `work` while the lock is held, and releases it. See [`Clerk::with_guard`].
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
        work: impl AsyncFnOnce(&Self) -> T,
    ) -> Result<T, WithLockError> {
        let output = unless(self.lost(), work(&self)).await?;
        self.into_lock().release_after_work().await.map(|()| output)
    }

    /// Runs `work` on one of Tokio's blocking threads, and releases the lock when `work` returns.
    /// See [`Clerk::with_guard_blocking`].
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
    /// As [`Clerk::with_guard_blocking`].
    pub async fn with_guard_blocking<T: Send + 'static>(
        self,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> Result<T, WithLockError> {
        on_thread(self.lock().acquisition.shared().clone(), self, work).await
    }
}

/// A guard of one lock or several.
trait Guards: Send + 'static {
    fn guards(&self) -> &[LockGuard];
    fn into_guards(self) -> LockGuards;
}

impl Guards for LockGuards {
    fn guards(&self) -> &[LockGuard] {
        self
    }

    fn into_guards(self) -> Self {
        self
    }
}

impl Guards for LockGuard {
    fn guards(&self) -> &[Self] {
        slice::from_ref(self)
    }

    fn into_guards(self) -> LockGuards {
        LockGuards::new(vec![self])
    }
}

impl Guards for TicketGuard {
    fn guards(&self) -> &[LockGuard] {
        self.lock().guards()
    }

    fn into_guards(self) -> LockGuards {
        self.into_lock().into_guards()
    }
}

/// Runs `work` on a blocking thread that owns the locks, and begins their release by itself.
async fn on_thread<G: Guards, T: Send + 'static>(
    shared: Arc<Shared>,
    held: G,
    work: impl FnOnce(&G) -> T + Send + 'static,
) -> Result<T, WithLockError> {
    let (finish, finished) = oneshot::channel();
    let output = blocking(move || {
        (held.guards().iter()).try_for_each(LockGuard::begin_on_thread)?;
        let output = work(&held);
        let mut guards = held.into_guards();
        guards.end_work();
        // If the caller is gone, sending fails and drops the guards. Their locks are then released
        // in the background, which does not need the caller's runtime.
        let _ = finish.send(Driven::call(guards.release_after_work()));
        shared.exit.wait_after_shutdown();
        Ok::<_, AcquireError>(output)
    });
    let output = output.await?;
    let release = finished.await.expect("it was sent before the output");
    release.await.map(|()| output)
}

/// Runs `work` on one of Tokio's blocking threads, in the caller's span, and passes a panic on.
pub(super) async fn blocking<T: Send + 'static, E: From<AcquireError> + Send + 'static>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, E> {
    let span = tracing::Span::current();
    match spawn_blocking(move || span.in_scope(work)).await {
        Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
        // The task was cancelled, because a runtime that shuts down starts no blocking task.
        joined => joined.unwrap_or_else(|_| Err(AcquireError::Closed.into())),
    }
}

pub(super) async fn unless<T>(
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
    async fn work<T>(self, work: impl AsyncFnOnce(&Self) -> T) -> Result<T, WithLockError> {
        let output = unless(self.lost(), work(&self)).await?;
        self.release_after_work().await.map(|()| output)
    }

    /// Releases the lock. Errors if it may not have been held until now.
    ///
    /// It is no error if no server answers: the lock was held, and the release is retried in the
    /// background.
    pub(crate) async fn release_after_work(self) -> Result<(), WithLockError> {
        match self.release().await {
            Err(error) if !error.was_held() => Err(match error {
                ReleaseError::Lost(reason) => WithLockError::Lost(reason),
                _ => WithLockError::NotHeld,
            }),
            Ok(()) | Err(_) => Ok(()),
        }
    }
}
