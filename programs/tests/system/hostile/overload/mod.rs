//! Servers under hostile load: malformed frames, and clients that exhaust resources.

mod exhaustion;
mod malformed;
#[path = "../../../../../fuzz/src/message.rs"]
mod message;
mod target;
