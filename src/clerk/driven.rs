//! A future that runs whether or not its owner polls it.
//!
//! A call occupies what all calls of a clerk share: a turn, and a number in the session's window.
//! Its caller may stop polling it, as `buffer_unordered` does during the body of its loop. If that
//! body makes a call, it would wait for ever. So a task polls the call as well.
//!
//! A plain task is not enough. It is dropped only when its runtime runs again, which for a runtime
//! that is used through `block_on` may be never. Here the owner's drop ends the work at once.

use std::mem;
use std::pin::Pin;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{AcqRel, Release};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

use futures::future::{BoxFuture, poll_fn};
use futures::task::AtomicWaker;
use tokio::runtime::Handle;
use tracing::Instrument as _;

use super::single_flight::locked;

/// Work that both its owner and a task poll. Dropping it drops the work, or its output.
#[must_use = "the work ends when this is dropped"]
pub(super) struct Driven<T>(Arc<Slot<T>>);

/// It is also the work's waker, which wakes both pollers.
struct Slot<T> {
    state: Mutex<State<T>>,
    /// Whether the work has been woken since its last poll.
    is_woken: AtomicBool,
    owner: AtomicWaker,
    task: AtomicWaker,
}

enum State<T> {
    Running(BoxFuture<'static, T>),
    Finished(T),
    Gone,
}

impl<T: Send + 'static> Driven<T> {
    /// Runs a call in the caller's runtime and span.
    pub(super) fn call(work: impl Future<Output = T> + Send + 'static) -> Self {
        expect_runtime();
        let (driven, task) = Self::new(Box::pin(work.in_current_span()));
        tokio::spawn(task);
        driven
    }

    /// Runs `work` on `runtime`.
    pub(super) fn on(runtime: &Handle, work: impl Future<Output = T> + Send + 'static) -> Self {
        let (driven, task) = Self::new(Box::pin(work));
        runtime.spawn(task);
        driven
    }

    fn new(work: BoxFuture<'static, T>) -> (Self, impl Future<Output = ()>) {
        let slot = Arc::new(Slot {
            state: Mutex::new(State::Running(work)),
            is_woken: AtomicBool::new(true),
            owner: AtomicWaker::new(),
            task: AtomicWaker::new(),
        });
        let driven = Self(slot.clone());
        let task = poll_fn(move |cx| {
            slot.task.register(cx.waker());
            let state = &mut *locked(&slot.state);
            slot.advance(state);
            if matches!(state, State::Running(_)) {
                return Poll::Pending;
            }
            slot.owner.wake();
            Poll::Ready(())
        });
        (driven, task)
    }
}

impl<T: Send + 'static> Slot<T> {
    fn advance(self: &Arc<Self>, state: &mut State<T>) {
        if let State::Running(work) = state
            && self.is_woken.swap(false, AcqRel)
        {
            let waker = Waker::from(self.clone());
            if let Poll::Ready(output) = work.as_mut().poll(&mut Context::from_waker(&waker)) {
                *state = State::Finished(output);
            }
        }
    }
}

impl<T: Send + 'static> Wake for Slot<T> {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_woken.store(true, Release);
        // A worker runs the task that it woke last first, and the owner saves a hop.
        self.task.wake();
        self.owner.wake();
    }
}

impl<T: Send + 'static> Future for Driven<T> {
    type Output = T;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        self.0.owner.register(cx.waker());
        let state = &mut *self.0.state.lock().expect("the clerk's task has panicked");
        self.0.advance(state);
        match mem::replace(state, State::Gone) {
            State::Finished(output) => Poll::Ready(output),
            running => {
                *state = running;
                Poll::Pending
            }
        }
    }
}

impl<T> Drop for Driven<T> {
    fn drop(&mut self) {
        let work = mem::replace(&mut *locked(&self.0.state), State::Gone);
        drop((work, self.0.owner.take()));
        self.0.task.wake();
    }
}

/// Panics outside a Tokio runtime, and says who needs one: Tokio's own panic does not.
#[track_caller]
pub(super) fn expect_runtime() {
    assert!(
        Handle::try_current().is_ok(),
        "a Clerk is used outside a Tokio runtime: call it from #[tokio::main], from a task, or in \
         Runtime::block_on"
    );
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn work_finishes_although_its_owner_does_not_poll() {
        let ((start, started), (report, reported)) = (oneshot::channel(), oneshot::channel());
        let mut work = Driven::call(async { report.send(started.await).is_ok() });
        assert_eq!((&mut work).now_or_never(), None);
        start.send(7).expect("it waits");
        assert_eq!(reported.await, Ok(Ok(7)));
        assert_eq!(work.now_or_never(), Some(true));
    }

    #[tokio::test]
    async fn the_owner_needs_no_task_to_finish_the_work_or_to_drop_it() {
        assert_eq!(Driven::call(async { 7 }).now_or_never(), Some(7));
        let (sender, waits) = oneshot::channel::<()>();
        assert_eq!(Driven::call(waits).now_or_never(), None);
        assert!(sender.is_closed());
    }
}
