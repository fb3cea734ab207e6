//! A gate for a value in memory.

use std::sync::{Mutex, MutexGuard};

use super::{Fence, Stale};
use crate::poison::locked;
use crate::types::Token;

/// A value that only accepts writes whose token is not below the highest seen.
///
/// The gate owns the value, like a [`Mutex`], so that no writer can avoid the check, and none can
/// be paused between the check and the write. Threads can share it.
///
/// Do not use the same gate inside a closure: it would wait for itself for ever. If a closure
/// panics, the value stays as it is, and the gate still works.
#[derive(Debug, Default)]
pub struct MemoryGate<T> {
    guarded: Mutex<Guarded<T>>,
}

#[derive(Debug, Default)]
struct Guarded<T> {
    fence: Fence,
    value: T,
}

impl<T> MemoryGate<T> {
    /// Creates a gate for `value` that has seen no token.
    pub const fn new(value: T) -> Self {
        let fence = Fence::new();
        Self {
            guarded: Mutex::new(Guarded { fence, value }),
        }
    }

    /// Runs `write` on the value if `token` is not below the highest seen, and returns its result.
    ///
    /// # Errors
    ///
    /// [`Stale`] if the gate has seen a higher token. `write` did not run.
    pub fn write<R>(&self, token: Token, write: impl FnOnce(&mut T) -> R) -> Result<R, Stale> {
        let mut guarded = self.guarded();
        guarded.fence.admit(token)?;
        Ok(write(&mut guarded.value))
    }

    /// Runs `read` on the value. Readers need no token.
    pub fn read<R>(&self, read: impl FnOnce(&T) -> R) -> R {
        read(&self.guarded().value)
    }

    /// Returns the highest token seen so far, or 0, for people and logs. Only
    /// [`write`](Self::write) can tell whether a write is admitted.
    pub fn highest(&self) -> Token {
        self.guarded().fence.highest()
    }

    fn guarded(&self) -> MutexGuard<'_, Guarded<T>> {
        locked(&self.guarded)
    }
}
