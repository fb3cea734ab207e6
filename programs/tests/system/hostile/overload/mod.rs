//! Servers under hostile load: malformed frames, and clients that exhaust resources.

mod admission;
mod crowd;
#[cfg(target_os = "linux")] // The tests read `/proc`.
mod exhaustion;
mod malformed;
mod target;
