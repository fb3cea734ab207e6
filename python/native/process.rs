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
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;
use std::{io, iter, mem, process, thread};

use pyo3::prelude::*;
use tokio::runtime::{Builder, Handle};

use crate::failure::Failure;
use crate::mailbox::Mailbox;

/// How long a fork waits for the runtime, and the runtime for a fork. Either takes milliseconds,
/// unless another hook of the fork waits for a call.
const LONGEST_PAUSE: Duration = Duration::from_secs(2);

/// How many log records wait while the interpreter is busy. Later ones are dropped.
const LOG_CAPACITY: usize = 10_000;

/// The first process that used this module. Its descendants follow in a list, which needs no lock.
static FIRST: OnceLock<Box<Process>> = OnceLock::new();

static IS_EXITING: AtomicBool = AtomicBool::new(false);

/// The name of a log level, and a message.
pub(crate) type Record = (&'static str, String);

/// The runtime and the log of a process.
pub(crate) struct Process {
    id: u32,
    pub(crate) runtime: Handle,
    pub(crate) logs: Mailbox<Record>,
    child: OnceLock<Box<Self>>,
}

impl Process {
    fn youngest() -> Option<&'static Self> {
        let all = iter::successors(FIRST.get(), |it| it.child.get());
        all.last().map(Box::as_ref)
    }

    pub(crate) fn running() -> Option<&'static Self> {
        Self::youngest().filter(|it| it.id == process::id())
    }

    /// Starts the runtime if needed. The GIL keeps other callers and forks out meanwhile.
    pub(crate) fn current(_: Python<'_>) -> io::Result<&'static Self> {
        if let Some(running) = Self::running() {
            return Ok(running);
        }
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let started = Box::new(Self {
            id: process::id(),
            runtime: runtime.handle().clone(),
            logs: Mailbox::new(LOG_CAPACITY)?,
            child: OnceLock::new(),
        });
        let thread = thread::Builder::new().name("lockservice".to_owned());
        thread.spawn(move || runtime.block_on(pending::<()>()))?;
        let place = Self::youngest().map_or(&FIRST, |parent| &parent.child);
        Ok(place.get_or_init(|| started))
    }
}

/// A value that only the process which created it can use or drop.
pub(crate) struct Local<T> {
    value: Option<T>,
    process: u32,
}

impl<T> Local<T> {
    pub(crate) fn new(value: T) -> Self {
        Self {
            value: Some(value),
            process: process::id(),
        }
    }

    pub(crate) fn get(&self) -> Result<&T, Failure> {
        let own = self
            .value
            .as_ref()
            .filter(|_| self.process == process::id());
        own.ok_or_else(Failure::inherited)
    }
}

impl<T> Drop for Local<T> {
    fn drop(&mut self) {
        if self.process != process::id() || IS_EXITING.load(SeqCst) {
            mem::forget(self.value.take());
        }
    }
}

/// Notes that the interpreter exits. It then collects objects while daemon threads may still work
/// in native code, so from now on a guard that is collected keeps its lock.
#[pyfunction]
pub(crate) fn note_exit() {
    IS_EXITING.store(true, SeqCst);
}

/// Keeps the runtime between two tasks.
#[pyclass(frozen, module = "lockservice._native")]
pub(crate) struct Pause(Local<SyncSender<()>>);

#[pymethods]
impl Pause {
    fn resume(&self) -> PyResult<()> {
        // The runtime may have resumed by itself.
        let _ = self.0.get()?.try_send(());
        Ok(())
    }
}

/// Pauses the runtime, if this process has one.
#[pyfunction]
pub(crate) fn pause(py: Python<'_>) -> Option<Pause> {
    let ((report, paused), (resume, resumed)) = (sync_channel(1), sync_channel(1));
    Process::running()?.runtime.spawn(async move {
        let _ = report.send(());
        let _ = resumed.recv_timeout(LONGEST_PAUSE);
    });
    // Another thread may have paused it first, and needs the GIL to resume it.
    let _ = py.detach(move || paused.recv_timeout(LONGEST_PAUSE));
    Some(Pause(Local::new(resume)))
}
