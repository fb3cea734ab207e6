//! The audit log and the history log.
//!
//! As for stderr, one thread writes each file, and all others only queue their lines. Every line is
//! written, or is counted and reported on stderr: the cause when a loss begins, and the number of
//! lines when the loss or the program ends.

use std::io;
use std::path::Path;
use std::thread::Builder;
use std::time::{Duration, Instant};

use super::appender::{Appender, SYNC_REQUEST};
use super::queue::{Line, Queue};
use super::thread::WriterThread;
use lockservice::internals::server;

/// How long the program waits at its end for the queued lines of a file. 5 s: as long as a member
/// waits for the last writes to its own log.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The audit log. It also has the reports of its own losses.
pub(crate) static AUDIT: LogFile = LogFile::new("audit", |lost| {
    tracing::error!(target: server::AUDIT, lost, "lines of the audit log were lost");
});

/// The log of ended grants.
pub(crate) static HISTORY: LogFile = LogFile::new("history", |lost| {
    tracing::error!(lost, "lines of the history log were lost");
});

/// A file of lines, and the thread that writes it.
pub(crate) struct LogFile {
    name: &'static str,
    /// Logs how many lines were lost.
    report: fn(u64),
    thread: WriterThread,
}

impl LogFile {
    const fn new(name: &'static str, report: fn(u64)) -> Self {
        let thread = WriterThread::new();
        Self {
            name,
            report,
            thread,
        }
    }

    /// Opens the file at `path`, or makes it, and starts the thread that writes to it.
    ///
    /// # Errors
    ///
    /// If the file cannot be opened, or the thread cannot be started.
    pub(crate) fn open(&self, path: &Path) -> io::Result<()> {
        let mut appender = Appender::open(self.name, path)?;
        let report = self.report;
        self.thread
            .start(self.name, move |queue| appender.write_next(queue, report))
    }

    /// Lets the queued lines of an open log take up to `bytes` of memory.
    pub(crate) fn raise_queue_limit(&self, bytes: usize) {
        if let Some(queue) = self.thread.queue() {
            queue.raise_limit(bytes);
        }
    }

    /// Queues a line. Never blocks.
    pub(crate) fn append(&self, line: impl Line + 'static) {
        let begins_loss = self.thread.queue().is_some_and(|queue| queue.push(line));
        if begins_loss {
            let name = self.name;
            // A new thread logs the loss, because the writer thread may hang, and the caller may be
            // the logger, which is not reentrant.
            let _ = Builder::new().spawn(move || {
                tracing::error!("the {name} log loses lines: its file takes them too slowly");
            });
        }
    }

    /// How many lines were lost.
    pub(crate) fn lost(&self) -> u64 {
        self.thread.queue().map_or(0, Queue::lost)
    }

    /// Waits until the queued lines are written and synced, and reports those that are not.
    pub(super) fn finish(&self) {
        let Some(queue) = self.thread.queue() else {
            return;
        };
        let begun = Instant::now();
        if queue.wait_until_empty(EXIT_TIMEOUT) {
            queue.push(SYNC_REQUEST);
            queue.wait_until_empty(EXIT_TIMEOUT.saturating_sub(begun.elapsed()));
        }
        let lost = queue.abandon();
        if lost > 0 {
            (self.report)(lost);
        }
    }
}
