//! Starts the tasks of a server so that the test kit can pause and kill them together. Without the
//! feature `testkit`, this adds nothing to Tokio.
//!
//! Every task that decides something, replies or writes to the disk must start here. Other tasks
//! only move bytes, as the kernel does for a stopped process.

#[cfg(feature = "testkit")]
use super::TaskGroup;

/// Prepares `work` for a `JoinSet` that ends with the server.
pub(crate) fn child<F: Future>(work: F) -> impl Future<Output = F::Output> {
    #[cfg(feature = "testkit")]
    let work = TaskGroup::run(TaskGroup::current(), work);
    work
}

/// Replaces `tokio::spawn`.
#[cfg(feature = "quorum")]
pub(super) fn spawn<F>(work: F) -> tokio::task::JoinHandle<F::Output>
where
    F: Future<Output: Send> + Send + 'static,
{
    let task = tokio::spawn(child(work));
    #[cfg(feature = "testkit")]
    if let Some(group) = TaskGroup::current() {
        group.adopt(task.abort_handle());
    }
    task
}
