//! A shared value whose changes wake tasks in the order in which they began to wait.
//!
//! Tokio's `watch` channel wakes several tasks in a random order, which no seed reaches. So a value
//! on which many tasks of a clerk or a server wait is kept here, and a test repeats from its seed.

use std::sync::{RwLock, RwLockReadGuard};

use tokio::sync::Notify;

use crate::poison::unpoisoned;

/// A value that tasks can wait for.
#[derive(Debug)]
pub(crate) struct Watched<T> {
    value: RwLock<T>,
    changed: Notify,
}

impl<T> Watched<T> {
    pub(crate) fn new(value: T) -> Self {
        Self {
            value: RwLock::new(value),
            changed: Notify::new(),
        }
    }

    /// Locks the value for reading.
    pub(crate) fn borrow(&self) -> RwLockReadGuard<'_, T> {
        unpoisoned(self.value.read())
    }

    /// Changes the value, and wakes the waiting tasks if `change` returns true.
    pub(crate) fn modify(&self, change: impl FnOnce(&mut T) -> bool) {
        let mut value = unpoisoned(self.value.write());
        let wakes = change(&mut value);
        drop(value);
        if wakes {
            self.changed.notify_waiters();
        }
    }

    /// Waits until `condition` holds for the value.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub(crate) async fn wait_for(&self, condition: impl Fn(&T) -> bool) {
        loop {
            // This future sees every later change, so none is missed after the check.
            let changed = self.changed.notified();
            if condition(&self.borrow()) {
                return;
            }
            changed.await;
        }
    }
}
