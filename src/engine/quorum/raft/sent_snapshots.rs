//! Tracks the snapshots that a leader sends, whose receivers then need the log that follows them.
//!
//! openraft postpones a purge for entries in flight, but not for a snapshot in flight.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use crate::poison::locked;
use crate::types::MemberId;

/// The last snapshot that was sent to each member. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(super) struct SentSnapshots(Arc<Mutex<BTreeMap<MemberId, Sent>>>);

/// The record outlasts the transfer, as openraft reports the member's progress a moment later.
#[derive(Debug, Clone, Default)]
pub(super) struct Sent {
    /// The last entry that the snapshot includes.
    pub(super) last: Option<u64>,
    guard: Weak<()>,
}

impl Sent {
    pub(super) fn is_in_flight(&self) -> bool {
        self.guard.strong_count() > 0
    }
}

impl SentSnapshots {
    /// Notes a snapshot, which is in flight until the returned guard is dropped.
    pub(super) fn begin(&self, member: MemberId, last: Option<u64>) -> Arc<()> {
        let in_flight = Arc::new(());
        let guard = Arc::downgrade(&in_flight);
        self.by_member().insert(member, Sent { last, guard });
        in_flight
    }

    pub(super) fn to(&self, member: MemberId) -> Sent {
        self.by_member().get(&member).cloned().unwrap_or_default()
    }

    fn by_member(&self) -> MutexGuard<'_, BTreeMap<MemberId, Sent>> {
        locked(&self.0)
    }
}
