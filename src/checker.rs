//! Checks whether a correct lock service can have given the answers that clients received.
//!
//! Library users find it in the test kit. `lockc torture` uses it without the test kit.

pub mod history;
pub mod holders;
pub mod invariants;
pub mod linearizability;
pub mod rounds;
