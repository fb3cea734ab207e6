//! The messages about owned locks.

use std::num::NonZeroU32;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::AcquireAttributes;
use crate::config::{MAX_ENTRIES_SHOWN, MAX_NESTING, MAX_SHOWN_BYTES};
use crate::types::{
    ClientAddress, ClientPrefix, LockName, LockValue, Seq, SessionId, SessionName, Token, UnixTime,
    View,
};

/// How to acquire an owned lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AcquireOptions {
    /// How many holders the lock may have at once.
    pub mode: LockMode,
    /// Whether to queue while the lock cannot be granted.
    pub waits: bool,
}

/// How many holders a lock may have at once. Each guard counts, also within one session, and as
/// often as its weight says.
///
/// Requests may differ: the smallest limit among the holders and the next waiter applies.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum LockMode {
    /// One holder.
    #[default]
    Exclusive,
    /// Any number of holders.
    Shared,
    /// At most this many holders.
    Permits(NonZeroU32),
}

impl LockMode {
    /// The maximum number of holders; `u32::MAX` without a limit.
    #[must_use]
    pub const fn most_holders(self) -> u32 {
        match self {
            Self::Exclusive => 1,
            Self::Shared => u32::MAX,
            Self::Permits(most) => most.get(),
        }
    }
}

/// The answer to `acquire`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Acquired {
    /// The session holds the lock.
    Granted(Token),
    /// The session waits in the queue; [`Notifications`] report the grant.
    Queued,
    /// The lock is held, or other sessions wait for it, and this call does not wait.
    Held,
    /// The call was executed before, and its queue entry has ended since. To `AcquireEntry`: the
    /// session has an entry already.
    Ended,
}

/// The position of an event in the order of all events of owned locks. Tokens are revisions.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Revision(pub u64);

/// An answer, and the view in which the primary gave it.
///
/// Each view has a single history. If the view has changed, the servers may have been partitioned,
/// and the client's earlier answers may not be part of the current history.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct InView<T> {
    /// The primary's view.
    pub view: View,
    /// The answer.
    pub answer: T,
}

/// The answer to `poll`. Empty if the poll names another view than the primary's.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Notifications {
    /// The last revision reported here: where the next poll continues.
    pub through: Revision,
    /// The changes, in order; each names a lock that the session holds now.
    pub changes: Vec<Change>,
    /// The calls whose locks were taken from the session since.
    pub broken: Vec<Seq>,
}

/// The answer to `holdings`: a session's queue entries, by the calls that made them.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Holdings {
    /// The revision up to which the holdings are current; a poll from here reports later changes.
    pub through: Revision,
    /// The queue entries of the calls below `next`, in the order of the calls.
    pub holdings: Vec<Holding>,
    /// The call from which the next page continues; `None` at the end.
    pub next: Option<Seq>,
}

/// The queue entry of a call that acquires.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Holding {
    /// The call.
    pub acquired: Seq,
    /// The state of its entry.
    pub state: HoldingState,
}

/// The state of a queue entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum HoldingState {
    /// The call waits for the lock.
    Queued,
    /// The call holds the lock.
    Held {
        /// The token of the grant.
        token: Token,
        /// Whether another session waits for the lock.
        contended: bool,
    },
    /// The lock was broken while the call held it.
    Broken,
}

/// The answer to `find_entry`: what a session has of one lock.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FoundEntry {
    /// The first queue entry of the session for the lock, if it has one.
    pub entry: Option<SessionEntry>,
    /// The first number above those of all calls of the session that were executed.
    pub next_call: Seq,
    /// The revision up to which the answer is current; a poll from here reports later changes.
    pub through: Revision,
    /// The weight and the value of the entry. Only the trailer of `Detailed` carries them.
    #[doc(hidden)]
    #[serde(skip)]
    pub attributes: AcquireAttributes,
}

/// A session's queue entry for the lock that `find_entry` named.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SessionEntry {
    /// The call that made the entry.
    pub acquired: Seq,
    /// How many holders the lock may have at once.
    pub mode: LockMode,
    /// The token of a holder; `None` for a waiter.
    pub token: Option<Token>,
}

/// The holders and waiters of a lock.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LockInfo {
    /// The name of the lock.
    pub name: LockName,
    /// Whether it is held as an unowned lock, by `lock`.
    pub is_unowned: bool,
    /// The holders, followed by the waiters in the order of the queue; truncated if there are very
    /// many.
    pub entries: Vec<QueueEntryInfo>,
    /// The number of all waiters.
    pub waiters: u64,
}

impl LockInfo {
    /// Whether it is held.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.is_unowned || !self.entries.is_empty()
    }

    /// The holders; truncated if there are very many.
    pub fn holders(&self) -> impl Iterator<Item = &QueueEntryInfo> {
        self.entries.iter().filter(|entry| entry.token.is_some())
    }

    /// The waiters in the order of the queue; truncated if there are very many.
    pub fn queue(&self) -> impl Iterator<Item = &QueueEntryInfo> {
        self.entries.iter().filter(|entry| entry.token.is_none())
    }

    /// How many waiters were left out of [`entries`](Self::entries).
    #[must_use]
    pub fn omitted_waiters(&self) -> u64 {
        self.waiters.saturating_sub(self.queue().count() as u64)
    }

    /// Whether the listed holders fill the reply to [`Clerk::show`](crate::Clerk::show), so that
    /// there may be more.
    #[must_use]
    pub fn may_omit_holders(&self) -> bool {
        let largest = entry_bytes(
            SessionName::MAX_BYTES + ClientAddress::MAX_BYTES,
            MAX_NESTING,
        ) + ATTRIBUTES_BYTES
            + LockValue::MAX_BYTES;
        let bytes: usize = self.holders().map(QueueEntryInfo::max_encoded_bytes).sum();
        let is_full = self.entries.len() >= MAX_ENTRIES_SHOWN || bytes + largest > MAX_SHOWN_BYTES;
        is_full && self.queue().next().is_none()
    }
}

/// A holder or waiter of a lock.
///
/// Serde's binary formats omit `weight` and `value`, because the format on the wire is frozen.
/// Human-readable formats, such as JSON, have all fields.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct QueueEntryInfo {
    /// The client.
    pub client: ClientPrefix,
    /// The client's session.
    pub session: SessionId,
    /// How many holders the lock may have at once.
    pub mode: LockMode,
    /// The token of a holder; `None` for a waiter.
    pub token: Option<Token>,
    /// When the lock was granted, by the wall clock of that primary; `None` for a waiter.
    pub since: Option<UnixTime>,
    /// The name that the client gave to its session.
    pub name: Option<SessionName>,
    /// The address from which the client opened the session, as its server saw it.
    pub address: Option<ClientAddress>,
    /// The open sessions that this one runs inside, the nearest first. They do not end before it.
    #[doc(alias("parent_session", "ancestors"))]
    pub inside: Vec<SessionId>,
    /// How much longer the lock is retained, even if the session ends; `None` without a retention.
    pub retained_for: Option<Duration>,
    /// Whether the session has released the lock, which is still retained.
    #[doc(alias = "released_but_retained")]
    pub is_left: bool,
    /// How many permits it takes; 1 unless the request had a weight.
    pub weight: u32,
    /// The value that it has published, if any.
    pub value: Option<LockValue>,
}

impl QueueEntryInfo {
    /// An upper bound of its size on the wire, in bytes.
    pub(crate) fn max_encoded_bytes(&self) -> usize {
        let name = self.name.as_ref().map_or(0, |name| name.as_str().len());
        let address = self.address.as_ref();
        let address = address.map_or(0, |address| address.as_str().len());
        let attributes = match (&self.value, self.weight) {
            (None, 1) => 0,
            (value, _) => ATTRIBUTES_BYTES + value.as_deref().map_or(0, str::len),
        };
        entry_bytes(name + address, self.inside.len()) + attributes
    }

    /// Whether its session runs inside `other`, at any depth.
    #[must_use]
    pub fn is_inside(&self, other: SessionId) -> bool {
        self.inside.contains(&other)
    }
}

/// An upper bound of an entry's size in the trailer of `Detailed`, without the value, in bytes.
const ATTRIBUTES_BYTES: usize = 12;

/// An upper bound of the size on the wire of a queue entry with this much text, in bytes.
const fn entry_bytes(text_bytes: usize, outer_sessions: usize) -> usize {
    72 + text_bytes + 10 * outer_sessions
}

/// Where a listing continues. The default is its beginning.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Cursor {
    /// The shard of the table.
    pub shard: u32,
    /// The last name listed in that shard.
    pub after: Option<LockName>,
}

/// A page of a listing.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Page {
    /// Some locks, with their first queue entries.
    pub locks: Vec<LockInfo>,
    /// Where the listing continues; `None` at its end.
    pub next: Option<Cursor>,
}

/// The current state of a lock that the session acquired.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Change {
    /// The call that acquired the lock.
    pub acquired: Seq,
    /// The token of the grant.
    pub token: Token,
    /// Whether another session waits for the lock.
    pub contended: bool,
}
