//! The entries of the log in memory, and how much memory any range of them takes.

use std::collections::VecDeque;
use std::ops::{Bound, Range, RangeBounds};

use super::RaftEntry;

/// The memory of an entry beside its body, in bytes: its slot in a queue that may be half empty,
/// and the allocator's and the reference count's share.
const ENTRY_OVERHEAD: u64 = 2 * size_of::<Slot>() as u64 + 48;

/// Consecutive entries.
#[derive(Default)]
pub(super) struct Entries {
    slots: VecDeque<Slot>,
    /// The offset after the last entry.
    end: u64,
}

struct Slot {
    entry: RaftEntry,
    /// The memory of all earlier entries, including those that were purged.
    offset: u64,
}

impl Entries {
    fn first(&self) -> Option<&RaftEntry> {
        self.slots.front().map(|it| &it.entry)
    }

    pub(super) fn last(&self) -> Option<&RaftEntry> {
        self.slots.back().map(|it| &it.entry)
    }

    /// Appends an entry, and returns the offsets of its memory.
    pub(super) fn push(&mut self, entry: RaftEntry, body_bytes: usize) -> Range<u64> {
        let offset = self.end;
        self.end += body_bytes as u64 + ENTRY_OVERHEAD;
        self.slots.push_back(Slot { entry, offset });
        offset..self.end
    }

    /// Removes the entries from `index` on.
    pub(super) fn truncate(&mut self, index: u64) {
        let place = self.place_of(index);
        self.end = self.offset_at(place);
        self.slots.truncate(place);
    }

    pub(super) fn purge(&mut self, through: u64) {
        self.slots.drain(self.places(..=through));
    }

    /// Returns those of the entries with these indices that exist.
    pub(super) fn read(&self, indices: impl RangeBounds<u64>) -> Vec<RaftEntry> {
        let slots = self.slots.range(self.places(indices));
        slots.map(|it| it.entry.clone()).collect()
    }

    pub(super) fn memory_of(&self, indices: impl RangeBounds<u64>) -> u64 {
        let Range { start, end } = self.places(indices);
        self.offset_at(end) - self.offset_at(start)
    }

    /// The last entry to remove, so that those up to `through` take at most `bytes`.
    pub(super) fn excess(&self, through: u64, bytes: u64) -> Option<u64> {
        let kept_from = self
            .offset_at(self.place_of(through + 1))
            .saturating_sub(bytes);
        let removed = self.slots.partition_point(|it| it.offset < kept_from);
        Some(self.slots[removed.checked_sub(1)?].entry.log_id.index)
    }

    fn offset_at(&self, place: usize) -> u64 {
        self.slots.get(place).map_or(self.end, |it| it.offset)
    }

    /// The position in `slots` of an index, or the nearest one.
    fn place_of(&self, index: u64) -> usize {
        let place = index.saturating_sub(self.first().map_or(0, |it| it.log_id.index));
        usize::try_from(place).map_or(self.slots.len(), |place| place.min(self.slots.len()))
    }

    fn places(&self, indices: impl RangeBounds<u64>) -> Range<usize> {
        let start = match indices.start_bound() {
            Bound::Included(index) => self.place_of(*index),
            Bound::Excluded(index) => self.place_of(index + 1),
            Bound::Unbounded => 0,
        };
        let end = match indices.end_bound() {
            Bound::Included(index) => self.place_of(index + 1),
            Bound::Excluded(index) => self.place_of(*index),
            Bound::Unbounded => self.slots.len(),
        };
        start..end.max(start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::quorum::entry::Entry;
    use crate::engine::quorum::protocol::Position;
    use crate::engine::quorum::raft::types::entry_of;
    use crate::types::Term;

    #[test]
    fn entries_of_any_size_are_counted_through_purges_and_truncations() {
        let mut entries = Entries::default();
        for (index, bytes) in [(5, 10), (6, 9_000), (7, 20), (8, 30)] {
            let entry = entry_of(
                Position {
                    term: Term(1),
                    index,
                },
                Entry::Blank.encode(),
            );
            entries.push(entry.expect("an entry"), bytes);
        }
        assert_eq!(entries.memory_of(7..), 50 + 2 * ENTRY_OVERHEAD);
        assert_eq!(entries.excess(7, 10_000), None);
        assert_eq!(entries.excess(7, 20 + ENTRY_OVERHEAD), Some(6));
        assert_eq!(entries.excess(7, 19 + ENTRY_OVERHEAD), Some(7));
        entries.purge(6);
        entries.truncate(8);
        assert_eq!(entries.memory_of(..), 20 + ENTRY_OVERHEAD);
        assert_eq!(entries.excess(6, 0), None);
    }
}
