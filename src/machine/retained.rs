//! Retained locks: they stay held for a time, even if their session releases them or ends.
//!
//! A lock is retained by its token. When its session releases it or ends, the queue entry stays,
//! and this table stores who held it. The primary sets the remaining time with [`Command::Elapse`].
//!
//! [`Command::Elapse`]: super::Command::Elapse

use super::digest::{self, EntryHash, Sum};
use super::owned::{Owner, RetainedLock};
use super::shards::{Slot as At, Table, Walk};
use crate::types::{Retention, Token};

/// The number of shards, as in the lock table.
const SHARDS: usize = if cfg!(test) { 4 } else { 1024 };

/// All retained locks, by token.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Retained {
    table: Table<Token, RetainedLock>,
    sum: Sum,
}

impl Default for Retained {
    fn default() -> Self {
        Self {
            table: Table::new(SHARDS),
            sum: Sum::default(),
        }
    }
}

impl Retained {
    pub(super) fn get(&self, token: Token) -> Option<&RetainedLock> {
        self.table.get(at(token), &token)
    }

    /// Inserts a retained lock. Returns false if its token is not new.
    pub(super) fn insert(&mut self, token: Token, lock: RetainedLock) -> bool {
        let is_new = self.get(token).is_none();
        if is_new {
            self.sum.add(hash(token, &lock));
            self.table.insert(at(token), token, lock);
        }
        is_new
    }

    pub(super) fn remove(&mut self, token: Token) -> Option<RetainedLock> {
        let lock = self.table.remove(at(token), &token)?;
        self.sum.remove(hash(token, &lock));
        Some(lock)
    }

    /// Sets the remaining time.
    pub(super) fn count_down(&mut self, token: Token, left: Retention) {
        self.change(token, |lock| lock.left = left);
    }

    /// Notes that the session of a lock has released it. Returns whether the lock is retained.
    pub(super) fn leave(&mut self, token: Token, owner: Owner) -> bool {
        self.change(token, |lock| lock.left_by = Some(owner))
    }

    fn change(&mut self, token: Token, change: impl FnOnce(&mut RetainedLock)) -> bool {
        let Some(mut lock) = self.remove(token) else {
            return false;
        };
        change(&mut lock);
        self.insert(token, lock)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Token, &RetainedLock)> {
        self.table.iter().map(|(token, lock)| (*token, lock))
    }

    pub(super) const fn len(&self) -> u64 {
        self.table.len()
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

    pub(super) fn walk(&self) -> Walk<Token, RetainedLock> {
        Walk::new(&self.table)
    }
}

/// Uses the token as the slot: tokens increase, so they are spread evenly.
const fn at(token: Token) -> At {
    At(token.0)
}

fn hash(token: Token, lock: &RetainedLock) -> EntryHash {
    digest::of_retained(token, lock)
}
