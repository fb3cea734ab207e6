//! The public ways to request an owned lock.

use std::fmt;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::acquire::AcquireTerms;
use super::guard::{LockGuard, TryAcquired};
use crate::clerk::call::backoff::jittered;
use crate::clerk::error::{AcquireError, WithLockError};
use crate::clerk::{Clerk, IntoLockName, checked};
use crate::config::REDIAL_DELAY_MAX;
use crate::service::LockMode;
use crate::types::{LockName, LockValue, NameError};

impl Clerk {
    /// Waits for its turn, runs `work` as the only owner of `name`, and releases the lock.
    ///
    /// Returns the output of `work`, which ran under the lock from beginning to end. If the lock is
    /// lost first, `work` is dropped at its current await. [`request`](Self::request) sets options,
    /// such as a timeout, and [`with_guard_blocking`](Self::with_guard_blocking) is for work that
    /// blocks its thread.
    ///
    /// Neither a loss nor a cancellation stops tasks that `work` has spawned, a computation without
    /// an await, or a process that is suspended. If a late write does harm, send the guard's
    /// [`token`](LockGuard::token) with each write: see [`fencing`](crate::fencing).
    ///
    /// Commit a database transaction inside `work`, or the next holder may read before the commit.
    /// A cancellation does not recall a commit that was sent. So where a caller can be cancelled,
    /// as a request handler can, spawn [`LockGuard::with_guard`] instead.
    ///
    /// # Examples
    ///
    /// To use `?` in the closure, name the type of its error. The outer result is then that of the
    /// lock, and the inner one is yours:
    ///
    /// ```no_run
    /// # use std::io;
    /// # use lockservice::{Clerk, Token};
    /// # async fn read() -> io::Result<u64> { Ok(0) }
    /// # async fn write(count: u64, token: Token) -> io::Result<()> { Ok(()) }
    /// # async fn example(clerk: Clerk) -> Result<(), Box<dyn std::error::Error>> {
    /// let counted = clerk.with_guard("counter", async |guard| -> io::Result<u64> {
    ///     let count = read().await? + 1;
    ///     write(count, guard.token()).await?;
    ///     Ok(count)
    /// });
    /// println!("the count is {}", counted.await??);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// If the compiler says "implementation of `AsyncFnOnce` is not general enough", look for two
    /// causes. A closure in a `let` must name its argument's type: `async |guard: &LockGuard| ..`.
    /// And `async` belongs before the arguments, so write `async |_| { .. }`, and not this:
    ///
    /// ```compile_fail
    /// # async fn example(clerk: lockservice::Clerk) {
    /// let _ = clerk.with_guard("counter", |_| async {}).await;
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`WithLockError`]. If `work` returns after the loss, its output is dropped. It is no error
    /// if no server confirms the release, which is then retried in the background.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime, and if `work` panics; then the lock is released in the background.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, so is `work`, at its current await. The lock is then released in
    /// the background.
    pub async fn with_guard<T>(
        &self,
        name: impl IntoLockName,
        work: impl AsyncFnOnce(&LockGuard) -> T,
    ) -> Result<T, WithLockError> {
        self.request(name).with_guard(work).await
    }

    /// Acquires `name` as its only owner. Waits for its turn, first come, first served.
    ///
    /// The lock is held until the [`LockGuard`] is released or dropped, or is lost. It is not
    /// reentrant: tasks of one clerk exclude each other as different clerks do.
    ///
    /// The requests of one clerk for one name join its queue in the order of their first polls on a
    /// runtime, except those that are retried, as in a failover. If they time out so often that
    /// grants are wasted, a request may inherit the place of an earlier one of the same clerk.
    ///
    /// There is no time limit; [`request`](Self::request) can set one. Without one it waits for
    /// ever for an unowned lock that nobody unlocks, and for a lock that its own task holds. If
    /// this clerk has locked the lock, or the same task holds it, a warning says so at once
    /// (`tracing`). That is no error, because another task may release the lock.
    ///
    /// # Errors
    ///
    /// [`AcquireError`]; nothing stays behind.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    ///
    /// # Cancel safety
    ///
    /// Safe: a lock or queue entry that it has is released in the background.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use lockservice::Clerk;
    /// # async fn work(token: u64) {}
    /// # async fn example(clerk: Clerk) -> Result<(), Box<dyn std::error::Error>> {
    /// let guard = clerk.acquire("jobs/nightly").await?;
    /// guard.with_guard(async |guard| work(guard.token().0).await).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn acquire(
        &self,
        name: impl TryInto<LockName, Error: Into<NameError>>,
    ) -> Result<LockGuard, AcquireError> {
        self.request(name).acquire().await
    }

    /// Returns a request for `name`, to acquire it in another way: shared, with permits, or within
    /// a time limit.
    ///
    /// # Examples
    ///
    /// A request handler should limit its wait. If one deadline covers both the wait and the work,
    /// as a timeout layer does, then under overload each handler gets the lock too late to finish.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use lockservice::{Clerk, LockGuard, Token};
    /// # use tokio_util::task::TaskTracker;
    /// # async fn book(token: Token) {}
    /// # async fn status(clerk: Clerk, tasks: TaskTracker) -> u16 {
    /// let request = clerk.request("account/7").timeout(Duration::from_secs(2));
    /// let guard = match request.acquire().await {
    ///     Ok(guard) => guard,
    ///     Err(error) if error.is_timeout() => return 409, // others hold it
    ///     Err(_) => return 503,
    /// };
    /// // In a task of its own, the work finishes under the lock even if the handler is dropped.
    /// let work = async |guard: &LockGuard| book(guard.token()).await;
    /// match tasks.spawn(guard.with_guard(work)).await {
    ///     Ok(Ok(())) => 200,
    ///     _ => 500, // the lock was lost, or the work has panicked
    /// }
    /// # }
    /// ```
    pub fn request(&self, name: impl TryInto<LockName, Error: Into<NameError>>) -> LockRequest {
        LockRequest {
            clerk: self.clone(),
            name: checked(name),
            terms: AcquireTerms::new(),
        }
    }

    /// Acquires `name` as its only owner if nobody holds the lock or waits for it. Does not wait.
    ///
    /// **Check the result.** `let _guard = clerk.try_acquire(name).await?` compiles, but continues
    /// even if others hold the lock: see [`TryAcquired`].
    ///
    /// The servers' answer takes at most [`ClerkBuilder::timeout`](crate::clerk::ClerkBuilder::timeout).
    ///
    /// # Errors
    ///
    /// [`AcquireError`]; nothing stays behind.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    ///
    /// # Cancel safety
    ///
    /// Safe: the lock, if it was granted, is released in the background.
    pub async fn try_acquire(
        &self,
        name: impl TryInto<LockName, Error: Into<NameError>>,
    ) -> Result<TryAcquired, AcquireError> {
        self.request(name).try_acquire().await
    }

    /// Campaigns for the leadership `name` until it is elected. The holder of the lock of that name
    /// is the leader, and the [`token`](LockGuard::token) of its guard is the term.
    ///
    /// This is [`acquire`](Self::acquire) for candidates that do not give up: if the queue entry is
    /// lost with its session, the candidate queues again, behind those who wait by then. A leader
    /// stops leading when its guard is [`lost`](LockGuard::lost), resigns by
    /// [`release`](LockGuard::release), and learns by [`contended`](LockGuard::contended) that
    /// there is another candidate.
    ///
    /// It waits through outages and overload of any length. If the servers may be down when the
    /// program starts, create the clerk with
    /// [`connect_lazily`](crate::clerk::ClerkBuilder::connect_lazily).
    ///
    /// # Errors
    ///
    /// [`AcquireError`] if waiting cannot help, or a time limit has passed; nothing stays behind.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    ///
    /// # Cancel safety
    ///
    /// Safe: a lock or queue entry that it has is released in the background.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use lockservice::{Clerk, Token};
    /// # async fn lead(term: Token) {}
    /// # async fn example(clerk: Clerk) -> Result<(), Box<dyn std::error::Error>> {
    /// loop {
    ///     let leadership = clerk.campaign("scheduler/leader").await?;
    ///     match leadership.with_guard(async |guard| lead(guard.token()).await).await {
    ///         Ok(()) => return Ok(()),
    ///         Err(error) => eprintln!("deposed: {error}"),
    ///     }
    /// }
    /// # }
    /// ```
    pub async fn campaign(
        &self,
        name: impl TryInto<LockName, Error: Into<NameError>>,
    ) -> Result<LockGuard, AcquireError> {
        self.request(name).campaign().await
    }
}

/// A request for an owned lock. [`Clerk::request`] creates it.
#[derive(Clone)]
#[must_use = "nothing happens before `acquire`, `try_acquire` or `campaign`"]
pub struct LockRequest {
    pub(super) clerk: Clerk,
    pub(super) name: Result<LockName, NameError>,
    pub(super) terms: AcquireTerms,
}

impl fmt::Debug for LockRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LockRequest")
            .field("name", &self.name)
            .field("mode", &self.terms.mode)
            .field("timeout", &self.terms.timeout)
            .finish_non_exhaustive()
    }
}

impl LockRequest {
    /// Lets others hold the lock as well, if they share it too.
    pub const fn shared(mut self) -> Self {
        self.terms.mode = Some(LockMode::Shared);
        self
    }

    /// Lets at most `permits` guards hold the lock at once, this one included. Guards of the same
    /// clerk count separately. One permit is as exclusive as the default.
    ///
    /// All requests for a lock should name the same number. If they differ, the smallest number
    /// among the holders and the next waiter applies, so no guard shares the lock with more
    /// holders than it asked for. The queue keeps its order: a waiter with a smaller number delays
    /// those behind it.
    ///
    /// Each holder has its own guard and token. A newer token does not mean that older holders are
    /// gone, so use a gate of [`fencing`](crate::fencing) only with locks that one guard holds
    /// alone.
    pub const fn permits(mut self, permits: u32) -> Self {
        self.terms.set_permits(permits);
        self
    }

    /// Takes `weight` of the [`permits`](Self::permits) at once. Default: 1.
    ///
    /// The queue keeps its order, so lighter requests do not starve a heavy one. A weight of 0, or
    /// above the permits, fails with [`AcquireError::InvalidWeight`].
    pub const fn weight(mut self, weight: u32) -> Self {
        self.terms.weight = weight;
        self
    }

    /// Publishes up to 1 KiB of text with the request, such as a leader's address. Default: none.
    ///
    /// Everybody who may inspect the lock can read it. It ends with the acquisition, and
    /// [`LockGuard::set_value`] replaces it. A longer one fails with
    /// [`AcquireError::InvalidValue`].
    pub fn value(mut self, value: impl Into<String>) -> Self {
        self.terms.value = Some(LockValue::new(value.into()));
        self
    }

    /// Limits how long the request waits for the lock. Default: no limit.
    ///
    /// The time counts from the first poll. A limit of zero makes a try, which fails with
    /// [`AcquireError::TimedOut`] if the lock is held, and gives the servers 2 s to answer. Any
    /// other limit includes their answer, so one below a round trip fails even for a free lock: see
    /// [`queue_timeout`](Self::queue_timeout).
    ///
    /// The servers' answer to the request itself always takes at most
    /// [`ClerkBuilder::timeout`](crate::clerk::ClerkBuilder::timeout). A request that is cut off
    /// from the servers while it is in the queue still ends as [`AcquireError::TimedOut`].
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.terms.timeout = Some(timeout);
        self.terms.limits_reply = true;
        self
    }

    /// Limits how long the lock is held, so that a holder that hangs gives it up. Default: no
    /// limit.
    ///
    /// The time counts from the grant. When it ends, the guard is [lost](LockGuard::lost) with
    /// [`LossReason::HeldTooLong`](crate::clerk::LossReason::HeldTooLong). The lock is released
    /// when the guard is dropped, and otherwise a second later, even if the program's threads are
    /// blocked (see [`Clerk`]). The clerk's other locks stay held, and so does a lock that is
    /// [retained](LockGuard::retain) for longer.
    ///
    /// The clerk enforces the limit, not the servers. If the process dies, the lock stays held
    /// until its [lease](crate::clerk::ClerkBuilder::lease) ends.
    ///
    /// Work that hangs may wake up while another holder works. Only its
    /// [`token`](LockGuard::token) stops it then: see [`fencing`](crate::fencing).
    ///
    /// A time of zero fails with [`AcquireError::ZeroAtMost`], and a request for a ticket with
    /// [`AcquireError::AtMostOnTicket`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # async fn report(token: lockservice::Token) {}
    /// # async fn example(clerk: lockservice::Clerk) -> Result<(), lockservice::Error> {
    /// let request = clerk.request("reports/nightly").at_most(Duration::from_mins(30));
    /// request.with_guard(async |guard| report(guard.token()).await).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub const fn at_most(mut self, time: Duration) -> Self {
        self.terms.at_most = Some(time);
        self
    }

    /// Limits only the wait for other holders, in place of [`timeout`](Self::timeout). The servers
    /// have the clerk's whole timeout to reply, so a free lock is taken however short the limit is,
    /// and the request can take longer than the limit.
    pub const fn queue_timeout(mut self, timeout: Duration) -> Self {
        self.terms.timeout = Some(timeout);
        self.terms.limits_reply = false;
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
    /// Outside a Tokio runtime.
    ///
    /// # Cancel safety
    ///
    /// Safe: a lock or queue entry that it has is released in the background.
    pub async fn acquire(self) -> Result<LockGuard, AcquireError> {
        let request = self.terms.begin(self.clerk)?;
        request.acquire(&self.name?).await
    }

    /// Acquires the lock if nobody holds it or waits for it. Does not wait.
    ///
    /// # Errors
    ///
    /// [`AcquireError`]; nothing stays behind.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    ///
    /// # Cancel safety
    ///
    /// Safe: the lock, if it was granted, is released in the background.
    pub async fn try_acquire(self) -> Result<TryAcquired, AcquireError> {
        let request = self.terms.begin(self.clerk)?;
        request.try_acquire(&self.name?).await
    }

    /// Campaigns until it holds the lock: like [`acquire`](Self::acquire), but if the queue entry
    /// is lost with its session, or the servers are unavailable, it queues again, within the same
    /// time limit. See [`Clerk::campaign`].
    ///
    /// # Errors
    ///
    /// [`AcquireError`] if waiting cannot help, or a time limit has passed; nothing stays behind.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    ///
    /// # Cancel safety
    ///
    /// Safe: a lock or queue entry that it has is released in the background.
    pub async fn campaign(self) -> Result<LockGuard, AcquireError> {
        let request = self.terms.begin(self.clerk)?;
        let name = self.name?;
        loop {
            match request.acquire(&name).await {
                Err(AcquireError::SessionLost | AcquireError::Ended) => {}
                Err(AcquireError::Unavailable(reason)) if reason.is_outage() => {
                    let retry_at = Instant::now() + jittered(REDIAL_DELAY_MAX);
                    if request.limit.is_some_and(|it| it.deadline <= retry_at) {
                        return Err(reason.into());
                    }
                    tracing::warn!("still campaigning for {name:?}: {reason}");
                    sleep_until(retry_at).await;
                }
                elected => return elected,
            }
        }
    }
}
