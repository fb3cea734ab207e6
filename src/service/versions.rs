//! Protocol versions, and the rules that make rolling upgrades safe.
//!
//! **A server serves the clients of every earlier release**, so the oldest version of
//! [`Versions::OURS`] never rises, and no client's request is removed. Only between servers may a
//! release require more: its engine then rejects the peer after the preface.
//!
//! Postcard cannot skip unknown fields or variants, so a sender may use only what the reader knows:
//!
//! - **Messages between the two ends of a connection** may use all that the version of the
//!   connection has, which is the newest that both ends speak.
//! - **A new request** is sent or relayed only on a connection whose version has it. Otherwise its
//!   caller gets [`Outdated`]. A released request keeps its answer.
//! - **A new command** names the version that it requires. A leader proposes the first one only if
//!   every server, learners included, spoke that version on its last connection. Applying it
//!   records the version in the replicated state, which enables the feature for good. So there is
//!   no separate step that a crash could interrupt, and a rollback is possible until first use.
//!   `Tick` is the exception: a pair keeps no log, so only its current backup must know it.
//!
//! A member that was never seen counts as old. A pair's primary that has never met its peer was
//! started to serve alone, and does not wait for it.
//!
//! The leader's knowledge may be stale, as a server can be rolled back while it is away. That costs
//! only this server, until it is upgraded again:
//!
//! - Nobody replicates to a server that is too old for the state.
//! - A member marks its data directory before it writes anything new, and old releases refuse it.
//! - What still reaches an old server in a race fails to decode, and is never misread. A member
//!   then stops, and a backup drops the connection.
//!
//! What the oldest version has keeps its format and its effect: a new variant goes to the end of
//! its enum, and no struct gets a field, except at the end of an [`Extensible`] one.
//! `tests/formats.txt` lists the formats, and a test compares them;
//! `the_digest_is_the_same_in_every_build` does the same for the state. The tests in
//! `programs/tests/system/compatibility/clients.rs` have each release's preface and messages.

#[cfg(test)]
pub(crate) mod formats;
#[cfg(test)]
mod tests;

use std::fmt;

use serde::{Deserialize, Serialize};

#[cfg(doc)]
use super::Extensible;
use crate::types::{MemberId, ServerId};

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
    /// range. Version 13 adds batches, values, weights, pushed changes and `LongPoll`. Version 14
    /// adds the reads `IsHeld`, `HeldName`, `History` and `CheckRecords`, and the notes of breaks.
    /// Version 15 adds the gateway's `AcquireEntry`, `ChangeEntry` and `Grants`, and no command.
    /// Version 16 adds `RaiseTokens`, tokens that follow the clock, and for the gateway's jobs
    /// `IsRecorded` and `EntryChange::Retain`. Version 17 adds `EntryChange::Decline`, and version
    /// 18 `Withdraw`, both without a command. In version 19, the probes of a pair say what each
    /// server has served alone.
    pub const OURS: Self = Self {
        oldest: 11,
        newest: 19,
    };

    /// Logs that the replicated state requires `version` from now on, and whom that excludes.
    #[cfg(feature = "server")]
    pub(crate) fn log_required(version: u16) {
        let release = match version {
            13 => "0.2.0",
            16 => "0.6.0",
            _ => env!("CARGO_PKG_VERSION"),
        };
        tracing::info!(
            version,
            "enabled new features: servers older than {release} can no longer join"
        );
    }

    /// Returns the newest version that both sides speak, if there is one.
    pub(crate) fn newest_common(self, other: Self) -> Option<u16> {
        let newest = self.newest.min(other.newest);
        (newest >= self.oldest.max(other.oldest)).then_some(newest)
    }
}

const _: () = assert!(
    Versions::OURS.oldest == 11,
    "the clients of every release must keep working"
);

/// The newest version that another server is known to speak.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct PeerVersion {
    /// The server.
    pub server: Outdated,
    /// Its version.
    pub version: u16,
}

/// The server that must be upgraded before a new feature can be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum Outdated {
    /// A server of a pair.
    #[error("server {0} must be upgraded first: its release does not support this request")]
    Server(ServerId),
    /// A member of a cluster.
    #[error(
        "member {0} must be upgraded first: it has not been seen with a release that supports \
         this request (`lockc members list` shows its address)"
    )]
    Member(MemberId),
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
