//! The values of queue entries. Most entries have none, so they are kept apart from the queues.

use super::digest::{self, Sum};
use super::footprint;
use super::queue_entry::AcquireRequest;
use super::shards::{Slot, Table};
use crate::service::AcquireAttributes;
use crate::types::{LockValue, Seq, SessionId};

/// The number of shards, as in the lock table.
const SHARDS: usize = if cfg!(test) { 4 } else { 1024 };

/// All values, by the calls that made their queue entries.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Values {
    table: Table<(SessionId, Seq), LockValue>,
    /// Their size in memory, by [`footprint`].
    bytes: u64,
    sum: Sum,
}

impl Default for Values {
    fn default() -> Self {
        Self {
            table: Table::new(SHARDS),
            bytes: 0,
            sum: Sum::default(),
        }
    }
}

impl Values {
    pub(super) fn get(&self, request: &AcquireRequest) -> Option<&LockValue> {
        self.table
            .get(slot(request), &(request.session, request.seq))
    }

    pub(super) fn attributes(&self, request: &AcquireRequest) -> AcquireAttributes {
        AcquireAttributes {
            weight: request.weight,
            value: self.get(request).cloned(),
        }
    }

    /// Removes the value of an entry, and returns it.
    pub(super) fn remove(&mut self, request: &AcquireRequest) -> Option<LockValue> {
        if self.table.len() == 0 {
            return None;
        }
        let key = (request.session, request.seq);
        let old = self.table.remove(slot(request), &key)?;
        self.bytes -= footprint::of_value(&old);
        self.sum.remove(digest::of_value(request, &old));
        Some(old)
    }

    /// Replaces or removes the value of an entry.
    pub(super) fn set(&mut self, request: &AcquireRequest, value: Option<LockValue>) {
        let key = (request.session, request.seq);
        self.remove(request);
        if let Some(new) = value {
            self.bytes += footprint::of_value(&new);
            self.sum.add(digest::of_value(request, &new));
            self.table.insert(slot(request), key, new);
        }
    }

    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn merge_some(&mut self) {
        self.table.merge_some();
    }

    #[cfg(test)]
    pub(super) fn is_merged(&self) -> bool {
        self.table.is_merged()
    }

    pub(super) const fn sum(&self) -> Sum {
        self.sum
    }
}

/// Derives the slot from the session id and the sequence number. Both increase, so their sums are
/// spread evenly.
const fn slot(request: &AcquireRequest) -> Slot {
    Slot(request.session.0.wrapping_add(request.seq.0))
}
