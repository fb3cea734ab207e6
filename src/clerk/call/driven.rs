//! A future that makes progress whether or not its owner polls it.
//!
//! A call holds resources that all calls of a clerk share: an in-flight permit, and a sequence
//! number in the session's window. The caller may stop polling the call, as `buffer_unordered` does
//! during the body of its loop. Another call in that body could then deadlock. So a task polls the
//! call too.
//!
//! Spawning the call is not enough. An aborted task is dropped only when its runtime runs again,
//! which under `block_on` may be never. Dropping a [`Driven`] drops the work at once.
//!
//! A task would cost a third as much as the call itself, and nearly every call is over within
//! [`DRIVE_AFTER`]. So only calls that last longer get a task.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::mem;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

use futures::future::{BoxFuture, FutureExt as _, poll_fn, ready};
use futures::task::AtomicWaker;
use tokio::runtime::{Handle, Id};
use tokio::task::coop::unconstrained;
use tokio::time::sleep;
use tracing::{Instrument as _, Span};

use crate::config::DRIVE_AFTER;
use crate::poison::locked;

/// Work that both its owner and a task poll. Dropping it drops the work, or its output.
#[must_use = "the work ends when this is dropped"]
pub(in crate::clerk) struct Driven<F: Future>(Arc<Slot<F>>);

/// The shared state of the work. Once the work has a task, the slot is also the work's waker, and
/// wakes both pollers.
struct Slot<F: Future> {
    state: Mutex<State<F>>,
    owner: AtomicWaker,
    task: AtomicWaker,
}

enum State<F: Future> {
    Running {
        work: F,
        /// The caller's span, until a task takes it.
        span: Option<Span>,
    },
    Finished(F::Output),
    Gone,
}

/// The calls of one thread and runtime that have no task yet. None while no timer runs for them.
type Recent = Arc<Mutex<Option<VecDeque<Arc<dyn Drive>>>>>;

thread_local! {
    static RECENT: RefCell<Option<(Id, Recent)>> = const { RefCell::new(None) };
}

impl<T: Send + 'static> Driven<BoxFuture<'static, T>> {
    /// Runs a call in the caller's runtime and span.
    pub(in crate::clerk) fn call(work: impl Future<Output = T> + Send + 'static) -> Self {
        Self::unboxed(Box::pin(work.in_current_span()))
    }

    /// Runs `work` on `runtime`, from now on.
    pub(in crate::clerk) fn on(
        runtime: &Handle,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Self {
        let driven = Self::new(Box::pin(work), Span::none());
        driven.0.clone().drive(runtime);
        driven
    }
}

impl<F: Future<Output: Send> + Send + Unpin + 'static> Driven<F> {
    /// As [`call`](Driven::call), for work that needs no pinning.
    pub(in crate::clerk) fn unboxed(work: F) -> Self {
        let driven = Self::new(work, Span::current());
        drive_soon(&expect_runtime(), driven.0.clone());
        driven
    }

    fn new(work: F, span: Span) -> Self {
        let span = Some(span);
        Self(Arc::new(Slot {
            state: Mutex::new(State::Running { work, span }),
            owner: AtomicWaker::new(),
            task: AtomicWaker::new(),
        }))
    }
}

/// Gives `call` a task within [`DRIVE_AFTER`], unless it is over by then.
fn drive_soon(runtime: &Handle, call: Arc<dyn Drive>) {
    let mut call = Some(call);
    let untimed = RECENT.try_with(|recent| {
        let recent = &mut *recent.borrow_mut();
        recent.take_if(|(id, _)| *id != runtime.id());
        let (_, recent) = recent.get_or_insert_with(|| (runtime.id(), Recent::default()));
        let mut calls = locked(recent);
        let untimed = calls.is_none().then(|| recent.clone());
        let calls = calls.get_or_insert_default();
        // A finished call is freed here, so that the next call can reuse its memory while that
        // memory is still in the CPU cache.
        calls.pop_front_if(|oldest| Arc::strong_count(oldest) == 1);
        calls.extend(call.take());
        untimed
    });
    if let Some(call) = call {
        // The thread is exiting and its thread-local list is gone, so the call gets a task at once.
        call.drive(runtime);
    } else if let Ok(Some(recent)) = untimed {
        runtime.spawn(async move {
            sleep(DRIVE_AFTER).await;
            let calls = locked(&recent).take();
            let runtime = Handle::current();
            for call in calls.unwrap_or_default() {
                call.drive(&runtime);
            }
        });
        // Tokio keeps a worker's newest task in a LIFO slot, from which no other worker steals. The
        // current worker may block, so an empty task pushes the timer task out of that slot.
        runtime.spawn(async {});
    }
}

trait Drive: Send + Sync {
    /// Gives the work a task, unless it is over.
    fn drive(self: Arc<Self>, runtime: &Handle);
}

impl<F: Future<Output: Send> + Send + Unpin + 'static> Drive for Slot<F> {
    fn drive(self: Arc<Self>, runtime: &Handle) {
        let span = match &mut *locked(&self.state) {
            State::Running { span, .. } => span.take().unwrap_or_else(Span::none),
            State::Finished(_) | State::Gone => return,
        };
        let task = poll_fn(move |cx| {
            self.task.register(cx.waker());
            let state = &mut *locked(&self.state);
            if let Poll::Ready(output) = self.poll_work(state, cx) {
                *state = State::Finished(output);
                self.owner.wake();
            }
            match state {
                State::Running { .. } => Poll::Pending,
                State::Finished(_) | State::Gone => Poll::Ready(()),
            }
        });
        runtime.spawn(task.instrument(span));
    }
}

impl<F: Future<Output: Send> + Send + Unpin + 'static> Slot<F> {
    fn poll_work(self: &Arc<Self>, state: &mut State<F>, cx: &mut Context<'_>) -> Poll<F::Output> {
        match state {
            State::Running { work, span: None } => {
                work.poll_unpin(&mut Context::from_waker(&Waker::from(self.clone())))
            }
            State::Running { work, .. } => work.poll_unpin(cx),
            State::Finished(_) | State::Gone => Poll::Pending,
        }
    }
}

impl<F: Future<Output: Send> + Send + 'static> Wake for Slot<F> {
    fn wake(self: Arc<Self>) {
        self.task.wake();
        self.owner.wake();
    }
}

impl<F: Future<Output: Send> + Send + Unpin + 'static> Future for Driven<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        self.0.owner.register(cx.waker());
        let state = &mut *self.0.state.lock().expect("the clerk's task has panicked");
        if let State::Running { .. } = state {
            return self.0.poll_work(state, cx).map(|output| {
                *state = State::Gone;
                output
            });
        }
        match mem::replace(state, State::Gone) {
            State::Finished(output) => Poll::Ready(output),
            State::Running { .. } | State::Gone => panic!("a call was polled after its end"),
        }
    }
}

impl<F: Future> Drop for Driven<F> {
    fn drop(&mut self) {
        *locked(&self.0.state) = State::Gone;
        self.0.task.wake();
    }
}

/// Polls `work` for the first time, so that it takes its place in a queue now.
pub(super) fn started<T: Send + 'static>(mut work: BoxFuture<'static, T>) -> BoxFuture<'static, T> {
    // A task that has used up its cooperative budget would join none of Tokio's queues.
    match unconstrained(&mut work).now_or_never() {
        Some(output) => Box::pin(ready(output)),
        None => work,
    }
}

/// Panics outside a Tokio runtime, and says who needs one: Tokio's own panic does not.
#[track_caller]
pub(in crate::clerk) fn expect_runtime() -> Handle {
    let Ok(runtime) = Handle::try_current() else {
        panic!(
            "a Clerk is used outside a Tokio runtime: call it from #[tokio::main], from a task, or \
             in Runtime::block_on"
        );
    };
    runtime
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn work_finishes_although_its_owner_does_not_poll() {
        let (start, started) = oneshot::channel();
        let (report, reported) = oneshot::channel();
        let mut work = Driven::call(async { report.send(started.await).is_ok() });
        assert_eq!((&mut work).now_or_never(), None);
        start.send(7).expect("it waits");
        assert_eq!(reported.await, Ok(Ok(7)));
        assert_eq!(work.now_or_never(), Some(true));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn work_gets_its_task_although_its_owner_blocks_its_worker() {
        let blocks = tokio::spawn(async {
            let (report, reported) = std::sync::mpsc::sync_channel(1);
            let _work = Driven::call(async move { report.send(()) });
            reported.recv_timeout(crate::config::CALL_TIMEOUT)
        });
        assert_eq!(blocks.await.expect("no panic"), Ok(()));
    }

    #[tokio::test]
    async fn the_owner_needs_no_task_to_finish_the_work_or_to_drop_it() {
        assert_eq!(Driven::call(async { 7 }).now_or_never(), Some(7));
        let (sender, waits) = oneshot::channel::<()>();
        assert_eq!(Driven::call(waits).now_or_never(), None);
        assert!(sender.is_closed());
    }
}
