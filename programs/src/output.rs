//! The output of the programs: answers go to stdout, everything else to stderr.
//!
//! Either can be closed, full or blocked, and its reader can go. The rest of the program continues
//! all the same.

pub(super) mod answer;
mod appender;
pub(super) mod file;
mod lines;
mod queue;
pub(super) mod stderr;
mod thread;
mod write;

pub(super) use self::answer::Unwritten;
pub(super) use self::queue::Line;

/// Waits a moment until everything is written, at the end of a program.
pub(super) fn finish() {
    file::AUDIT.finish();
    file::HISTORY.finish();
    stderr::finish();
}
