//! Appends lines to a file.
//!
//! As for stderr, one thread writes, and all others only queue their lines. A full or slow disk
//! costs lines, which are counted, and nothing else.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;

use rustix::fs::OFlags;

use super::lines::Lines;
use super::queue::Queue;
use super::thread::WriterThread;

/// The audit log.
pub(crate) static AUDIT: LogFile = LogFile::new("audit");

/// The log of ended grants.
pub(crate) static HISTORY: LogFile = LogFile::new("history");

/// A file of lines, and the thread that writes it.
pub(crate) struct LogFile {
    name: &'static str,
    thread: WriterThread,
}

/// What to do when lines are lost.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Reports {
    /// The first line of several could not be written.
    pub(crate) failing: fn(&io::Error),
    /// Lines were lost, and one has been written since. Gets their number.
    pub(crate) lost: fn(u64),
}

impl LogFile {
    const fn new(name: &'static str) -> Self {
        let thread = WriterThread::new();
        Self { name, thread }
    }

    /// Opens the file at `path`, or makes it, and starts the thread that writes to it.
    ///
    /// # Errors
    ///
    /// If the file cannot be opened, or the system starts no thread.
    pub(crate) fn open(&self, path: &Path, reports: Reports) -> io::Result<()> {
        let (mut output, path) = (Lines::new(append_to(path)?), path.to_owned());
        let mut is_failing = false;
        self.thread.start(self.name, move |queue| {
            let line = queue.next();
            // Tools that rotate logs move the file away.
            if !is_at(&output.to, &path)
                && let Ok(next) = append_to(&path)
            {
                output = Lines::new(next);
            }
            let written = output.write(&line, queue, reports.lost);
            if let Err(error) = written.as_ref()
                && !is_failing
            {
                (reports.failing)(error);
            }
            is_failing = written.is_err();
        })
    }

    /// Queues a line with its line end. Never blocks.
    pub(crate) fn append(&self, line: Vec<u8>) {
        if let Some(queue) = self.thread.queue() {
            queue.push(line);
        }
    }

    /// How many lines were lost.
    pub(crate) fn lost(&self) -> u64 {
        self.thread.queue().map_or(0, Queue::lost)
    }

    /// Waits a moment until the queued lines are written.
    pub(super) fn finish(&self) {
        self.thread.finish();
    }
}

fn append_to(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    // Otherwise it would wait for the reader of a pipe.
    options.custom_flags(OFlags::NONBLOCK.bits().cast_signed());
    options.append(true).create(true).mode(0o600).open(path)
}

fn is_at(file: &File, path: &Path) -> bool {
    let id = |file: fs::Metadata| (file.dev(), file.ino());
    let (one, other) = (file.metadata().map(id), fs::metadata(path).map(id));
    matches!((one, other), (Ok(one), Ok(other)) if one == other)
}
