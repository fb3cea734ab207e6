//! Writes logs, messages and progress to stderr.
//!
//! Stderr may be a file on a full disk, a pipe that nobody reads, or a terminal that was stopped.
//! Then a write fails, or blocks for ever. In `lockd` that would block the task that owns the
//! state, and the other server would take over. So one thread writes, and all others only queue
//! their text. Lines that cannot be written are counted, and the count is logged when stderr works
//! again.

use std::io;
use std::time::Duration;

use super::lines::Lines;
use super::queue::Queue;
use super::thread::WriterThread;
use super::write::write_all;

/// How long a program waits at its end for its last lines to be written. If a second is not enough,
/// nobody reads them.
const EXIT_TIMEOUT: Duration = Duration::from_secs(1);

static STDERR: WriterThread = WriterThread::new();

/// Starts the thread that writes to stderr, unless it runs. `report` says how many lines were lost.
///
/// # Errors
///
/// If the thread cannot be started.
pub(crate) fn start(report: fn(u64)) -> io::Result<()> {
    let mut output = Lines::new(io::stderr());
    STDERR.start("stderr", move |queue| {
        let line = queue.next();
        match output.write(&line) {
            Ok(()) => queue.written(report),
            // A failure to write to stderr cannot be reported anywhere.
            Err(_) => queue.failed(),
        }
    })
}

/// Queues whole lines, each with its line end. Never blocks.
pub(crate) fn say(lines: Vec<u8>) {
    // A program that does not log does not report lost messages either.
    let started = start(|_| {});
    match STDERR.queue() {
        Some(queue) if started.is_ok() => _ = queue.push(lines),
        // If the writer thread cannot be started, the caller writes the lines itself.
        _ => drop(write_all(io::stderr(), &lines)),
    }
}

/// How many lines were lost.
pub(crate) fn lost() -> u64 {
    STDERR.queue().map_or(0, Queue::lost)
}

/// Waits a moment until the queued lines are written.
pub(crate) fn finish() {
    if let Some(queue) = STDERR.queue() {
        queue.wait_until_empty(EXIT_TIMEOUT);
    }
}
