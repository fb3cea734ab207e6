//! The faults that a proxy shares with its connections.
//!
//! Tokio's `watch` would wake those connections in a random order, which no seed repeats.

use std::sync::{Arc, Mutex};

use tokio::sync::Notify;

use super::Faults;
use crate::poison::locked;

/// Clones share the faults.
#[derive(Debug, Clone, Default)]
pub(super) struct ActiveFaults(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    faults: Mutex<Faults>,
    changed: Notify,
}

impl ActiveFaults {
    pub(super) fn now(&self) -> Faults {
        *locked(&self.0.faults)
    }

    pub(super) fn change(&self, change: impl FnOnce(&mut Faults)) {
        change(&mut locked(&self.0.faults));
        self.0.changed.notify_waiters();
    }

    /// Waits until the faults meet `condition`, and returns them.
    pub(super) async fn until(&self, condition: impl Fn(&Faults) -> bool) -> Faults {
        loop {
            let changed = self.0.changed.notified();
            let faults = self.now();
            if condition(&faults) {
                return faults;
            }
            changed.await;
        }
    }
}
