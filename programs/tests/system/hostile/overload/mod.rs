//! Servers under hostile load: malformed frames, and clients that exhaust resources.

mod admission;
mod crowd;
mod exhaustion;
mod malformed;
mod target;
