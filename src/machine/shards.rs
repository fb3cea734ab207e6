//! A hash map in shards, which clones share until one of them writes.
//!
//! A server that is synced gets a consistent snapshot of the machine while clients continue. So
//! cloning a [`Table`] copies only pointers, and a later write copies only its entry
//! ([`shard`]).

mod shard;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, VecDeque};
use std::hash::Hash;
use std::sync::Arc;

pub(super) use self::shard::Shard;
use self::shard::{Map, free_room, make_room};

/// How many entries of a table's frozen shards a command merges. A command inserts at most one, so
/// merging catches up. More would make a round of calls take several times as long meanwhile.
const ENTRIES_MERGED: usize = 2;

/// Where an entry is stored: a well spread number that depends only on its key, so that the order
/// of a snapshot does not depend on a seed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Slot(pub(super) u64);

/// A hash map in a fixed number of copy-on-write shards.
#[derive(Clone)]
pub(super) struct Table<K, V> {
    shards: Box<[Arc<Shard<K, V>>]>,
    /// The shards that have a frozen part. A [`Walk`] drops them in this order.
    frozen: BTreeSet<usize>,
    len: u64,
    /// Set from [`Self::keep_room`] to [`Self::free_room`], which are in one command.
    keeps_room: bool,
}

impl<K: Hash + Eq + Clone, V: Clone> Table<K, V> {
    /// Creates an empty table. Its shards are shared until they are written to.
    pub(super) fn new(shards: usize) -> Self {
        assert!(shards.is_power_of_two(), "an index is a mask");
        Self {
            shards: vec![Arc::default(); shards].into_boxed_slice(),
            frozen: BTreeSet::new(),
            len: 0,
            keeps_room: false,
        }
    }

    pub(super) const fn len(&self) -> u64 {
        self.len
    }

    pub(super) fn get(&self, slot: Slot, key: &K) -> Option<&V> {
        self.shards[self.index(slot)].get(key)
    }

    /// Returns a mutable value. Freezes a shared shard even if the key is missing, so call
    /// [`find_mut`](Self::find_mut) where that is likely.
    pub(super) fn get_mut(&mut self, slot: Slot, key: &K) -> Option<&mut V> {
        self.map_for(slot, key).0.get_mut(key)
    }

    /// Inserts an entry. Its key must be new.
    pub(super) fn insert(&mut self, slot: Slot, key: K, value: V) {
        let (map, len) = self.map_for(slot, &key);
        make_room(map);
        let previous = map.insert(key, value);
        debug_assert!(previous.is_none(), "the key must be new");
        *len += 1;
    }

    /// Returns the value of an entry, inserting it if it is missing.
    pub(super) fn get_or_insert_with(
        &mut self,
        slot: Slot,
        key: &K,
        value: impl FnOnce() -> V,
    ) -> &mut V {
        let (map, len) = self.map_for(slot, key);
        let position = map.get_index_of(key).unwrap_or_else(|| {
            make_room(map);
            *len += 1;
            map.insert_full(key.clone(), value()).0
        });
        &mut map[position]
    }

    /// Finds an entry, to change or remove it. Freezes no shared shard if the entry is missing.
    pub(super) fn find_mut(&mut self, slot: Slot, key: &K) -> Option<Found<'_, K, V>> {
        let shard = &self.shards[self.index(slot)];
        if is_shared(shard) {
            shard.get(key)?;
        }
        let keeps_room = self.keeps_room;
        let (map, len) = self.map_for(slot, key);
        Some(Found {
            position: map.get_index_of(key)?,
            map,
            len,
            keeps_room,
        })
    }

    pub(super) fn remove(&mut self, slot: Slot, key: &K) -> Option<V> {
        self.find_mut(slot, key)?.remove()
    }

    /// Merges a few entries of the frozen shards that no clone reads any more. Each command calls
    /// this, so stale entries are freed even if their table gets no more writes.
    pub(super) fn merge_some(&mut self) {
        if !self.frozen.is_empty() {
            self.merge(ENTRIES_MERGED);
        }
    }

    #[cold]
    fn merge(&mut self, entries: usize) {
        for _ in 0..entries {
            let first = self.frozen.first();
            let Some(shard) = first.and_then(|index| Arc::get_mut(&mut self.shards[*index])) else {
                return;
            };
            if shard.merge_entry() {
                self.frozen.pop_first();
            }
        }
    }

    /// Whether no shard has a frozen part.
    #[cfg(test)]
    pub(super) fn is_merged(&self) -> bool {
        self.frozen.is_empty()
    }

    /// Lets no removal shrink a shard until [`Self::free_room`].
    ///
    /// Shrinking allocates, and glibc's allocator then sorts the blocks that were freed. Between
    /// many removals it would sort the same growing blocks again and again, for about a second.
    pub(super) const fn keep_room(&mut self) {
        self.keeps_room = true;
    }

    /// Shrinks the shards that the removals since [`Self::keep_room`] have left too large.
    pub(super) fn free_room(&mut self) {
        if std::mem::take(&mut self.keeps_room) {
            let unshared = self.shards.iter_mut().filter_map(Arc::get_mut);
            unshared.for_each(Shard::free_room);
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.shards.iter().flat_map(|shard| shard.iter())
    }

    /// A shard; `None` if it does not exist.
    pub(super) fn shard(&self, shard: usize) -> Option<&Shard<K, V>> {
        self.shards.get(shard).map(Arc::as_ref)
    }

    fn index(&self, slot: Slot) -> usize {
        #[expect(
            clippy::cast_possible_truncation,
            reason = "less than the number of shards"
        )]
        let index = (slot.0 & (self.shards.len() as u64 - 1)) as usize;
        index
    }

    /// The map that takes a write to `key`, and the length of the table.
    #[inline]
    fn map_for(&mut self, slot: Slot, key: &K) -> (&mut Map<K, V>, &mut u64) {
        let index = self.index(slot);
        let shard = &mut self.shards[index];
        if is_shared(shard) {
            Self::unshare(shard, index, &mut self.frozen);
        }
        let shard = Arc::get_mut(shard).expect("only this table could share it again");
        (shard.map_for(key), &mut self.len)
    }

    #[cold]
    fn unshare(shard: &mut Arc<Shard<K, V>>, index: usize, frozen: &mut BTreeSet<usize>) {
        if Shard::freeze(shard) {
            frozen.insert(index);
        } else {
            Arc::make_mut(shard);
        }
    }
}

impl<K: Hash + Eq, V: Eq> PartialEq for Table<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.shards == other.shards
    }
}

impl<K: Hash + Eq, V: Eq> Eq for Table<K, V> {}

/// Another thread may drop its clone at any time, which only makes a freeze needless.
fn is_shared<T>(shard: &Arc<T>) -> bool {
    Arc::strong_count(shard) > 1
}

/// An entry that can be changed and then removed, without another lookup.
pub(super) struct Found<'a, K, V> {
    map: &'a mut Map<K, V>,
    position: usize,
    /// The length of the table.
    len: &'a mut u64,
    keeps_room: bool,
}

impl<K: Hash + Eq, V> Found<'_, K, V> {
    pub(super) fn value(&mut self) -> &mut V {
        &mut self.map[self.position]
    }

    pub(super) fn remove(self) -> Option<V> {
        let (_, value) = self.map.swap_remove_index(self.position)?;
        if !self.keeps_room {
            free_room(self.map);
        }
        *self.len -= 1;
        Some(value)
    }
}

/// Walks over the entries that a table had, and drops each shard after it.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Walk<K: Hash + Eq, V> {
    /// The remaining shards, without the empty ones.
    shards: VecDeque<Arc<Shard<K, V>>>,
    /// The position in the first shard from which on entries remain.
    entry: usize,
}

impl<K: Hash + Eq, V> Walk<K, V> {
    pub(super) fn new(table: &Table<K, V>) -> Self {
        let shards = table.shards.iter().filter(|shard| shard.len() > 0);
        Self {
            shards: shards.cloned().collect(),
            entry: 0,
        }
    }

    /// The next entry; `None` at the end.
    pub(super) fn peek(&self) -> Option<(&K, &V)> {
        Some(self.shards.front()?.first_from(self.entry)?.1)
    }

    /// Skips the next entry.
    pub(super) fn advance(&mut self) {
        let next = self.shards.front().and_then(|it| it.first_from(self.entry));
        self.entry = next.map_or(0, |(position, _)| position + 1);
        if self.peek().is_none() {
            self.shards.pop_front();
            self.entry = 0;
        }
    }
}
