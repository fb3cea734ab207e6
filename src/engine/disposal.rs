//! Frees a state that a server has given up.
//!
//! That takes seconds for millions of locks. A driver that did it would answer nobody meanwhile,
//! not even the probe by which its peer learns of a handover.

use std::thread;

use crate::machine::Machine;

/// A smaller state is freed at once. 64 MiB: that takes some tens of milliseconds.
const LARGE_BYTES: u64 = 64 << 20;

/// Drops `machine`, on a thread of its own if it is large. Nothing waits for that thread, so it
/// delays no exit either.
pub(super) fn dispose(machine: Machine) {
    if machine.footprint() >= LARGE_BYTES {
        let builder = thread::Builder::new().name("dispose".to_owned());
        // If no thread can be started, the closure is dropped here, and the machine with it.
        let _ = builder.spawn(move || drop(machine));
    }
}
