//! Counts the permits in use for a limited resource, such as connections or calls.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Counts the permits that are taken. Clones share the count.
#[derive(Debug, Clone, Default)]
pub(crate) struct Budget(Arc<AtomicUsize>);

/// A part of a budget, returned when dropped.
#[derive(Debug)]
pub(crate) struct Permit {
    budget: Budget,
    count: usize,
}

impl Budget {
    /// Takes a permit, if fewer than `limit` are taken.
    pub(crate) fn take(&self, limit: usize) -> Option<Permit> {
        self.take_up_to(1, limit)
    }

    /// Takes as many of `wanted` permits as are left. Returns `None` if that is zero.
    pub(super) fn take_up_to(&self, wanted: usize, limit: usize) -> Option<Permit> {
        let mut count = 0;
        let add = |taken: usize| {
            count = wanted.min(limit.saturating_sub(taken));
            (count > 0).then_some(taken + count)
        };
        let added = self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, add);
        added.ok().map(|_| Permit {
            budget: self.clone(),
            count,
        })
    }

    /// The number of permits that are taken.
    pub(crate) fn taken(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

impl Permit {
    pub(super) const fn count(&self) -> usize {
        self.count
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.budget.0.fetch_sub(self.count, Ordering::Relaxed);
    }
}
