//! Acquires several owned locks: all of them, or none.
//!
//! Every client acquires the locks in the order of their names. This global lock order prevents a
//! deadlock between two requests with locks in common.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::Instant;

use super::acquire::{AcquireTerms, TimedRequest};
use super::guard::{LockGuard, LockGuards, TryAcquired};
use crate::clerk::error::{AcquireError, Unavailable};
use crate::clerk::{Clerk, checked};
use crate::service::LockMode;
use crate::types::{LockName, NameError};

impl Clerk {
    /// Acquires all of `names`, each as its only owner, or none. Waits for them. A repeated name
    /// counts once; the guards are in the order of their names.
    ///
    /// There is no time limit, as for [`acquire`](Self::acquire);
    /// [`request_all`](Self::request_all) can set one.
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
    pub async fn acquire_all<N>(
        &self,
        names: impl IntoIterator<Item = N>,
    ) -> Result<LockGuards, AcquireError>
    where
        N: TryInto<LockName, Error: Into<NameError>>,
    {
        self.request_all(names).acquire().await
    }

    /// Returns a request for all of `names`, to acquire them in another way: shared, with permits,
    /// or within a time limit.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use lockservice::Clerk;
    /// # async fn example(clerk: Clerk) -> Result<(), Box<dyn std::error::Error>> {
    /// let accounts = clerk.request_all(["account/7", "account/3"]);
    /// let guards = accounts.timeout(Duration::from_secs(5)).acquire().await?;
    /// let token = guards.by_name("account/7").expect("it was requested").token();
    /// # Ok(())
    /// # }
    /// ```
    pub fn request_all<N>(&self, names: impl IntoIterator<Item = N>) -> AllRequest
    where
        N: TryInto<LockName, Error: Into<NameError>>,
    {
        AllRequest {
            clerk: self.clone(),
            names: names.into_iter().map(checked).collect(),
            terms: AcquireTerms::new(),
        }
    }
}

/// A request for several owned locks, all of them or none. [`Clerk::request_all`] creates it.
///
/// A repeated name counts once. The locks are acquired one after another in the order of their
/// names, not in the order given, so two callers never wait for each other. Locks that are acquired
/// stay held while the request waits for the others.
#[derive(Clone)]
#[must_use = "nothing happens before `acquire` or `try_acquire`"]
pub struct AllRequest {
    pub(super) clerk: Clerk,
    names: Result<BTreeSet<LockName>, NameError>,
    terms: AcquireTerms,
}

impl fmt::Debug for AllRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AllRequest")
            .field("locks", &self.names.as_ref().map(BTreeSet::len))
            .field("first", &self.names.iter().flatten().next())
            .field("timeout", &self.terms.timeout)
            .finish_non_exhaustive()
    }
}

impl AllRequest {
    /// Lets others hold the locks as well, if they share them too.
    pub const fn shared(mut self) -> Self {
        self.terms.mode = Some(LockMode::Shared);
        self
    }

    /// Lets at most `permits` sessions hold each of the locks at once, this holder included. See
    /// [`LockRequest::permits`](crate::clerk::LockRequest::permits).
    pub const fn permits(mut self, permits: u32) -> Self {
        self.terms.set_permits(permits);
        self
    }

    /// Limits how long the request waits for all of the locks together. Default: no limit.
    ///
    /// The servers' answer for each lock always takes at most
    /// [`ClerkBuilder::timeout`](crate::clerk::ClerkBuilder::timeout).
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.terms.timeout = Some(timeout);
        self.terms.limits_reply = true;
        self
    }

    /// Limits only the wait for other holders. See
    /// [`LockRequest::queue_timeout`](crate::clerk::LockRequest::queue_timeout).
    pub const fn queue_timeout(mut self, timeout: Duration) -> Self {
        self.terms.timeout = Some(timeout);
        self.terms.limits_reply = false;
        self
    }

    /// Limits how long the locks are held, from the last grant on. Default: no limit. See
    /// [`LockRequest::at_most`](crate::clerk::LockRequest::at_most).
    pub const fn at_most(mut self, time: Duration) -> Self {
        self.terms.at_most = Some(time);
        self
    }

    /// Acquires all of the locks. Waits for the turn of each. The guards are in the order of their
    /// names.
    ///
    /// # Errors
    ///
    /// [`AcquireError`] of the first lock that was not acquired, or that was lost while the request
    /// waited for the others. Nothing stays behind.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    ///
    /// # Cancel safety
    ///
    /// Safe: a lock or queue entry that it has is released in the background.
    pub async fn acquire(self) -> Result<LockGuards, AcquireError> {
        let mut request = self.terms.begin(self.clerk)?.for_all();
        let mut guards = Vec::new();
        let mut losses = FuturesUnordered::new();
        let mut names = self.names?;
        while let Some(name) = names.pop_first() {
            request.later_locks = names.len().try_into().unwrap_or(u16::MAX);
            let begun = Instant::now();
            let acquired = tokio::select! {
                biased;
                Some(Some(reason)) = losses.next() => Err(AcquireError::from(reason)),
                guard = request.acquire(&name) => guard,
            };
            let guard = acquired.map_err(|error| true_cause(&request, &guards, begun, error))?;
            let view = guard.acquisition.view();
            losses.push(async move { view.lost().await });
            guards.push(guard);
        }
        all_held(guards)
    }

    /// Acquires all of the locks if nobody holds one of them or waits for it, otherwise none. Does
    /// not wait. The guards are in the order of their names.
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
    pub async fn try_acquire(self) -> Result<TryAcquired<LockGuards>, AcquireError> {
        let request = self.terms.begin(self.clerk)?.for_all();
        let mut guards = Vec::new();
        for name in self.names? {
            let begun = Instant::now();
            let tried = request.try_acquire(&name).await;
            match tried.map_err(|error| true_cause(&request, &guards, begun, error))? {
                TryAcquired::Acquired(guard) => guards.push(guard),
                TryAcquired::Held => return Ok(TryAcquired::Held),
            }
        }
        all_held(guards).map(TryAcquired::Acquired)
    }
}

/// Checks the guards once more: one may have been lost while the last lock was acquired in another
/// session.
fn all_held(guards: Vec<LockGuard>) -> Result<LockGuards, AcquireError> {
    match guards.iter().find_map(LockGuard::loss) {
        None => Ok(LockGuards::new(guards)),
        Some(reason) => Err(reason.into()),
    }
}

/// Replaces an `error` that blames the servers, if the locks that are `held` had used most of the
/// time limit when the failed step was `begun`.
fn true_cause(
    request: &TimedRequest,
    held: &[LockGuard],
    begun: Instant,
    error: AcquireError,
) -> AcquireError {
    let ended = request.ended_limit(&error);
    let Some(limit) = ended.filter(|limit| begun - limit.now > limit.after / 2) else {
        return error;
    };
    match held.iter().rfind(|guard| guard.acquisition.was_queued) {
        Some(guard) => AcquireError::TimedOut {
            name: guard.name().clone(),
            after: limit.after,
            is_own: false,
        },
        None => Unavailable::Backlogged { after: limit.after }.into(),
    }
}
