//! Shares protocol versions between the peer's connections and the core, for rolling upgrades.

use std::sync::atomic::{AtomicU16, Ordering};

use crate::rpc::Rejection;
use crate::service::Versions;

/// The peer's version, and the one that the state requires. Each is 0 while there is none.
#[derive(Debug, Default)]
pub(super) struct PairVersions {
    peer: AtomicU16,
    required: AtomicU16,
}

impl PairVersions {
    /// Notes the version of a new connection, before any of its messages reaches the core.
    pub(super) fn note_peer(&self, version: u16) {
        self.peer.store(version, Ordering::Relaxed);
    }

    pub(super) fn peer(&self) -> Option<u16> {
        Some(self.peer.load(Ordering::Relaxed)).filter(|version| *version > 0)
    }

    pub(super) fn set_required(&self, required: Option<u16>) {
        let version = required.unwrap_or_default();
        if self.required.swap(version, Ordering::Relaxed) < version {
            Versions::log_required(version);
        }
    }

    /// Tells a peer that cannot read the state why it is not synced.
    pub(super) fn refuse(&self, version: u16) -> Option<Rejection> {
        let theirs = Versions {
            oldest: self.required.load(Ordering::Relaxed),
            ..Versions::OURS
        };
        (version < theirs.oldest).then_some(Rejection::Version { theirs })
    }
}
