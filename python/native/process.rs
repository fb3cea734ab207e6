//! What belongs to one process, and what a fork and an exit do to it.
//!
//! A forked child has its parent's memory but none of its threads. A mutex that one of them held
//! stays locked, and the file descriptors are shared with the parent. So the child neither uses nor
//! drops what it inherits ([`Local`]), and starts a runtime of its own. That leaves the statics of
//! the clerk and its dependencies, which the child does use: for those, a fork [`pause`]s the
//! runtime between two tasks.
//!
//! `PyO3` has statics too, and gives up the GIL while it initializes one. A child that another
//! thread forks at that moment waits for ever. So values cross as tuples, since named fields would
//! be interned at their first use, and the import initializes the rest.

use std::future::pending;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::sync::{Mutex, OnceLock};
use std::time::Duration;
use std::{io, iter, mem, thread};

use lockservice::internals::poison::locked;
use pyo3::prelude::*;
use tokio::runtime::{Builder, Handle};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::failure::Failure;
use crate::mailbox::Mailbox;

/// How long a fork waits for the runtime, and the runtime for a fork. Either takes milliseconds,
/// unless another hook of the fork waits for a call.
const LONGEST_PAUSE: Duration = Duration::from_secs(2);

/// How long a cancelled call, or the exit, waits for a cleanup, which goes on after that. It is the
/// longest that silent servers delay an interrupt.
pub(crate) const CLEANUP_TIMEOUT: Duration = Duration::from_secs(1);

/// How many log records wait while the interpreter is busy. Later ones are dropped.
const LOG_CAPACITY: usize = 10_000;

/// The first process that used this module. Its descendants follow in a list, which needs no lock.
static FIRST: OnceLock<Box<Process>> = OnceLock::new();

/// The forks that began while the process had no runtime. A runtime that starts waits for them.
/// Only a thread with the GIL locks this, so no child finds it locked.
static EARLY_FORKS: Mutex<Vec<Local<Receiver<()>>>> = Mutex::new(Vec::new());

static IS_EXITING: AtomicBool = AtomicBool::new(false);

/// The process in which something was created.
struct Origin(forkguard::Guard);

impl Origin {
    fn here() -> Self {
        Self(forkguard::new())
    }

    fn is_here(&self) -> bool {
        !self.0.clone().detected_fork()
    }
}

/// The name of a log level, and a message.
pub(crate) type Record = (&'static str, String);

/// The runtime and the log of a process.
pub(crate) struct Process {
    origin: Origin,
    pub(crate) runtime: Handle,
    pub(crate) logs: Mailbox<Record>,
    /// Each cleanup that nobody waits for has a receiver.
    pub(crate) unawaited: watch::Sender<()>,
    child: OnceLock<Box<Self>>,
}

impl Process {
    fn youngest() -> Option<&'static Self> {
        let all = iter::successors(FIRST.get(), |it| it.child.get());
        all.last().map(Box::as_ref)
    }

    pub(crate) fn running() -> Option<&'static Self> {
        Self::youngest().filter(|it| it.origin.is_here())
    }

    /// Starts the runtime if needed. The GIL keeps other callers and forks out meanwhile.
    pub(crate) fn current(_: Python<'_>) -> io::Result<&'static Self> {
        if let Some(running) = Self::running() {
            return Ok(running);
        }
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let started = Box::new(Self {
            origin: Origin::here(),
            runtime: runtime.handle().clone(),
            logs: Mailbox::new(LOG_CAPACITY)?,
            unawaited: watch::Sender::new(()),
            child: OnceLock::new(),
        });
        let thread = thread::Builder::new().name("lockservice".to_owned());
        let forks = mem::take(&mut *locked(&EARLY_FORKS));
        let (report, runs) = sync_channel(1);
        thread.spawn(move || {
            runtime.block_on(async move {
                let _ = report.send(());
                for resumed in forks.iter().flat_map(Local::get) {
                    let _ = resumed.recv_timeout(LONGEST_PAUSE);
                }
                pending::<()>().await;
            });
        })?;
        let _ = runs.recv();
        let place = Self::youngest().map_or(&FIRST, |parent| &parent.child);
        Ok(place.get_or_init(|| started))
    }
}

/// A value that only the process which created it can use or drop.
pub(crate) struct Local<T> {
    value: Option<T>,
    origin: Origin,
}

impl<T> Local<T> {
    pub(crate) fn new(value: T) -> Self {
        Self {
            value: Some(value),
            origin: Origin::here(),
        }
    }

    pub(crate) fn get(&self) -> Result<&T, Failure> {
        let own = self.value.as_ref().filter(|_| self.origin.is_here());
        own.ok_or_else(Failure::inherited)
    }
}

impl<T> Drop for Local<T> {
    fn drop(&mut self) {
        if !self.origin.is_here() || IS_EXITING.load(SeqCst) {
            mem::forget(self.value.take());
        }
    }
}

/// Notes that the interpreter exits. It then collects objects while daemon threads may still work
/// in native code, so from now on a guard that is collected keeps its lock.
///
/// Waits for the cleanups of the calls that were abandoned earlier.
#[pyfunction]
pub(crate) fn note_exit(py: Python<'_>) {
    IS_EXITING.store(true, SeqCst);
    let Some(process) = Process::running().filter(|it| !it.unawaited.is_closed()) else {
        return;
    };
    let (report, cleaned) = sync_channel(1);
    process.runtime.spawn(async move {
        let _ = report.send(timeout(CLEANUP_TIMEOUT, process.unawaited.closed()).await);
    });
    let _ = py.detach(move || cleaned.recv_timeout(LONGEST_PAUSE));
}

/// Keeps the runtime paused between two tasks.
#[pyclass(frozen, module = "lockservice._native")]
pub(crate) struct Pause(Local<SyncSender<()>>);

#[pymethods]
impl Pause {
    fn resume(&self) -> PyResult<()> {
        // Sending fails if the runtime has already resumed, after `LONGEST_PAUSE`.
        let _ = self.0.get()?.try_send(());
        Ok(())
    }
}

/// Pauses the runtime, also one that starts later.
#[pyfunction]
pub(crate) fn pause(py: Python<'_>) -> Pause {
    let (report, paused) = sync_channel(1);
    let (resume, resumed) = sync_channel(1);
    let Some(process) = Process::running() else {
        let mut forks = locked(&EARLY_FORKS);
        forks.retain(|it| {
            it.get()
                .is_ok_and(|it| it.try_recv() == Err(TryRecvError::Empty))
        });
        forks.push(Local::new(resumed));
        return Pause(Local::new(resume));
    };
    process.runtime.spawn(async move {
        let _ = report.send(());
        let _ = resumed.recv_timeout(LONGEST_PAUSE);
    });
    // The wait releases the GIL, because another thread may have paused the runtime first, and
    // needs the GIL to resume it.
    let _ = py.detach(move || paused.recv_timeout(LONGEST_PAUSE));
    Pause(Local::new(resume))
}
