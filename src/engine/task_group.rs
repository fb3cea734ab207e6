//! Pauses and kills the tasks of a server that shares its runtime with a test.

use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};

use tokio::task::AbortHandle;

use crate::poison::locked;

tokio::task_local! {
    static CURRENT: TaskGroup;
}

/// The tasks of one server, which stop together as the threads of a process do. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct TaskGroup(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// The tasks that were woken during the pause; none while there is no pause.
    deferred: Option<Vec<Waker>>,
    /// The tasks that no `JoinSet` owns, and that would thus outlive the server's future.
    detached: Vec<AbortHandle>,
}

impl TaskGroup {
    /// The group of the calling task.
    pub(super) fn current() -> Option<Self> {
        CURRENT.try_with(Self::clone).ok()
    }

    pub(crate) fn pause(&self) {
        self.state().deferred.get_or_insert_default();
    }

    pub(crate) fn resume(&self) {
        let deferred = self.state().deferred.take();
        deferred.into_iter().flatten().for_each(Waker::wake);
    }

    /// Pauses the group for good, and aborts its detached tasks.
    pub(crate) fn kill(&self) {
        self.pause();
        let detached = std::mem::take(&mut self.state().detached);
        detached.iter().for_each(AbortHandle::abort);
    }

    #[cfg(feature = "quorum")]
    pub(super) fn adopt(&self, task: AbortHandle) {
        let detached = &mut self.state().detached;
        if detached.len() == detached.capacity() {
            detached.retain(|task| !task.is_finished());
        }
        detached.push(task);
    }

    /// Runs `work` in `group`, if there is one.
    pub(crate) fn run<F: Future>(group: Option<Self>, work: F) -> impl Future<Output = F::Output> {
        let mut work = Box::pin(work);
        poll_fn(move |cx| match &group {
            None => work.as_mut().poll(cx),
            Some(group) if group.defers(cx) => Poll::Pending,
            Some(group) => CURRENT.sync_scope(group.clone(), || work.as_mut().poll(cx)),
        })
    }

    fn defers(&self, cx: &Context<'_>) -> bool {
        let Some(deferred) = &mut self.state().deferred else {
            return false;
        };
        deferred.push(cx.waker().clone());
        true
    }

    fn state(&self) -> MutexGuard<'_, State> {
        locked(&self.0)
    }
}
