//! A queue of ended grants in fixed memory.
//!
//! The names are copied into a ring beside the rows, so both are written and read in order. Shared
//! with the state, each name would stay allocated until it has left the processor's cache.

use std::borrow::Cow;
use std::collections::VecDeque;

use super::Row;
use crate::types::LockName;

/// Rows in the order of their positions.
pub(super) struct Queue {
    rows: VecDeque<(Row, Span)>,
    names: VecDeque<u8>,
    /// How many bytes have left `names`, modulo 2^32.
    removed_bytes: u32,
    text_bytes: usize,
    /// A quarter of the queue's memory, in bytes. The rows and the names may each take one quarter,
    /// and the other texts two.
    quarter: usize,
}

/// Where a name is among all bytes that have entered [`Queue::names`], modulo 2^32.
#[derive(Clone, Copy)]
struct Span {
    start: u32,
    end: u32,
}

impl Queue {
    /// Creates a queue of `bytes`, with room for one more row: a push may exceed the limit until
    /// the next pop.
    pub(super) fn new(bytes: usize) -> Self {
        let quarter = bytes / 4;
        Self {
            rows: VecDeque::with_capacity(quarter / size_of::<(Row, Span)>() + 1),
            names: VecDeque::with_capacity(quarter + LockName::MAX_BYTES),
            removed_bytes: 0,
            text_bytes: 0,
            quarter,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(super) const fn max_len(&self) -> usize {
        self.quarter / size_of::<(Row, Span)>()
    }

    pub(super) fn is_too_large(&self) -> bool {
        self.len() > self.max_len()
            || self.names.len() > self.quarter
            || self.text_bytes > 2 * self.quarter
    }

    #[expect(clippy::cast_possible_truncation, reason = "modulo 2^32")]
    pub(super) fn push(&mut self, row: Row, name: &[u8]) {
        let start = self.removed_bytes.wrapping_add(self.names.len() as u32);
        let end = start.wrapping_add(name.len() as u32);
        self.text_bytes += row.text_bytes as usize;
        self.names.extend(name);
        self.rows.push_back((row, Span { start, end }));
    }

    /// Removes the oldest row, and hands it to `take` with its name.
    pub(super) fn pop(&mut self, take: impl FnOnce(Row, &[u8])) {
        let Some((row, span)) = self.rows.pop_front() else {
            return;
        };
        self.text_bytes -= row.text_bytes as usize;
        let name = self.name_at(span);
        let length = name.len();
        take(row, &name);
        self.names.drain(..length);
        self.removed_bytes = span.end;
    }

    pub(super) fn newest_mut(&mut self, count: usize) -> impl Iterator<Item = &mut Row> {
        let newest = self.rows.range_mut(self.len() - count..);
        newest.map(|(row, _)| row)
    }

    /// The leading rows for which `is_leading` holds, with their names, newest first.
    pub(super) fn newest_first(
        &self,
        is_leading: impl Fn(&Row) -> bool,
    ) -> impl Iterator<Item = (&Row, Cow<'_, [u8]>)> {
        let end = self.rows.partition_point(|(row, _)| is_leading(row));
        let rows = self.rows.range(..end).rev();
        rows.map(|(row, span)| (row, self.name_at(*span)))
    }

    fn name_at(&self, span: Span) -> Cow<'_, [u8]> {
        let [start, end] =
            [span.start, span.end].map(|it| it.wrapping_sub(self.removed_bytes) as usize);
        let (front, back) = self.names.as_slices();
        if end <= front.len() {
            Cow::Borrowed(&front[start..end])
        } else if start >= front.len() {
            Cow::Borrowed(&back[start - front.len()..end - front.len()])
        } else {
            Cow::Owned([&front[start..], &back[..end - front.len()]].concat())
        }
    }

    /// The memory that it has reserved, or pins.
    #[cfg(test)]
    pub(super) fn bytes(&self) -> usize {
        self.rows.capacity() * size_of::<(Row, Span)>() + self.names.capacity() + self.text_bytes
    }

    #[cfg(test)]
    pub(super) const fn pretend_to_have_removed(&mut self, bytes: u32) {
        self.removed_bytes = bytes;
    }
}
