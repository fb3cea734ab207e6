//! The thread that writes the log.
//!
//! Group commit: one sync runs at a time, and all changes submitted meanwhile share the next sync.
//! So a lone change is written at once, and under load a sync serves many.

use std::fmt;
use std::io;
use std::mem;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::sync::watch;

use super::{Change, DiskError, Wal};
use crate::engine::quorum::latency::Latency;
use crate::metrics::{Histogram, Metrics};
use crate::poison::{locked, unpoisoned};

/// Called when a change is durable, or has failed.
pub(crate) type Done = Box<dyn FnOnce(Result<(), DiskError>) + Send>;

/// Makes changes of the log durable, in the order of submission.
pub(crate) trait LogWriter: fmt::Debug + Send + Sync {
    /// Submits a change, and returns at once. `done` is called when the change is durable, or with
    /// an error, maybe before this returns. It must not block.
    ///
    /// The queue has no limit of its own: the caller limits what it has in flight.
    fn submit(&self, change: Change, done: Done);

    /// The size of the log on disk, as [`Wal::bytes`].
    fn bytes(&self) -> u64;

    /// How long recent writes took until they were durable; none before the first.
    fn latency(&self) -> Option<Duration>;

    /// How long the write or removal in progress has taken so far; zero without one.
    fn busy_for(&self) -> Duration;

    /// Waits until a write fails. The server must then exit: nothing is retried, and every later
    /// change gets the same error. A slow write is no failure.
    ///
    /// # Cancel safety
    ///
    /// Safe: a later call returns the same error.
    fn failed(&self) -> BoxFuture<'_, DiskError>;
}

/// A thread that owns the log.
///
/// It ends when this is dropped, after it has written what was submitted. The drop waits for that,
/// but no longer than `stop_timeout`, so that the log can be opened again.
#[derive(Debug)]
pub(crate) struct LogThread {
    shared: Arc<Shared>,
    thread: ThreadId,
    stop_timeout: Duration,
}

impl LogThread {
    /// Starts the thread.
    pub(crate) fn spawn(
        wal: Wal,
        stop_timeout: Duration,
        metrics: Arc<Metrics>,
    ) -> io::Result<Self> {
        let shared = Arc::new(Shared {
            queue: Mutex::default(),
            changed: Condvar::new(),
            bytes: AtomicU64::new(wal.bytes()),
            failure: watch::Sender::new(None),
        });
        let thread = thread::Builder::new().name("log".to_owned()).spawn({
            let shared = shared.clone();
            move || run(wal, &shared, &metrics.log_writes)
        })?;
        Ok(Self {
            shared,
            thread: thread.thread().id(),
            stop_timeout,
        })
    }
}

impl LogWriter for LogThread {
    fn submit(&self, change: Change, done: Done) {
        let shared = &self.shared;
        let mut queue = shared.queue();
        let failure = shared.failure.borrow().clone();
        if let Some(error) = failure {
            drop(queue);
            return done(Err(error));
        }
        let was_empty = queue.changes.is_empty();
        queue.changes.push(change);
        queue.done.push(done);
        drop(queue);
        if was_empty {
            shared.changed.notify_all();
        }
    }

    fn bytes(&self) -> u64 {
        self.shared.bytes.load(Ordering::Relaxed)
    }

    fn latency(&self) -> Option<Duration> {
        self.shared.queue().latency.median()
    }

    fn busy_for(&self) -> Duration {
        let since = self.shared.queue().busy_since;
        since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    fn failed(&self) -> BoxFuture<'_, DiskError> {
        first_error(&self.shared.failure).boxed()
    }
}

pub(super) async fn first_error(failure: &watch::Sender<Option<DiskError>>) -> DiskError {
    let mut failure = failure.subscribe();
    let failed = failure.wait_for(Option::is_some).await;
    let error = failed.ok().and_then(|failed| failed.clone());
    error.expect("the sender is there, and sends an error")
}

impl Drop for LogThread {
    fn drop(&mut self) {
        let mut queue = self.shared.queue();
        queue.is_closed = true;
        self.shared.changed.notify_all();
        // A `done` callback may drop this handle on the log thread, which must not wait for itself.
        if thread::current().id() != self.thread {
            let changed = &self.shared.changed;
            let ended = changed.wait_timeout_while(queue, self.stop_timeout, |q| !q.has_ended);
            drop(ended);
        }
    }
}

#[derive(Debug)]
struct Shared {
    queue: Mutex<Queue>,
    /// Notified when the queue is no longer empty, is closed, or has ended.
    changed: Condvar,
    bytes: AtomicU64,
    failure: watch::Sender<Option<DiskError>>,
}

#[derive(Default)]
struct Queue {
    changes: Vec<Change>,
    /// One callback for each change.
    done: Vec<Done>,
    is_closed: bool,
    has_ended: bool,
    busy_since: Option<Instant>,
    latency: Latency,
}

impl fmt::Debug for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} changes", self.changes.len())
    }
}

impl Shared {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        locked(&self.queue)
    }

    /// Waits for changes. Returns none when the queue is closed and empty.
    fn next(&self) -> Option<(Vec<Change>, Vec<Done>)> {
        let is_idle = |queue: &mut Queue| queue.changes.is_empty() && !queue.is_closed;
        let mut queue = self.queue();
        queue.busy_since = None;
        let queue = self.changed.wait_while(queue, is_idle);
        let mut queue = unpoisoned(queue);
        queue.busy_since = Some(Instant::now());
        let changes = mem::take(&mut queue.changes);
        (!changes.is_empty()).then(|| (changes, mem::take(&mut queue.done)))
    }

    /// Keeps the first error.
    fn fail(&self, error: &DiskError) {
        self.failure.send_if_modified(|failure| {
            let is_first = failure.is_none();
            failure.get_or_insert_with(|| error.clone());
            is_first
        });
    }

    /// Returns the first error of the log.
    fn judge(&self, written: &Result<(), DiskError>) -> Result<(), DiskError> {
        if let Err(error) = written {
            self.fail(error);
        }
        self.failure.borrow().clone().map_or(Ok(()), Err)
    }
}

fn run(wal: Wal, shared: &Shared, durations: &Histogram) {
    let _end = End(shared);
    let mut wal = wal; // Rebinding drops the log before `_end` announces that the thread ended.
    while let Some((changes, done)) = shared.next() {
        let bytes_before = wal.bytes();
        let begun = Instant::now();
        let written = wal.write(&changes);
        let took = begun.elapsed();
        durations.record(took);
        shared.queue().latency.record(took);
        let written = shared.judge(&written);
        for done in done {
            done(written.clone());
        }
        let tidied = tidy(&mut wal, shared, bytes_before);
        // `judge` stores an error, so that later changes and `failed` report it.
        let _ = shared.judge(&tidied);
        shared.bytes.store(wal.bytes(), Ordering::Relaxed);
    }
}

/// Marks the last write as durable, and removes obsolete segments until a change waits.
///
/// A purge takes a sync for each segment, which together look like a stalled disk. Under load,
/// each write still frees what it has added, usually by one removal. So the log cannot grow while
/// it has obsolete segments.
fn tidy(wal: &mut Wal, shared: &Shared, bytes_before: u64) -> Result<(), DiskError> {
    let is_idle = || shared.queue().changes.is_empty();
    if is_idle() {
        wal.mark_synced()?;
    }
    while wal.has_obsolete_segment() && (wal.bytes() > bytes_before || is_idle()) {
        shared.queue().busy_since = Some(Instant::now());
        wal.remove_segment()?;
    }
    Ok(())
}

/// Marks the queue as ended when the thread ends.
struct End<'a>(&'a Shared);

impl Drop for End<'_> {
    fn drop(&mut self) {
        if thread::panicking() {
            let error = io::Error::other("the thread that writes it panicked");
            self.0
                .fail(&DiskError::io("write", Path::new("the log"))(error));
        }
        let mut queue = self.0.queue();
        queue.has_ended = true;
        queue.changes.clear();
        let done = mem::take(&mut queue.done);
        drop(queue);
        self.0.changed.notify_all();
        drop(done);
    }
}
