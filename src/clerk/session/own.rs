//! Tracks the locks that a clerk holds, to warn of self-deadlock.
//!
//! A request that waits for a lock of its own clerk is not an error, as another task can release or
//! unlock that lock. But nearly always the waiting task is the holder, and waits for ever.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use foldhash::fast::RandomState;
use tokio::task;

use crate::config::MAX_REMEMBERED_LOCKS;
use crate::service::LockMode;
use crate::types::LockName;

/// The locks that the clones of a clerk hold, as far as they know.
#[derive(Debug, Default)]
pub(in crate::clerk) struct OwnLocks {
    table: Mutex<HashMap<LockName, OwnLock, RandomState>>,
}

/// How the clerk holds a lock.
#[derive(Debug, Clone, Copy, Default)]
struct OwnLock {
    /// As an unowned lock, by `lock`.
    is_locked: bool,
    /// The sum of the weights of its guards.
    weight: u64,
    /// The mode of the last guard.
    mode: LockMode,
    /// The task that acquired the last guard.
    task: Option<task::Id>,
    /// Whether a warning was logged since the last grant.
    has_warned: bool,
}

impl OwnLocks {
    pub(in crate::clerk) fn locked(&self, name: &LockName) {
        let mut table = self.table();
        if table.len() < MAX_REMEMBERED_LOCKS {
            table.entry(name.clone()).or_default().is_locked = true;
        }
    }

    pub(in crate::clerk) fn unlocked(&self, name: &LockName) {
        self.change(name, |own| own.is_locked = false);
    }

    pub(in crate::clerk) fn acquired(
        &self,
        name: &LockName,
        mode: LockMode,
        weight: u32,
        by: Option<task::Id>,
    ) {
        let mut table = self.table();
        let own = table.entry(name.clone()).or_default();
        own.weight += u64::from(weight);
        own.mode = mode;
        own.task = by;
        own.has_warned = false;
    }

    /// Notes that the current task has taken over the guard of `name`.
    pub(in crate::clerk) fn moved_here(&self, name: &LockName) {
        self.change(name, |own| own.task = task::try_id());
    }

    pub(in crate::clerk) fn released(&self, name: &LockName, weight: u32) {
        self.change(name, |own| own.weight -= u64::from(weight));
    }

    /// Whether a request for `name` waits for this clerk itself.
    pub(in crate::clerk) fn exclude(&self, name: &LockName, mode: LockMode, weight: u32) -> bool {
        self.table()
            .get(name)
            .is_some_and(|own| own.excludes(mode, weight))
    }

    /// Logs a warning, once for each grant, if a request for `name` waits for its `caller`, or for
    /// a lock that no guard releases.
    pub(in crate::clerk) fn warn_if_excluded(
        &self,
        name: &LockName,
        mode: LockMode,
        weight: u32,
        caller: Option<task::Id>,
    ) {
        let mut table = self.table();
        let Some(own) = table.get_mut(name).filter(|own| own.excludes(mode, weight)) else {
            return;
        };
        let is_locked = own.is_locked;
        let is_mistaken = is_locked || own.task == caller;
        if !is_mistaken || std::mem::replace(&mut own.has_warned, true) {
            return;
        }
        drop(table);
        if is_locked {
            tracing::warn!(
                "acquiring {name:?} waits for its own clerk, which has locked it: until somebody \
                 unlocks it"
            );
        } else {
            tracing::warn!(
                "acquiring {name:?} waits for its own task, which holds it: until another task \
                 releases it"
            );
        }
    }

    fn change(&self, name: &LockName, change: impl FnOnce(&mut OwnLock)) {
        let mut table = self.table();
        if let Some(own) = table.get_mut(name) {
            change(own);
            if !own.is_locked && own.weight == 0 {
                table.remove(name);
            }
        }
    }

    /// The table is consistent after every step, so a poisoned lock is sound.
    fn table(&self) -> MutexGuard<'_, HashMap<LockName, OwnLock, RandomState>> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl OwnLock {
    fn excludes(&self, mode: LockMode, weight: u32) -> bool {
        let permits = self.mode.most_holders().min(mode.most_holders());
        self.is_locked || self.weight + u64::from(weight) > u64::from(permits)
    }
}
