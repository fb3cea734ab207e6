//! The versions of the protocol, and how a new message comes into use without a stop.
//!
//! Postcard cannot skip what it does not know, so nobody may write what a reader does not know:
//!
//! - **Messages between the two ends of a connection** may use all that the version of the
//!   connection has, which is the newest that both ends speak.
//! - **Requests, answers, commands, snapshots and log entries** are relayed, replicated or stored.
//!   They reach processes that their writer has no connection to. The release that adds one
//!   therefore only reads and executes it, and the next release writes it. [`Versions::oldest`]
//!   then rises, because a process that cannot read it must not connect.
//! - **A request that only reads** may be written at once, as it goes no further than to the
//!   primary or leader. A server refuses to relay it on a connection whose version lacks it.
//!
//! So servers of two successive releases work together in any order, and an upgrade can be undone
//! at any time. No server needs to know the versions of all others, and none has to agree on one.
//!
//! What the oldest version has keeps its format and its effect: a new variant goes to the end of
//! its enum, and no struct gets a field, except at the end of an [`Extensible`] one.
//! `tests/formats.txt` lists the formats, and a test compares them;
//! `the_digest_is_the_same_in_every_build` does the same for the state.

#[cfg(test)]
pub(crate) mod formats;
#[cfg(test)]
mod tests;

use std::fmt;

#[cfg(doc)]
use super::Extensible;

/// The versions of the protocol that a process speaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Versions {
    /// The oldest of them.
    pub oldest: u16,
    /// The newest of them.
    pub newest: u16,
}

impl Versions {
    /// Those of this release. Version 12 adds the request `FindEntry`, and a preface that names a
    /// range.
    pub const OURS: Self = Self {
        oldest: 11,
        newest: 13,
    };

    /// Returns the newest version that both sides speak, if there is one.
    pub(crate) fn newest_common(self, other: Self) -> Option<u16> {
        let newest = self.newest.min(other.newest);
        (newest >= self.oldest.max(other.oldest)).then_some(newest)
    }
}

impl fmt::Display for Versions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { oldest, newest } = self;
        if oldest == newest {
            write!(f, "version {newest}")
        } else {
            write!(f, "versions {oldest} to {newest}")
        }
    }
}
