//! Locks that ignore poisoning.
//!
//! The state behind these locks is consistent after every step, so a panic of one holder must not
//! spread to all others. Many of them also lock in `drop`, where a second panic would abort.

use std::sync::{LockResult, Mutex, MutexGuard, PoisonError};

/// Locks `mutex`, also if a holder has panicked.
pub fn locked<T: ?Sized>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    unpoisoned(mutex.lock())
}

/// Returns the guard of any other operation on a lock, such as the wait for a condition variable.
pub fn unpoisoned<G>(result: LockResult<G>) -> G {
    result.unwrap_or_else(PoisonError::into_inner)
}
