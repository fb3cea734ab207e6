//! A server on the test's own runtime, which can be killed and paused.

use std::fmt;
use std::future::poll_fn;
use std::sync::{Arc, Mutex};
use std::task::Poll;

use futures::future::{BoxFuture, FutureExt as _};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tokio_util::task::AbortOnDropHandle;

use crate::poison::locked;
use crate::server::TaskGroup;

/// A server that runs or has ended. Dropping it kills it.
pub(super) struct InMemory {
    /// Shared with the task, because an abort would free the server's address only later.
    server: Arc<Mutex<Option<BoxFuture<'static, ()>>>>,
    pub(super) task: AbortOnDropHandle<()>,
    pub(super) tasks: TaskGroup,
    /// Asks for a graceful end.
    pub(super) shutdown: CancellationToken,
}

impl InMemory {
    /// Runs the future that `serve` returns. Its argument resolves when the server must stop.
    pub(super) fn start<F>(serve: impl FnOnce(WaitForCancellationFutureOwned) -> F) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let tasks = TaskGroup::default();
        let shutdown = CancellationToken::new();
        let serving = serve(shutdown.clone().cancelled_owned());
        let serving = TaskGroup::run(Some(tasks.clone()), serving);
        let server = Arc::new(Mutex::new(Some(serving.boxed())));
        let polled = server.clone();
        let task = tokio::spawn(poll_fn(move |cx| {
            let mut server = locked(&polled);
            server
                .as_mut()
                .map_or(Poll::Ready(()), |it| it.poll_unpin(cx))
        }));
        Self {
            server,
            task: AbortOnDropHandle::new(task),
            tasks,
            shutdown,
        }
    }

    pub(super) fn kill(&self) {
        self.tasks.kill();
        *locked(&self.server) = None;
        let has_panicked = self.server.is_poisoned();
        assert!(
            !has_panicked || std::thread::panicking(),
            "the server panicked"
        );
    }
}

impl Drop for InMemory {
    fn drop(&mut self) {
        self.kill();
    }
}

impl fmt::Debug for InMemory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InMemory").finish_non_exhaustive()
    }
}
