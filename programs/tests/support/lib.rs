//! The helpers that several test executables of the programs share.

#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::missing_errors_doc,
    clippy::missing_panics_doc,
    clippy::must_use_candidate,
    reason = "only tests use this crate"
)]

pub mod deployment;
pub mod http;
pub mod launch;
pub mod process_group;
pub mod skip;
pub mod terminal;
pub mod testbed;
pub mod wait;
