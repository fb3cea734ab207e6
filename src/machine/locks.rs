//! The lock table. A lock that is not in it is free: free locks take no memory.

use std::num::NonZeroU32;

use super::digest::{self, EntryHash, Sum};
use super::footprint;
use super::owned::{Owned, Unowned};
use super::queue_entry::{AcquireRequest, Grant, Holder, Ordinal, QueueEntry};
use super::shards::{self, Shard, Table, Walk};
use super::usage::Usage;
use crate::config::LOCK_SHARDS;
use crate::service::{LockMode, Revision};
use crate::types::{IdentityHash, LockName, Token, UnixTime};
#[cfg(test)]
use crate::types::{Seq, SessionId};

/// A snapshot costs a pointer for each shard, and a shard grows in one step. Tests keep many
/// machines, so they use few shards.
const SHARDS: usize = if cfg!(test) { 4 } else { LOCK_SHARDS as usize };

/// A held lock. Nearly all locks are unowned without waiters: a null pointer, unless they count
/// against a quota.
pub(super) type Entry = Option<Box<Owned>>;

/// Returns the unowned lock, if a lock is unowned and held.
pub(super) fn unowned(entry: &Entry) -> Option<Unowned> {
    match entry {
        None => Some(Unowned::default()),
        Some(owned) => owned.unowned,
    }
}

/// The state of one lock, for tests.
#[cfg(test)]
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Queue {
    /// Whether it is unowned and held.
    pub(crate) unowned: bool,
    /// Every queue entry in order: its session, its call, and the token of a holder.
    pub(crate) entries: Vec<((SessionId, Seq), Option<Token>)>,
}

/// The held locks.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Locks {
    table: Table<LockName, Entry>,
    /// The number of unowned locks.
    unowned: u64,
    entries: u64,
    /// The number of waiters.
    waiters: u64,
    /// The memory that the locks take, by [`footprint`].
    bytes: u64,
    /// The number of locks that each identity holds or waits for.
    used: Usage,
    sum: Sum,
}

/// The result of an `unlock`.
pub(super) enum Unlocked {
    /// It was free already.
    WasFree,
    /// It is free now.
    Freed,
    /// It is unlocked, and sessions wait for it: the caller must grant it to them.
    Awaited,
    /// A session owns it. Nothing was changed.
    Owned,
}

/// A queue entry that was removed.
pub(super) struct Removed {
    pub(super) entry: QueueEntry,
    /// Whether sessions wait for its lock: the caller must then grant it to them.
    pub(super) is_awaited: bool,
}

impl Default for Locks {
    fn default() -> Self {
        Self {
            table: Table::new(SHARDS),
            unowned: 0,
            entries: 0,
            waiters: 0,
            bytes: 0,
            used: Usage::default(),
            sum: Sum::default(),
        }
    }
}

impl Locks {
    /// Takes an unowned lock for an identity if it is free, and returns whether it was.
    pub(super) fn lock(&mut self, name: &LockName, identity: Option<IdentityHash>) -> bool {
        let hash = digest::of_lock(name);
        if self.table.get(slot(hash), name).is_some() {
            return false;
        }
        let entry = identity.map(|_| Box::new(Owned::unowned(identity)));
        self.table.insert(slot(hash), name.clone(), entry);
        self.unowned += 1;
        self.bytes += footprint::of_lock(name) + footprint::of_identity(identity);
        self.used.add(identity);
        self.sum.add(digest::of_unowned(hash, identity));
        true
    }

    /// Frees the lock if it is unowned and held. The caller must then grant the lock to waiters.
    pub(super) fn unlock(&mut self, name: &LockName) -> Unlocked {
        let hash = digest::of_lock(name);
        let Some(mut found) = self.table.find_mut(slot(hash), name) else {
            return Unlocked::WasFree;
        };
        let (identity, is_awaited) = match found.value() {
            None => (None, false),
            Some(owned) if owned.is_owned() => return Unlocked::Owned,
            Some(owned) => {
                let identity = owned.unowned.take().and_then(|unowned| unowned.identity);
                (identity, !owned.is_free())
            }
        };
        self.unowned -= 1;
        self.bytes -= footprint::of_identity(identity);
        self.used.remove(identity);
        self.sum.remove(digest::of_unowned(hash, identity));
        if is_awaited {
            return Unlocked::Awaited;
        }
        found.remove();
        self.bytes -= footprint::of_lock(name);
        Unlocked::Freed
    }

    /// Prepares the removal of that many queue entries. [`Self::free_room`] must follow, and visits
    /// each shard, which only many removals are worth.
    pub(super) const fn keep_room(&mut self, removals: usize) {
        if removals >= SHARDS {
            self.table.keep_room();
        }
    }

    pub(super) fn free_room(&mut self) {
        self.table.free_room();
    }

    pub(super) fn is_held(&self, name: &LockName) -> bool {
        self.entry(name).is_some()
    }

    /// Whether a session owns the lock.
    pub(super) fn is_owned(&self, name: &LockName) -> bool {
        self.owned(name).is_some_and(Owned::is_owned)
    }

    pub(super) fn has_waiters(&self, name: &LockName) -> bool {
        self.owned(name).is_some_and(|owned| owned.waiters() > 0)
    }

    /// Whether a new request would be granted at once.
    pub(super) fn admits(&self, name: &LockName, mode: LockMode, weight: NonZeroU32) -> bool {
        match self.entry(name) {
            None => true,
            Some(None) => false,
            Some(Some(owned)) => owned.admits(mode, weight),
        }
    }

    pub(super) fn entry_at(&self, name: &LockName, ordinal: Ordinal) -> Option<QueueEntry> {
        self.owned(name)?.entry(ordinal)
    }

    /// The holder with this token.
    pub(super) fn holder(&self, name: &LockName, token: Token) -> Option<Holder> {
        let mut holders = self.owned(name)?.holders().iter().copied();
        holders.find(|holder| holder.grant.token == token)
    }

    /// The held locks in a shard.
    pub(super) fn shard(&self, shard: usize) -> Option<&Shard<LockName, Entry>> {
        self.table.shard(shard)
    }

    /// Inserts a queue entry. Returns false if its ordinal is not new.
    pub(super) fn insert(&mut self, name: &LockName, ordinal: Ordinal, entry: QueueEntry) -> bool {
        let hash = digest::of_lock(name);
        let lock = self.table.get_or_insert_with(slot(hash), name, || {
            self.bytes += footprint::of_lock(name);
            Some(Box::default())
        });
        let owned = lock.get_or_insert_with(|| Box::new(Owned::unowned(None)));
        let new = owned.insert(ordinal, entry);
        if new {
            self.sum.add(digest::of_queue_entry(hash, ordinal, &entry));
            self.entries += 1;
            self.bytes += footprint::of_queue_entry(name);
            self.waiters += u64::from(entry.grant.is_none());
            self.used.add(entry.request.identity);
        }
        new
    }

    /// Removes a queue entry, and the lock if it is free then.
    pub(super) fn remove(&mut self, name: &LockName, ordinal: Ordinal) -> Option<Removed> {
        let hash = digest::of_lock(name);
        let mut found = self.table.find_mut(slot(hash), name)?;
        let owned = found.value().as_mut()?;
        let entry = owned.remove(ordinal)?;
        let is_awaited = owned.waiters() > 0;
        if owned.is_free() {
            found.remove();
            self.bytes -= footprint::of_lock(name);
        } else if owned.is_only_unowned() {
            *found.value() = None;
        }
        self.sum
            .remove(digest::of_queue_entry(hash, ordinal, &entry));
        self.entries -= 1;
        self.bytes -= footprint::of_queue_entry(name);
        self.waiters -= u64::from(entry.grant.is_none());
        self.used.remove(entry.request.identity);
        Some(Removed { entry, is_awaited })
    }

    /// Grants the lock to the waiters that its mode admits. If others still wait, marks the lock
    /// contended for its holders. Each change gets the next revision. Calls `notified` for each
    /// changed entry.
    pub(super) fn grant_waiters(
        &mut self,
        name: &LockName,
        since: UnixTime,
        mut next_revision: impl FnMut() -> Revision,
        mut notified: impl FnMut(Ordinal, AcquireRequest, Grant),
    ) {
        if self.waiters == 0 {
            return;
        }
        let hash = digest::of_lock(name);
        let Some(Some(owned)) = self.table.get_mut(slot(hash), name) else {
            return;
        };
        let mut update = |owned: &mut Owned, ordinal, grant| {
            let Some(before) = owned.grant(ordinal, grant) else {
                return;
            };
            let after = QueueEntry {
                grant: Some(grant),
                ..before
            };
            self.sum
                .remove(digest::of_queue_entry(hash, ordinal, &before));
            self.sum.add(digest::of_queue_entry(hash, ordinal, &after));
            self.waiters -= u64::from(before.grant.is_none());
            notified(ordinal, before.request, grant);
        };
        while let Some(ordinal) = owned.next_in_turn() {
            let grant = Grant {
                token: Token(next_revision().0),
                contended: None,
                since,
            };
            update(owned, ordinal, grant);
        }
        for ordinal in owned.unaware() {
            let Some(grant) = owned.entry(ordinal).and_then(|entry| entry.grant) else {
                continue;
            };
            let contended = Some(next_revision());
            update(owned, ordinal, Grant { contended, ..grant });
        }
    }

    #[cfg(test)]
    pub(super) fn queue_of(&self, name: &LockName) -> Queue {
        let entry = self.entry(name);
        let owned = self.owned(name).into_iter();
        let entries = owned.flat_map(|owned| owned.entries(Ordinal::default()));
        Queue {
            unowned: entry.and_then(unowned).is_some(),
            entries: entries
                .map(|(_, QueueEntry { request, grant })| {
                    (
                        (request.session, request.seq),
                        grant.map(|grant| grant.token),
                    )
                })
                .collect(),
        }
    }

    /// The stored state of a held lock.
    pub(super) fn entry(&self, name: &LockName) -> Option<&Entry> {
        self.table.get(slot(digest::of_lock(name)), name)
    }

    pub(super) fn owned(&self, name: &LockName) -> Option<&Owned> {
        self.entry(name)?.as_deref()
    }

    pub(super) const fn held(&self) -> u64 {
        self.table.len()
    }

    pub(super) const fn unowned(&self) -> u64 {
        self.unowned
    }

    /// The number of holders and waiters.
    pub(super) const fn entries(&self) -> u64 {
        self.entries
    }

    /// The number of waiters.
    pub(super) const fn waiters(&self) -> u64 {
        self.waiters
    }

    /// The memory that the locks take, in bytes.
    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn locks_of(&self, identity: IdentityHash) -> u64 {
        self.used.of(identity)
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

    pub(super) fn walk(&self) -> Walk<LockName, Entry> {
        Walk::new(&self.table)
    }
}

const fn slot(hash: EntryHash) -> shards::Slot {
    shards::Slot(hash.bits())
}
