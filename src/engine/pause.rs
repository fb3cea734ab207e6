//! Pauses the tasks of a server that shares its runtime with a test.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

/// A switch that stops futures, as SIGSTOP stops a process. Clones share the switch.
#[derive(Debug, Clone, Default)]
pub(crate) struct Pause {
    /// The tasks that were woken during the pause; none while there is no pause.
    deferred: Arc<Mutex<Option<Vec<Waker>>>>,
}

impl Pause {
    pub(crate) fn begin(&self) {
        self.deferred().get_or_insert_default();
    }

    pub(crate) fn end(&self) {
        let deferred = self.deferred().take();
        deferred.into_iter().flatten().for_each(Waker::wake);
    }

    /// Runs `work`, except during a pause.
    pub(crate) async fn govern<F: Future>(self, work: F) -> F::Output {
        let mut work = pin!(work);
        poll_fn(|cx| {
            if let Some(deferred) = &mut *self.deferred() {
                deferred.push(cx.waker().clone());
                return Poll::Pending;
            }
            work.as_mut().poll(cx)
        })
        .await
    }

    fn deferred(&self) -> MutexGuard<'_, Option<Vec<Waker>>> {
        self.deferred.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
