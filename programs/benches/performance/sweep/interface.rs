//! The interfaces that the sweep uses, and the modes in which each takes a lock.

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Interface {
    Rust,
    Lockc,
    Python,
    Node,
    Http,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Mode {
    Exclusive,
    Shared,
    Counted,
}

/// The size of a counted lock.
pub(super) const PERMITS: u32 = 2;
