//! Servers under hostile load: malformed frames, and clients that exhaust resources.

mod exhaustion;
mod malformed;
mod target;
