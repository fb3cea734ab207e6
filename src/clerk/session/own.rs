//! Tracks the locks that a clerk holds, to warn of self-deadlock.
//!
//! A request that waits for a lock of its own clerk is not an error, as another task can release or
//! unlock that lock. But nearly always the waiting task is the holder, and waits for ever.
//!
//! A shared request under a shared guard waits only if a writer has queued between them. A task
//! that hands its guards to other tasks does that routinely, so that warning comes after a delay.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use foldhash::fast::RandomState;
use tokio::task;
use tokio::time::timeout;

use super::{GuardState, GuardView};
use crate::clerk::events;
use crate::clerk::hold::caller::Caller;
use crate::config::MAX_REMEMBERED_LOCKS;
use crate::poison::locked;
use crate::service::LockMode;
use crate::types::LockName;

/// How long a shared request waits under a shared guard of its caller before the warning. 5 s, as
/// in the Node client: longer than most holds, and than a failover.
const NESTED_READER_DELAY: Duration = Duration::from_secs(5);

/// The locks that the clones of a clerk hold, as far as they know.
#[derive(Debug, Default)]
pub(in crate::clerk) struct OwnLocks {
    table: Mutex<HashMap<LockName, OwnLock, RandomState>>,
}

/// How the clerk holds a lock.
#[derive(Debug, Default)]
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
    /// The shared guards that no warning was about. Some may have ended.
    readers: Vec<GuardView>,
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

    /// Notes a shared guard, after [`acquired`](Self::acquired).
    pub(in crate::clerk) fn add_reader(&self, guard: GuardView) {
        if let Some(own) = self.table().get_mut(guard.name()) {
            own.add_reader(guard);
        }
    }

    /// Notes that the current task has taken over a guard of the lock `name`.
    pub(super) fn moved_here(&self, name: &LockName) {
        if let Some(own) = self.table().get_mut(name) {
            own.task = task::try_id();
        }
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
            events::self_deadlock(format_args!(
                "acquiring {name:?} waits for its own clerk, which has locked it: until somebody \
                 unlocks it"
            ));
        } else {
            events::self_deadlock(format_args!(
                "acquiring {name:?} waits for its own task, which holds it: until another task \
                 releases it"
            ));
        }
    }

    /// Runs the `wait` of a queued shared request. Logs a warning, once for each grant, if its
    /// `caller` holds the lock shared both now and after [`NESTED_READER_DELAY`].
    pub(in crate::clerk) async fn wait_as_reader<T>(
        &self,
        name: &LockName,
        caller: Caller,
        mut wait: impl Future<Output = T> + Unpin,
    ) -> T {
        if !self.is_reader(name, caller) {
            return wait.await;
        }
        if let Ok(output) = timeout(NESTED_READER_DELAY, &mut wait).await {
            return output;
        }
        if self.is_reader(name, caller) {
            self.change(name, |own| {
                own.readers.retain(|guard| !guard.is_held_by(caller));
            });
            events::self_deadlock(format_args!(
                "acquiring {name:?} waits for its own task, which holds it shared while a writer \
                 is queued: until another task releases it, or the writer gives up"
            ));
        }
        wait.await
    }

    fn is_reader(&self, name: &LockName, caller: Caller) -> bool {
        self.table().get(name).is_some_and(|own| {
            let mut readers = own.readers.iter();
            readers.any(|guard| guard.is_held_by(caller) && guard.state() != GuardState::Lost)
        })
    }

    #[cfg(test)]
    pub(in crate::clerk) fn remembered_readers(&self) -> usize {
        self.table().values().map(|own| own.readers.len()).sum()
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

    fn table(&self) -> MutexGuard<'_, HashMap<LockName, OwnLock, RandomState>> {
        locked(&self.table)
    }
}

impl OwnLock {
    /// Drops ended guards only when the list is full, which takes amortized constant time.
    fn add_reader(&mut self, guard: GuardView) {
        let readers = &mut self.readers;
        if readers.len() == readers.capacity() {
            readers.retain(|it| it.acquisition.holder().is_some());
            readers.reserve(readers.len());
        }
        readers.push(guard);
    }

    fn excludes(&self, mode: LockMode, weight: u32) -> bool {
        let permits = self.mode.most_holders().min(mode.most_holders());
        self.is_locked || self.weight + u64::from(weight) > u64::from(permits)
    }
}
