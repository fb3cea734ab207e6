//! An estimate of the memory that the state takes, the same on every server.
//!
//! It depends on the state alone, so a primary can check it before it orders a command. It is never
//! below the real size, by the measurements in `docs/performance.md` and the sizes of the entries.
//! So a server refuses too early rather than too late.

use super::BreakNote;
use crate::service::SessionTerms;
use crate::types::{IdentityHash, LockName, LockValue};

/// A held lock without its name: an entry of 40 bytes in a table that may be a quarter empty, and
/// its index, which may be more than half empty.
const LOCK_BYTES: u64 = 72;

/// A holder of a lock or a waiter, without its name: 140 bytes at the lock, and two entries of its
/// session in trees that may be half full.
const ENTRY_BYTES: u64 = 340;

/// A session with a full window of outcomes and the maximum of broken locks, and a primary's
/// deadlines for it. Calls within the session never take more.
pub(crate) const SESSION_BYTES: u64 = 2 * 1024;

/// A retained lock, in addition to its queue entry: an entry in its table, the name of the session
/// that released it, and a primary's deadline.
pub(crate) const RETAINED_BYTES: u64 = 800;

/// The size of one stored copy of a text: counters, and up to a quarter more for the allocator.
const fn of_text(text: &str) -> u64 {
    let bytes = text.len() as u64;
    32 + bytes + bytes / 4
}

/// The size of one stored copy of a name.
pub(crate) fn of_name(name: &LockName) -> u64 {
    of_text(name.as_str())
}

/// The size of a value. Its table entry is as large as a lock's.
pub(crate) fn of_value(value: &LockValue) -> u64 {
    LOCK_BYTES + of_text(value)
}

/// The size of a structure that shares up to two texts, of `bytes` together.
const fn of_two_texts(bytes: usize) -> u64 {
    const SHARED_BYTES: u64 = 80;
    SHARED_BYTES + 2 * of_text("") + bytes as u64 / 4 * 5
}

/// The size of the terms of a session, which the history may keep after the session.
pub(crate) fn of_terms(terms: &SessionTerms) -> u64 {
    of_two_texts(terms.text_bytes())
}

/// The size of the note of a break.
pub(crate) fn of_note(note: &BreakNote) -> u64 {
    of_two_texts(note.max_encoded_bytes())
}

/// What an unowned lock takes in addition, if it counts against the quota of an identity.
pub(crate) fn of_identity(identity: Option<IdentityHash>) -> u64 {
    const OWNED_BYTES: u64 = 80;
    identity.map_or(0, |_| OWNED_BYTES)
}

/// The size of a held lock.
pub(crate) fn of_lock(name: &LockName) -> u64 {
    LOCK_BYTES + of_name(name)
}

/// The size of a holder or waiter, in addition to the lock.
pub(crate) fn of_queue_entry(name: &LockName) -> u64 {
    ENTRY_BYTES + of_name(name)
}
