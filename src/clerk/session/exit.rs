//! Releases a clerk's locks when its Tokio runtime shuts down.
//!
//! A process usually exits right after its runtime, and the releases of dropped guards may not have
//! been sent by then. So the shutdown waits for those releases, while the
//! [standby thread](crate::clerk::session) sends them.
//!
//! Tokio has no shutdown hook, but its shutdown has an order: it refuses new tasks, drops all
//! tasks, fires all timers, and then waits for blocking tasks. So a timer that is never due fires
//! when the last task is gone. By then all clerks are releasing, and their waits overlap.

use std::future::pending;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use tokio::runtime::{Handle, Id};
use tokio::task::{self, coop::unconstrained};
use tokio::time::{Sleep, sleep};

use crate::clerk::call::driven::expect_runtime;
use crate::clerk::call::pending_releases::{IS_STANDBY, PendingReleases};
use crate::poison::locked;
use crate::transport::Network;

/// The runtimes that have created a clerk or requested its locks, and the releases that their ends
/// wait for.
#[derive(Debug, Default)]
pub(in crate::clerk) struct Exit {
    pub(in crate::clerk) releases: Arc<PendingReleases>,
    runtimes: Mutex<Vec<WatchedRuntime>>,
}

#[derive(Debug)]
struct WatchedRuntime {
    id: Id,
    hook: Arc<ShutdownHook>,
    _timer: Pin<Box<Sleep>>,
}

#[derive(Debug)]
struct ShutdownHook {
    has_run: AtomicBool,
    releases: Arc<PendingReleases>,
}

impl Wake for ShutdownHook {
    fn wake(self: Arc<Self>) {
        self.has_run.store(true, SeqCst);
        self.releases.wait();
    }
}

impl Exit {
    /// Makes the end of the current runtime wait for the pending releases. That needs a
    /// `network` on which the standby thread can send them.
    pub(in crate::clerk) fn watch_current_runtime(&self, network: &dyn Network) {
        let id = expect_runtime().id();
        // The runtime of the standby thread never ends.
        if !network.is_reached_from_any_runtime() || IS_STANDBY.get() {
            return;
        }
        let mut runtimes = locked(&self.runtimes);
        if runtimes.iter().any(|it| it.id == id) {
            return;
        }
        let hook = Arc::new(ShutdownHook {
            has_run: AtomicBool::new(false),
            releases: self.releases.clone(),
        });
        let mut timer = Box::pin(sleep(Duration::MAX));
        let waker = Waker::from(hook.clone());
        // The poll is unconstrained, because a task that has used up its cooperative budget would
        // trigger the waker, and so the hook, at once.
        let _ = Pin::new(&mut unconstrained(&mut timer)).poll(&mut Context::from_waker(&waker));
        runtimes.retain(|it| !it.has_ended());
        runtimes.push(WatchedRuntime {
            id,
            hook,
            _timer: timer,
        });
    }

    /// Whether this thread may be dropping a task because its runtime shuts down. Blocking work
    /// that the task has started goes on then. A `LocalSet` that is dropped within a running
    /// runtime looks like an abort, and is not detected.
    pub(in crate::clerk) fn is_dropping_tasks(&self) -> bool {
        if task::try_id().is_none() {
            return false;
        }
        let Ok(runtime) = Handle::try_current() else {
            return true;
        };
        // Once the shutdown hook has run, only blocking tasks are left, and the runtime does not
        // drop those tasks.
        refuses_tasks(&runtime) && !self.has_ended(runtime.id())
    }

    /// Waits for the pending releases if it is too late for a hook to do so: the current runtime
    /// has ended, or all runtimes have.
    pub(in crate::clerk) fn wait_after_shutdown(&self) {
        let runtimes = locked(&self.runtimes);
        let have_all_ended = !runtimes.is_empty() && runtimes.iter().all(WatchedRuntime::has_ended);
        drop(runtimes);
        if have_all_ended || Handle::try_current().is_ok_and(|it| self.has_ended(it.id())) {
            self.releases.wait();
        }
    }

    fn has_ended(&self, runtime: Id) -> bool {
        let runtimes = locked(&self.runtimes);
        runtimes.iter().any(|it| it.id == runtime && it.has_ended())
    }
}

impl WatchedRuntime {
    fn has_ended(&self) -> bool {
        self.hook.has_run.load(SeqCst)
    }
}

fn refuses_tasks(runtime: &Handle) -> bool {
    let probe = runtime.spawn(pending::<()>());
    let is_refused = probe.is_finished();
    probe.abort();
    is_refused
}
