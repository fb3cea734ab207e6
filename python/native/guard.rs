//! The guard of a lock, a job or a ticket.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use lockservice::clerk::{OnceGuard, TicketGuard};
use lockservice::{Clerk, GuardState, LockGuard, LossReason};
use pyo3::prelude::*;
use tokio::sync::watch;
use tokio::task::yield_now;
use tokio::time::timeout;

use crate::call::Call;
use crate::cleanup::{locks_released, tickets_released};
use crate::failure::Failure;
use crate::process::{Local, Process};
use crate::wait::duration;

pub(crate) enum Kind {
    Lock(LockGuard),
    Job(OnceGuard),
    Ticket(TicketGuard),
}

impl Kind {
    /// The two interfaces among the kinds.
    fn lock(&self) -> Result<&LockGuard, &TicketGuard> {
        match self {
            Self::Lock(guard) => Ok(guard),
            Self::Job(guard) => Ok(guard),
            Self::Ticket(guard) => Err(guard),
        }
    }

    fn is_lost(&self) -> bool {
        self.lock()
            .map_or_else(TicketGuard::state, LockGuard::state)
            == GuardState::Lost
    }

    async fn lost(&self) -> LossReason {
        match self.lock() {
            Ok(guard) => guard.lost().await,
            Err(guard) => guard.lost().await,
        }
    }

    async fn release(self, has_succeeded: bool) -> Result<(), Failure> {
        match self {
            Self::Lock(guard) => guard.release().await?,
            Self::Job(guard) if has_succeeded => guard.succeed().await?,
            Self::Job(guard) => guard.release().await?,
            Self::Ticket(guard) => guard.release().await?,
        }
        Ok(())
    }
}

/// Holds a lock until it is released or dropped.
#[pyclass(frozen, module = "lockservice._native")]
pub(crate) struct Guard {
    /// Empty for a ticket.
    #[pyo3(get)]
    name: String,
    #[pyo3(get)]
    token: u64,
    #[pyo3(get)]
    period: Option<u64>,
    /// None once it is released.
    kind: Local<watch::Sender<Option<Arc<Kind>>>>,
    clerk: Local<Clerk>,
}

impl Guard {
    pub(crate) fn new(clerk: Clerk, kind: Kind) -> Self {
        let lock = kind.lock();
        Self {
            name: lock.map_or("", |it| it.name().as_str()).to_owned(),
            token: lock.map_or_else(TicketGuard::token, LockGuard::token).0,
            period: match &kind {
                Kind::Job(job) => job.period(),
                Kind::Lock(_) | Kind::Ticket(_) => None,
            },
            kind: Local::new(watch::Sender::new(Some(Arc::new(kind)))),
            clerk: Local::new(clerk),
        }
    }

    fn kind(&self) -> Result<Arc<Kind>, Failure> {
        self.kind.get()?.borrow().clone().ok_or_else(released)
    }

    /// Returns a call that uses the guard. It ends when the release begins, which needs it alone.
    fn borrowing<F>(&self, work: impl FnOnce(Arc<Kind>) -> F + Send + 'static) -> PyResult<Call>
    where
        F: Future<Output = Result<(), Failure>> + Send,
    {
        let (mut changes, name) = (self.kind.get()?.subscribe(), self.name.clone());
        Ok(Call::new(async move {
            let kind = changes.borrow_and_update().clone().ok_or_else(released)?;
            tokio::select! {
                biased;
                _ = changes.changed() => Err(released()),
                result = work(kind) => result.map_err(|failure| failure.about(&name)),
            }
        }))
    }
}

fn released() -> Failure {
    Failure::new("NotHeld", "the lock was released")
}

#[pymethods]
impl Guard {
    #[getter]
    fn is_inherited(&self) -> bool {
        self.kind.get().is_err()
    }

    /// Whether the lock is lost or released.
    #[getter]
    fn is_over(&self) -> bool {
        !self.kind().is_ok_and(|kind| !kind.is_lost())
    }

    #[getter]
    fn safe_for(&self) -> f64 {
        let Some(kind) = self.kind().ok().filter(|kind| !kind.is_lost()) else {
            return 0.0;
        };
        let until = (kind.lock()).map_or_else(TicketGuard::safe_until, LockGuard::safe_until);
        until
            .saturating_duration_since(Instant::now())
            .as_secs_f64()
    }

    /// Raises unless the lock is held.
    fn check(&self, py: Python<'_>) -> PyResult<()> {
        let kind = self.kind()?;
        let context = Process::current(py)?.runtime.enter();
        let loss = pin!(kind.lost()).poll(&mut Context::from_waker(Waker::noop()));
        drop((context, kind));
        match loss {
            Poll::Ready(reason) => Err(Failure::from(reason).about(&self.name).into()),
            Poll::Pending => Ok(()),
        }
    }

    /// The call fails when the lock is lost or released, and succeeds after `seconds`.
    fn watch(&self, seconds: Option<f64>) -> PyResult<Call> {
        let limit = seconds.map_or(Duration::MAX, duration);
        self.borrowing(move |kind| async move {
            let loss = timeout(limit, kind.lost()).await;
            loss.map_or(Ok(()), |reason| Err(reason.into()))
        })
    }

    fn set_value(&self, value: String) -> PyResult<Call> {
        self.borrowing(|kind| async move {
            let fixed = |_| Failure::new("InvalidArgument", "a ticket's value cannot be changed");
            Ok(kind.lock().map_err(fixed)?.set_value(value).await?)
        })
    }

    /// Records the success of a job first. The lock is released even if the call is dropped.
    fn release(&self, has_succeeded: bool) -> PyResult<Call> {
        let mut shared = self.kind.get()?.send_replace(None).ok_or_else(released)?;
        let (clerk, is_ticket) = (self.clerk.get()?.clone(), shared.lock().is_err());
        let (name, names) = (self.name.clone(), vec![self.name.clone()]);
        let call = Call::new(async move {
            let kind = loop {
                match Arc::try_unwrap(shared) {
                    Ok(kind) => break kind,
                    Err(still_shared) => shared = still_shared,
                }
                // The calls that borrow it have been woken, and end in their next turn.
                yield_now().await;
            };
            let released = kind.release(has_succeeded).await;
            released.map_err(|failure| failure.about(&name))
        });
        Ok(call.on_cancel(async move {
            if is_ticket {
                tickets_released(&clerk).await;
            } else {
                locks_released(clerk, names).await;
            }
        }))
    }
}
