//! One shard of a table: a hash map that keeps its writes beside the entries that a snapshot reads.
//!
//! A copy of a shard would take thousands of allocations, and one round of calls writes to nearly
//! every shard. So a write freezes a shared shard instead, and copies only the entry that it
//! changes. Once the snapshot has dropped the shard, the two parts are merged, an entry at a time.

use std::hash::Hash;
use std::sync::Arc;

use foldhash::fast::RandomState;
use indexmap::IndexMap;

/// A shard of up to this many entries is copied instead of frozen, and keeps its unused capacity.
pub(super) const SMALL: usize = 8;

pub(super) type Map<K, V> = IndexMap<K, V, RandomState>;

#[derive(Clone)]
pub(in crate::machine) struct Shard<K, V> {
    /// All entries that are not frozen.
    entries: Map<K, V>,
    frozen: Option<Frozen<K, V>>,
}

/// The entries that a shard had when it was frozen.
#[derive(Clone)]
struct Frozen<K, V> {
    /// It has no frozen part of its own, so a lookup searches at most two maps.
    shard: Arc<Shard<K, V>>,
    /// For each position, whether its entry has been changed or removed. Merging shortens it.
    stale: Vec<bool>,
    /// The number of entries that are not stale.
    len: usize,
}

impl<K, V> Default for Shard<K, V> {
    fn default() -> Self {
        Self {
            entries: Map::default(),
            frozen: None,
        }
    }
}

impl<K: Hash + Eq, V> Shard<K, V> {
    pub(in crate::machine) fn len(&self) -> usize {
        self.entries.len() + self.frozen.as_ref().map_or(0, |frozen| frozen.len)
    }

    pub(super) fn get(&self, key: &K) -> Option<&V> {
        let frozen = || self.frozen.as_ref()?.find(key).map(|(.., value)| value);
        self.entries.get(key).or_else(frozen)
    }

    pub(in crate::machine) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        let frozen = self.frozen.iter().flat_map(|it| it.iter_from(0));
        frozen.map(|(_, entry)| entry).chain(&self.entries)
    }

    /// The first entry at or after a position, and its own position. Frozen entries come first.
    pub(super) fn first_from(&self, from: usize) -> Option<(usize, (&K, &V))> {
        let Some(frozen) = &self.frozen else {
            return Some((from, self.entries.get_index(from)?));
        };
        frozen.iter_from(from).next().or_else(|| {
            let start = frozen.shard.entries.len();
            let position = from.max(start);
            Some((position, self.entries.get_index(position - start)?))
        })
    }
}

impl<K: Hash + Eq + Clone, V: Clone> Shard<K, V> {
    /// Replaces a shared shard by one that keeps its writes beside it. Returns false if it is small
    /// or has a frozen part already; a write then copies the entries that are not frozen.
    pub(super) fn freeze(shard: &mut Arc<Self>) -> bool {
        let len = shard.entries.len();
        if len <= SMALL || shard.frozen.is_some() {
            return false;
        }
        let frozen = Frozen {
            shard: Arc::clone(shard),
            stale: vec![false; len],
            len,
        };
        let beside = Self {
            entries: Map::default(),
            frozen: Some(frozen),
        };
        *shard = beside.into();
        true
    }

    /// The map in which `key` can be inserted, changed or removed.
    pub(super) fn map_for(&mut self, key: &K) -> &mut Map<K, V> {
        if let Some(frozen) = &mut self.frozen {
            frozen.thaw(key, &mut self.entries);
        }
        &mut self.entries
    }

    /// Merges one entry, unless the frozen part is still shared. Returns whether none is left.
    pub(super) fn merge_entry(&mut self) -> bool {
        let Some(frozen) = &mut self.frozen else {
            return true;
        };
        let Some(Self { entries, .. }) = Arc::get_mut(&mut frozen.shard) else {
            return false;
        };
        // The last stale entry goes first, so that the entry that takes its position is not stale.
        let last_stale = frozen.stale.iter().rposition(|is_stale| *is_stale);
        frozen.stale.truncate(last_stale.unwrap_or(0));
        if let Some(position) = last_stale {
            entries.swap_remove_index(position);
        } else if let Some((key, value)) = self.entries.pop() {
            make_room(entries);
            entries.insert(key, value);
            frozen.len += 1;
        } else {
            self.entries = std::mem::take(entries);
            self.frozen = None;
            self.free_room();
        }
        self.frozen.is_none()
    }

    pub(super) fn free_room(&mut self) {
        free_room(&mut self.entries);
    }

    #[cfg(test)]
    pub(super) fn capacity(&self) -> usize {
        self.entries.capacity() + self.frozen.as_ref().map_or(0, |it| it.shard.capacity())
    }
}

/// Which entries are frozen depends on the shard's past, which is no part of the state.
impl<K: Hash + Eq, V: PartialEq> PartialEq for Shard<K, V> {
    fn eq(&self, other: &Self) -> bool {
        let is_in_other = |(key, value)| other.get(key) == Some(value);
        self.len() == other.len() && self.iter().all(is_in_other)
    }
}

impl<K: Hash + Eq, V: Eq> Eq for Shard<K, V> {}

impl<K: Hash + Eq, V> Frozen<K, V> {
    fn is_stale(&self, position: usize) -> bool {
        self.stale.get(position) == Some(&true)
    }

    #[cold]
    fn find(&self, key: &K) -> Option<(usize, &K, &V)> {
        let found = self.shard.entries.get_full(key);
        found.filter(|(position, ..)| !self.is_stale(*position))
    }

    fn iter_from(&self, from: usize) -> impl Iterator<Item = (usize, (&K, &V))> {
        let entries = self.shard.entries.get_range(from..).unwrap_or_default();
        let entries = (from..).zip(entries);
        entries.filter(|(position, _)| !self.is_stale(*position))
    }

    /// Copies the entry of `key` into `entries`, if it is frozen.
    #[cold]
    fn thaw(&mut self, key: &K, entries: &mut Map<K, V>)
    where
        K: Clone,
        V: Clone,
    {
        let Some((position, key, value)) = self.find(key) else {
            return;
        };
        make_room(entries);
        entries.insert(key.clone(), value.clone());
        if self.stale.len() <= position {
            self.stale.resize(position + 1, false);
        }
        self.stale[position] = true;
        self.len -= 1;
    }
}

/// Grows a full map by a quarter. Doubling, as collections do, would leave a third of a large
/// table's memory unused.
pub(super) fn make_room<K: Hash + Eq, V>(map: &mut Map<K, V>) {
    if map.len() == map.capacity() {
        map.reserve_exact((map.len() / 4).max(SMALL / 2));
    }
}

/// Shrinks a map that is much too large, but not so far that the next insertion grows it.
pub(super) fn free_room<K: Hash + Eq, V>(map: &mut Map<K, V>) {
    if map.capacity() > SMALL && map.len() < map.capacity() / 4 {
        map.shrink_to(map.len() * 2);
    }
}
