//! Queues lines for a writer.
//!
//! Adding a line never blocks: if there is no room, the line is dropped and counted. The lock is
//! held for a push or a pop, but not while a line is written.
//!
//! Dropped lines are reported together, once the lines before them are written. The report always
//! finds room.

use std::collections::VecDeque;
use std::sync::{Condvar, Mutex, MutexGuard};
use std::time::Duration;

use lockservice::internals::poison::{locked, unpoisoned};

/// The most bytes in a queue, unless it is given more: some 8,000 log lines.
pub(super) const MAX_BYTES: usize = 1024 * 1024;

/// A line that is not formatted yet. The writer formats it, so that its source loses no time.
pub(crate) trait Line: Send {
    /// The memory that it takes in the queue, in bytes.
    fn memory(&self) -> usize;

    /// Returns its text, with the line end.
    fn format(self: Box<Self>) -> Vec<u8>;
}

impl Line for Vec<u8> {
    fn memory(&self) -> usize {
        self.len()
    }

    fn format(self: Box<Self>) -> Vec<u8> {
        *self
    }
}

/// Lines on their way to one writer.
#[derive(Default)]
pub(super) struct Queue {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    lines: VecDeque<Box<dyn Line>>,
    bytes: usize,
    /// The limit of `bytes`, if it is above [`MAX_BYTES`].
    raised_limit: usize,
    /// Lines that were not written, and were not reported yet.
    lost: u64,
    /// How many lines are still to be written before lost ones are reported.
    before_report: usize,
    /// Lines that were not written, and were reported.
    reported: u64,
    writer: Writer,
}

/// What the writer does.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Writer {
    /// It waits for a line.
    #[default]
    Idle,
    Writing,
    /// It reports lost lines.
    Reporting,
}

impl Queue {
    /// Lets the queue hold `bytes`, if that is more than [`MAX_BYTES`].
    pub(super) fn raise_limit(&self, bytes: usize) {
        self.lock().raised_limit = bytes;
    }

    /// Queues a line, or counts it as lost. Returns whether it is the first lost line since the
    /// last report.
    pub(super) fn push(&self, line: impl Line + 'static) -> bool {
        let mut state = self.lock();
        let bytes = state.bytes + line.memory();
        if bytes > MAX_BYTES.max(state.raised_limit) && state.writer != Writer::Reporting {
            if state.lost == 0 {
                let is_writing = state.writer == Writer::Writing;
                state.before_report = state.lines.len() + usize::from(is_writing);
            }
            state.lost += 1;
            return state.lost == 1;
        }
        // A notification costs a system call, and is needed only if the queue is empty, because
        // only then does the writer wait.
        if state.lines.is_empty() {
            self.changed.notify_all();
        }
        state.bytes = bytes;
        state.lines.push_back(Box::new(line));
        false
    }

    /// Waits until a line is queued, but no longer than `limit`. Returns whether one is.
    pub(super) fn wait_for_line(&self, limit: Duration) -> bool {
        let waited = self
            .changed
            .wait_timeout_while(self.lock(), limit, |state| state.lines.is_empty());
        !unpoisoned(waited).1.timed_out()
    }

    /// Waits for the next line. To be followed by [`Self::written`] or [`Self::failed`].
    pub(super) fn next(&self) -> Vec<u8> {
        let waited = self
            .changed
            .wait_while(self.lock(), |state| state.lines.is_empty());
        let mut state = unpoisoned(waited);
        let line = state.lines.pop_front().expect("it has waited for one");
        state.bytes -= line.memory();
        state.writer = Writer::Writing;
        drop(state);
        line.format()
    }

    /// Notes that the line was written. If it is time to report lost lines, calls `report` with
    /// their number.
    pub(super) fn written(&self, report: impl FnOnce(u64)) {
        let mut state = self.ended();
        if state.lost == 0 || state.before_report > 0 {
            return;
        }
        let lost = std::mem::take(&mut state.lost);
        state.reported += lost;
        state.writer = Writer::Reporting;
        drop(state);
        report(lost);
        self.lock().writer = Writer::Idle;
        self.changed.notify_all();
    }

    /// Notes that the line could not be written.
    pub(super) fn failed(&self) {
        self.ended().lost += 1;
    }

    /// Notes that there was nothing to write.
    pub(super) fn skipped(&self) {
        drop(self.ended());
    }

    /// Counts lines as lost that had seemed to be written.
    pub(super) fn count_lost(&self, lines: u64) {
        self.lock().lost += lines;
    }

    /// Drops the lines that are still queued, at the end of the program. Returns how many lines
    /// are neither written nor reported.
    pub(super) fn abandon(&self) -> u64 {
        let mut state = self.lock();
        let unwritten = state.lines.len() + usize::from(state.writer == Writer::Writing);
        state.lines.clear();
        state.bytes = 0;
        let lost = std::mem::take(&mut state.lost) + unwritten as u64;
        state.reported += lost;
        lost
    }

    /// How many lines were not written, from the beginning.
    pub(super) fn lost(&self) -> u64 {
        let state = self.lock();
        state.reported + state.lost
    }

    /// Waits until each line was written or has failed, but no longer than `limit`. Returns whether
    /// the queue is empty.
    pub(super) fn wait_until_empty(&self, limit: Duration) -> bool {
        let is_busy = |state: &mut State| state.writer != Writer::Idle || !state.lines.is_empty();
        let waited = self.changed.wait_timeout_while(self.lock(), limit, is_busy);
        !unpoisoned(waited).1.timed_out()
    }

    fn ended(&self) -> MutexGuard<'_, State> {
        let mut state = self.lock();
        state.writer = Writer::Idle;
        state.before_report = state.before_report.saturating_sub(1);
        if state.lines.is_empty() {
            self.changed.notify_all();
        }
        state
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        locked(&self.state)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    static LINE: [u8; 64 * 1024] = [b'x'; 64 * 1024];

    /// Notes that a line was written, and returns how many lost lines were reported.
    fn written(queue: &Queue) -> u64 {
        let mut reported = 0;
        queue.written(|lost| reported = lost);
        reported
    }

    #[test]
    fn lines_come_out_in_their_order_and_what_finds_no_room_is_counted() {
        let queue = Queue::default();
        queue.push(b"first".to_vec());
        let room = MAX_BYTES / LINE.len();
        for _ in 0..room + 2 {
            queue.push(LINE.to_vec());
        }
        assert_eq!(queue.next(), b"first");
        // The queue has taken "first" and `room - 1` more lines, so three lines are lost.
        assert_eq!(queue.lost(), 3);
        assert_eq!(written(&queue), 0);
        for _ in 2..room {
            assert_eq!(queue.next(), LINE);
            assert_eq!(written(&queue), 0);
        }
        assert_eq!(queue.next(), LINE);
        assert_eq!(written(&queue), 3);
        assert_eq!(queue.lost(), 3);
    }

    #[test]
    fn lost_lines_are_reported_once_though_others_are_lost_meanwhile() {
        let queue = Queue::default();
        let room = MAX_BYTES / LINE.len();
        let fill = || (0..=room).for_each(|_| _ = queue.push(LINE.to_vec()));
        fill();
        for _ in 1..room {
            queue.next();
            assert_eq!(written(&queue), 0);
            fill();
        }
        queue.next();
        fill();
        queue.written(|lost| {
            assert_eq!(lost, queue.lost());
            fill();
            queue.push(b"the report".to_vec());
            assert_eq!(queue.lost(), lost, "the report finds room");
        });
        assert!(queue.lost() > 0);
    }

    #[test]
    fn a_line_that_fails_is_counted_until_one_is_written() {
        let queue = Queue::default();
        for _ in 0..3 {
            queue.push(LINE.to_vec());
        }
        queue.next();
        queue.failed();
        queue.next();
        queue.failed();
        queue.next();
        assert!(!queue.wait_until_empty(Duration::ZERO), "one is written");
        queue.written(|lost| {
            assert_eq!(lost, 2);
            assert!(!queue.wait_until_empty(Duration::ZERO), "it is reported");
            queue.push(b"the report".to_vec());
        });
        assert_eq!(queue.next(), b"the report");
        assert_eq!(written(&queue), 0);
        assert!(queue.wait_until_empty(Duration::ZERO));
    }
}
