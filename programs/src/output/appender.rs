//! The writer of a log file. It follows rotations, and counts each line that the file may lack.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Seek as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::OFlags;

use super::lines::{Lines, Tail};
use super::queue::Queue;

/// How long after a write the file is synced. Only a sync reveals that a disk or a file server has
/// failed to store a write. One sync a second is little beside those of a member's own log.
const SYNC_DELAY: Duration = Duration::from_secs(1);

/// A marker that is queued in place of a line, to have the file synced at once. No real line is
/// empty.
pub(super) const SYNC_REQUEST: Vec<u8> = Vec::new();

/// Appends the lines of a queue to the file at a path.
pub(super) struct Appender {
    /// The name of the log, for messages.
    name: &'static str,
    path: PathBuf,
    output: Lines<File>,
    unsynced: Option<Unsynced>,
    /// Whether the last line was lost. Only the first of several errors is logged.
    is_failing: bool,
    /// Whether the file was moved, and the new one could not be opened.
    is_moved: bool,
}

/// The lines that were written since the last sync.
struct Unsynced {
    lines: u64,
    since: Instant,
}

impl Appender {
    /// Opens the file at `path`, or creates it.
    pub(super) fn open(name: &'static str, path: &Path) -> io::Result<Self> {
        Ok(Self {
            name,
            path: path.to_owned(),
            output: append_to(path)?,
            unsynced: None,
            is_failing: false,
            is_moved: false,
        })
    }

    /// Waits for the next line, and writes it. `report` says how many were lost before it.
    pub(super) fn write_next(&mut self, queue: &Queue, report: fn(u64)) {
        if let Some(unsynced) = &self.unsynced {
            let left = SYNC_DELAY.saturating_sub(unsynced.since.elapsed());
            if left.is_zero() || !queue.wait_for_line(left) {
                self.sync(queue);
            }
        }
        let line = queue.next();
        if line == SYNC_REQUEST {
            self.sync(queue);
            return queue.skipped();
        }
        match self.follow_rotation(queue).and_then(|()| self.write(&line)) {
            Ok(()) => {
                self.is_failing = false;
                queue.written(report);
            }
            Err(error) => {
                self.log_failure(&error);
                queue.failed();
            }
        }
    }

    fn write(&mut self, line: &[u8]) -> io::Result<()> {
        if let Err(error) = self.output.write(line) {
            // If the partial line cannot be removed, as from a pipe, the next write ends it with a
            // newline.
            let _ = self.remove_torn_line();
            return Err(error);
        }
        let unsynced = self.unsynced.get_or_insert_with(|| Unsynced {
            lines: 0,
            since: Instant::now(),
        });
        unsynced.lines += 1;
        Ok(())
    }

    /// Removes the part of a line that a full disk has accepted: a JSON parser would stop there.
    fn remove_torn_line(&mut self) -> io::Result<()> {
        let Tail::Torn(bytes) = self.output.tail else {
            return Ok(());
        };
        let file = &mut self.output.to;
        let end = file.stream_position()?;
        // The file is truncated only if it still ends with the partial line: another process may
        // have appended to the file since, or truncated it.
        if end == file.metadata()?.len() {
            file.set_len(end.saturating_sub(bytes))?;
            self.output.tail = Tail::Whole;
        }
        Ok(())
    }

    /// Opens the path again if the file was moved or deleted.
    ///
    /// # Errors
    ///
    /// If the old file was deleted and the path cannot be opened, so that nobody could find the
    /// line.
    fn follow_rotation(&mut self, queue: &Queue) -> io::Result<()> {
        if is_at(&self.output.to, &self.path) {
            return Ok(());
        }
        let error = match append_to(&self.path) {
            Ok(output) => {
                self.sync(queue);
                self.output = output;
                self.is_moved = false;
                return Ok(());
            }
            Err(error) => format!("cannot open {}: {error}", self.path.display()),
        };
        // logrotate first creates the new file, and then sets its owner. Until then, the moved file
        // is the best place for a line.
        if !self.output.to.metadata().is_ok_and(|it| it.nlink() > 0) {
            return Err(io::Error::other(error));
        }
        if !std::mem::replace(&mut self.is_moved, true) {
            tracing::error!("the {} log continues in the moved file: {error}", self.name);
        }
        Ok(())
    }

    fn sync(&mut self, queue: &Queue) {
        let Some(Unsynced { lines, .. }) = self.unsynced.take() else {
            return;
        };
        let file = &self.output.to;
        let is_pipe_or_device = file.metadata().is_ok_and(|it| !it.is_file());
        if !is_pipe_or_device && let Err(error) = file.sync_data() {
            queue.count_lost(lines);
            self.log_failure(&error);
        }
    }

    fn log_failure(&mut self, error: &io::Error) {
        if !std::mem::replace(&mut self.is_failing, true) {
            tracing::error!("the {} log loses lines: {error}", self.name);
        }
    }
}

fn append_to(path: &Path) -> io::Result<Lines<File>> {
    let mut options = OpenOptions::new();
    // Without `O_NONBLOCK`, opening a FIFO would block until the FIFO has a reader.
    options.custom_flags(OFlags::NONBLOCK.bits().cast_signed());
    let mut output = Lines::new(options.append(true).create(true).mode(0o600).open(path)?);
    // A crash of the machine can leave a partial line at the end of the file.
    if last_byte(path).is_some_and(|byte| byte != b'\n') {
        output.tail = Tail::Foreign;
    }
    Ok(output)
}

/// Returns `None` unless `path` is a regular file that is readable, and not empty.
fn last_byte(path: &Path) -> Option<u8> {
    let metadata = fs::metadata(path).ok().filter(fs::Metadata::is_file)?;
    let offset = metadata.len().checked_sub(1)?;
    let mut byte = [0];
    File::open(path)
        .ok()?
        .read_exact_at(&mut byte, offset)
        .ok()?;
    Some(byte[0])
}

fn is_at(file: &File, path: &Path) -> bool {
    let id = |file: fs::Metadata| (file.dev(), file.ino());
    let open = file.metadata().map(id).ok();
    open.is_some() && open == fs::metadata(path).map(id).ok()
}
