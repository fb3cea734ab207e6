//! The messages by which a client follows locks, for `observe` and `watch`.
//!
//! A client first scans the queue entries in its [`Scope`], page by page, and then reads the
//! leader's journal from where the scan began. Each [`Update`] replaces a whole entry, so the
//! client's copy is exact once it has read as far as the end of the scan, whatever changed
//! meanwhile (a "fuzzy snapshot", Hunt et al. 2010). At the end of the journal, the leader holds
//! the request until there is more.
//!
//! The client keeps the cursor, so a lost or repeated answer does no harm. If the journal does not
//! reach back to the cursor, the leader begins a new scan.

mod mirror;

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub(crate) use self::mirror::{Mirror, Progress, Transition};
use super::{Detailed, QueueEntryInfo};
use crate::types::{ClusterId, LockName, LockPatterns, OpNumber, View};

/// Asks for the next updates of some locks.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WatchRequest {
    /// What the client follows.
    pub scope: Scope,
    /// The cursor of the last answer; `None` at first.
    pub from: Option<WatchCursor>,
    /// How long to wait for an update. Only a request that does not wait gets a page of a scan,
    /// because a server limits those as it limits listings.
    pub hold: Duration,
}

impl WatchRequest {
    /// The longest that a leader holds a request. 2 s: a client leaves a leader that hangs after
    /// about that time, and an idle one costs about as much as a session.
    pub const MAX_HOLD: Duration = Duration::from_secs(2);
}

/// The queue entries that a client follows.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Scope {
    /// The holders of one lock.
    Holders(LockName),
    /// The holders and waiters of many locks.
    Prefix {
        /// The start of their names.
        prefix: String,
        /// The locks that the client may see; `None` for all. Its server sets this.
        visible: Option<LockPatterns>,
    },
}

impl Scope {
    /// How the names of all its locks begin.
    #[must_use]
    pub fn prefix(&self) -> &str {
        match self {
            Self::Holders(name) => name.as_str(),
            Self::Prefix { prefix, .. } => prefix,
        }
    }

    /// Whether it includes the lock `name`.
    #[must_use]
    pub fn includes(&self, name: &LockName) -> bool {
        match self {
            Self::Holders(own) => own == name,
            Self::Prefix { prefix, visible } => {
                name.as_str().starts_with(prefix.as_str())
                    && visible.as_ref().is_none_or(|it| it.matches(name))
            }
        }
    }

    /// Whether it includes the waiters of its locks.
    #[must_use]
    pub const fn has_waiters(&self) -> bool {
        matches!(self, Self::Prefix { .. })
    }
}

/// How far a client has read.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WatchCursor {
    /// The history in which `next` counts.
    pub history: (ClusterId, View),
    /// A hash of the scope, which changes with the access policy.
    pub scope: u64,
    /// The first position in the journal that the client has not read.
    pub next: Position,
    /// Where the scan continues; `None` after its end.
    pub scan: Option<ScanCursor>,
}

/// The position of an update in a journal.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Position {
    /// The command that caused it.
    pub op: OpNumber,
    /// How many updates of that command precede it.
    pub index: u32,
}

/// Where a scan continues.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ScanCursor {
    /// The shard of the table.
    pub shard: u32,
    /// The lock and the ticket of the next entry; `None` at the start of the shard.
    pub entry: Option<(LockName, OpNumber)>,
}

/// The answer to a [`WatchRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Updates {
    /// Whether a new scan begins with this answer.
    pub is_reset: bool,
    /// A page of the scan while that lasts, and then of the journal.
    pub page: Vec<Arc<Update>>,
    /// Where the next request continues.
    pub cursor: WatchCursor,
    /// The end of the journal.
    pub end: Position,
}

/// The new state of a queue entry, or of an unowned lock.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Update {
    /// The lock.
    pub name: LockName,
    /// The command that made the entry, or [`Self::UNOWNED`].
    pub ticket: OpNumber,
    /// The state.
    pub state: EntryState,
}

impl Update {
    /// Makes it immutable, so that journals and answers need no copies.
    #[cfg(feature = "server")]
    pub(crate) fn frozen(self) -> Arc<Self> {
        Arc::new(self)
    }

    /// The ticket of an unowned lock, which precedes all its waiters. No command has this number.
    pub const UNOWNED: OpNumber = OpNumber(0);

    /// An upper bound of its size on the wire, in bytes.
    #[must_use]
    pub fn max_encoded_bytes(&self) -> usize {
        let entry = self.state.entry();
        16 + self.name.as_str().len() + entry.map_or(0, QueueEntryInfo::max_encoded_bytes)
    }
}

/// The state of the entry that a ticket names.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum EntryState {
    /// The entry does not exist.
    Absent,
    /// An unowned lock that is held.
    Unowned,
    /// A holder or a waiter.
    Owned(Box<Detailed<QueueEntryInfo>>),
}

impl EntryState {
    /// The holder or waiter.
    #[must_use]
    pub fn entry(&self) -> Option<&QueueEntryInfo> {
        match self {
            Self::Owned(entry) => Some(&entry.0),
            Self::Absent | Self::Unowned => None,
        }
    }
}
