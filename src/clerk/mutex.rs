//! A lock that the tasks of a process hand to each other (lock cohorting: Dice, Marathe and Shavit
//! 2012).
//!
//! The tasks queue at a semaphore with one permit. The first takes an ordinary guard, and each
//! holder leaves that guard for the next task. No task of ours watches a guard that was left. It
//! needs none: the last task to leave the cohort drops it, whether it has held the lock or not.

use std::sync::{Arc, Mutex};
use std::thread::{self, ThreadId};
use std::time::Duration;
use std::{fmt, mem};

use futures::FutureExt as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task;
use tokio::time::Instant;

use super::error::{AcquireError, LossReason, ReleaseError};
use super::single_flight::locked;
use super::{Clerk, GuardState, LockGuard, checked};
use crate::types::{LockName, NameError, Token};

/// How long a process keeps a lock for which others wait. 10 ms: some ten times as long as a
/// cluster on a local network takes to pass it to the next process.
const TURN: Duration = Duration::from_millis(10);

impl Clerk {
    /// Returns a handle for a lock that many tasks of this process want. They hand it to each other
    /// without a round trip: see [`CohortMutex`]. Make one for each name, and clone it.
    ///
    /// # Errors
    ///
    /// [`AcquireError::InvalidName`] if the name is empty or too long.
    pub fn mutex(
        &self,
        name: impl TryInto<LockName, Error: Into<NameError>>,
    ) -> Result<CohortMutex, AcquireError> {
        let cohort = Cohort {
            clerk: self.clone(),
            name: checked(name)?,
            queue: Arc::new(Semaphore::new(1)),
            state: Mutex::default(),
        };
        let (cohort, turn) = (Arc::new(cohort), TURN);
        Ok(CohortMutex { cohort, turn })
    }
}

/// An exclusive lock whose clones share a queue within the process. [`Clerk::mutex`] creates it.
///
/// A holder passes the lock straight to the next task of that queue. The process gives the lock
/// back when no task waits, or after its [turn](Self::turn) if other clients wait. It excludes
/// every other way to hold the same lock, but differs from [`Clerk::acquire`] in two ways:
///
/// - Consecutive holders share one [token](CohortGuard::token).
/// - The order is not strictly first come, first served: a task can overtake other processes.
///
/// # Examples
///
/// ```no_run
/// # async fn example(clerk: lockservice::Clerk) -> Result<(), lockservice::Error> {
/// let ledger = clerk.mutex("ledger")?;
/// let guard = ledger.lock().await?;
/// println!("appending with token {}", guard.token());
/// guard.release().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
#[doc(alias = "Mutex")]
#[must_use = "nothing happens before `lock`"]
pub struct CohortMutex {
    cohort: Arc<Cohort>,
    turn: Duration,
}

/// What the clones of a mutex share.
struct Cohort {
    clerk: Clerk,
    name: LockName,
    queue: Arc<Semaphore>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// How many tasks hold or want the lock.
    members: usize,
    /// The grant that the last holder has left for the next one.
    left: Option<Grant>,
    /// When the last request to the servers began, and its error, if it failed.
    failure: Option<(Instant, AcquireError)>,
    holder: Option<Caller>,
    has_warned: bool,
}

/// A task, or a thread in `block_on`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Caller {
    Task(task::Id),
    Thread(ThreadId),
}

impl Caller {
    fn current() -> Self {
        task::try_id().map_or_else(|| Self::Thread(thread::current().id()), Self::Task)
    }
}

#[derive(Debug)]
struct Grant {
    guard: LockGuard,
    since: Instant,
}

impl CohortMutex {
    /// Sets for how long after a grant the lock still passes between local tasks while other
    /// clients wait; by default 10 ms. No holder is interrupted. A longer turn uses the lock better
    /// if the servers are distant, and makes the others wait longer.
    pub const fn turn(mut self, turn: Duration) -> Self {
        self.turn = turn;
        self
    }

    /// The name of the lock.
    #[must_use]
    pub fn name(&self) -> &LockName {
        &self.cohort.name
    }

    /// Waits for the lock, for any length of time.
    ///
    /// # Errors
    ///
    /// [`AcquireError`], as for [`Clerk::acquire`]. A request that fails also fails the tasks that
    /// were queued when it began, so an outage costs no task more than two timeouts.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    ///
    /// # Cancel safety
    ///
    /// Safe. If this task was asking the servers, the next one asks anew, behind other clients.
    /// A future that is kept but no longer polled still gets the lock, as with `acquire`: drop it.
    pub async fn lock(&self) -> Result<CohortGuard, AcquireError> {
        let (member, called) = (Member::join(self), Instant::now());
        let permit = self.cohort.queue.clone().acquire_owned().await;
        let permit = permit.expect("the semaphore is never closed");
        let left = locked(&self.cohort.state).left.take();
        let grant = match left.filter(|grant| self.may_keep(grant)) {
            Some(grant) => grant,
            None => Box::pin(self.acquire(called)).await?,
        };
        locked(&self.cohort.state).holder = Some(Caller::current());
        Ok(CohortGuard {
            grant: Some(grant),
            _permit: permit,
            member,
        })
    }

    /// Asks the servers, for a task that has been queued since it `called`.
    async fn acquire(&self, called: Instant) -> Result<Grant, AcquireError> {
        let Cohort {
            clerk, name, state, ..
        } = &*self.cohort;
        let failure = locked(state).failure.clone();
        if let Some((_, error)) = failure.filter(|(begun, _)| called <= *begun) {
            return Err(error);
        }
        let begun = Instant::now();
        let acquired = clerk.acquire(name).await;
        locked(state).failure = acquired.as_ref().err().map(|it| (begun, it.clone()));
        let since = Instant::now();
        acquired.map(|guard| Grant { guard, since })
    }

    /// Whether new work may begin under `grant`.
    fn may_keep(&self, Grant { guard, since }: &Grant) -> bool {
        let is_contended = || task::unconstrained(guard.contended()).now_or_never();
        guard.state() == GuardState::Held
            && (since.elapsed() < self.turn || is_contended().is_none())
    }
}

impl fmt::Debug for CohortMutex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CohortMutex")
            .field("name", self.name())
            .field("turn", &self.turn)
            .finish_non_exhaustive()
    }
}

/// Counts a task among those that hold or want the lock, until it is dropped.
#[derive(Debug)]
struct Member(CohortMutex);

impl Member {
    fn join(mutex: &CohortMutex) -> Self {
        let mut state = locked(&mutex.cohort.state);
        state.members += 1;
        let is_holder = state.holder == Some(Caller::current());
        let warns = is_holder && !mem::replace(&mut state.has_warned, true);
        drop(state);
        if warns {
            tracing::warn!(
                "locking {:?} waits for its own task, which holds it: until another task or future \
                 releases it",
                mutex.name()
            );
        }
        Self(mutex.clone())
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        let mut state = locked(&self.0.cohort.state);
        state.members -= 1;
        let unwanted = (state.members == 0).then(|| state.left.take());
        // Dropping a guard can wait, at the end of a runtime.
        drop(state);
        drop(unwanted);
    }
}

/// The turn of one task at a [`CohortMutex`]. Dropping it passes the lock on, or releases it in the
/// background. It is lost as a [`LockGuard`] is, and a lost lock is never passed on.
#[derive(Debug)]
#[must_use = "a guard that is dropped releases its lock"]
pub struct CohortGuard {
    /// None only after the guard has ended.
    grant: Option<Grant>,
    _permit: OwnedSemaphorePermit,
    member: Member,
}

impl CohortGuard {
    const fn guard(&self) -> &LockGuard {
        &self.grant.as_ref().expect("the guard has not ended").guard
    }

    /// The name of the lock.
    #[must_use]
    pub fn name(&self) -> &LockName {
        self.member.0.name()
    }

    /// The fencing token of the grant to this process. The next local holder may have the same one,
    /// so it fences other processes, but not a write that an earlier task has left in flight.
    #[must_use]
    pub const fn token(&self) -> Token {
        self.guard().token()
    }

    /// See [`LockGuard::state`].
    #[must_use]
    pub fn state(&self) -> GuardState {
        self.guard().state()
    }

    /// See [`LockGuard::safe_until`].
    #[must_use]
    pub fn safe_until(&self) -> std::time::Instant {
        self.guard().safe_until()
    }

    /// Waits until the guard is lost: see [`LockGuard::lost`]. Work under the lock must stop then.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub async fn lost(&self) -> LossReason {
        self.guard().lost().await
    }

    /// Passes the lock on, or releases it. Only a release asks the servers, so a task that passes
    /// the lock on does not learn of a break whose notification is still on its way.
    ///
    /// # Errors
    ///
    /// [`ReleaseError`], as for [`LockGuard::release`].
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    ///
    /// # Cancel safety
    ///
    /// Safe: the lock is released in the background.
    pub async fn release(mut self) -> Result<(), ReleaseError> {
        match self.pass_on() {
            Some(guard) => guard.release().await,
            None => Ok(()),
        }
    }

    /// Leaves the grant for the next task, or else returns its guard.
    fn pass_on(&mut self) -> Option<LockGuard> {
        let (grant, mutex) = (self.grant.take()?, &self.member.0);
        let mut state = locked(&mutex.cohort.state);
        state.holder = None;
        if state.members == 1 || !mutex.may_keep(&grant) {
            return Some(grant.guard);
        }
        state.left = Some(grant);
        None
    }
}

impl Drop for CohortGuard {
    fn drop(&mut self) {
        let cohort = &self.member.0.cohort;
        // Blocking work of a task that a shutdown drops may still run, so no task of another
        // runtime may begin. The guard keeps its lock for one more lease then.
        if self.grant.is_some() && cohort.clerk.shared.exit.is_dropping_tasks() {
            locked(&cohort.state).holder = None;
            self.grant = None;
        }
        drop(self.pass_on());
    }
}
