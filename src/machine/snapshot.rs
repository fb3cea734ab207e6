//! A consistent snapshot of a machine, which is sent in chunks.
//!
//! Every chunk names the op number and the digest of the whole state. So chunks of two snapshots
//! never mix, and a machine that differs from the original is refused.

mod receiver;
#[cfg(test)]
pub(super) mod tests;

use std::fmt;
use std::hash::Hash;

use serde::{Deserialize, Serialize};

pub use self::receiver::{SnapshotError, SnapshotReceiver};
use super::Machine;
use super::locks::{Entry, unowned};
use super::owned::{RetainedLock, Unowned};
use super::queue_entry::{Ordinal, QueueEntry};
use super::session::Session;
use super::shards::Walk;
use super::values::Values;
use crate::service::{AcquireAttributes, Revision};
use crate::types::{
    ClusterId, Digest, IdentityHash, LockName, OpNumber, SessionId, Token, UnixTime,
};

/// An upper bound of a chunk's size on the wire without its entries, in bytes.
const HEADER_BYTES: usize = 90;

/// An upper bound of a queue entry's size on the wire without the lock's name, in bytes.
const ENTRY_BYTES: usize = 80;

/// The state of a [`Machine`] at one op, unaffected by later commands, and how much of it has been
/// cut into chunks.
#[derive(Clone, PartialEq, Eq)]
#[must_use = "a snapshot makes later writes to its machine copy what they change"]
pub struct Snapshot {
    header: Header,
    locks: Walk<LockName, Entry>,
    /// The first remaining ordinal of the next lock, if a part of that lock has been cut.
    begun: Option<Ordinal>,
    sessions: Walk<SessionId, Session>,
    retained: Walk<Token, RetainedLock>,
    values: Values,
    required_version: Option<u16>,
    /// The index of the next chunk; `None` after the last.
    next: Option<u32>,
    /// The number of entries of all chunks, and of those that are not cut yet.
    entries: u64,
    entries_left: u64,
}

/// The fields that are equal in all chunks of a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Header {
    cluster: ClusterId,
    op: OpNumber,
    revision: Revision,
    clock: UnixTime,
    digest: Digest,
}

/// An unowned lock, with the identity whose quota it counts against.
type UnownedLock = (LockName, Option<IdentityHash>);

/// A part of a [`Snapshot`], as it is sent.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Chunk {
    header: Header,
    index: u32,
    kind: ChunkKind,
    /// The unowned locks.
    locks: Vec<UnownedLock>,
    /// The owned locks.
    entries: Vec<(LockName, Ordinal, QueueEntry)>,
    sessions: Vec<(SessionId, Session)>,
    retained: Vec<(Token, RetainedLock)>,
}

/// Whether a chunk is the last one, and what a required version adds to it. Stored snapshots may
/// have a `bool` here, which postcard encodes like the first two variants.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
enum ChunkKind {
    More,
    Last,
    Extended {
        is_last: bool,
        required_version: u16,
        /// One for each of the chunk's queue entries.
        #[serde(rename = "claims")]
        attributes: Vec<AcquireAttributes>,
    },
}

impl Chunk {
    /// The [`Machine::required_version`] of the state. Every chunk has it.
    #[must_use]
    pub const fn required_version(&self) -> Option<u16> {
        match self.kind {
            ChunkKind::More | ChunkKind::Last => None,
            ChunkKind::Extended {
                required_version, ..
            } => Some(required_version),
        }
    }
}

impl Snapshot {
    /// The smallest size that [`next_chunk`](Self::next_chunk) accepts, in bytes. The largest
    /// session fits in, with a full window of outcomes and the maximum of broken locks.
    pub const MIN_CHUNK_BYTES: usize = 3 * 1024;

    pub(super) fn new(machine: &Machine) -> Self {
        let of_locks = machine.unowned_locks() + machine.queue_entries();
        let entries = of_locks + machine.clients() + machine.retained();
        Self {
            header: Header {
                cluster: machine.cluster,
                op: machine.op(),
                revision: machine.revision,
                clock: machine.clock,
                digest: machine.digest(),
            },
            locks: machine.locks.walk(),
            begun: None,
            sessions: machine.clients.walk(),
            retained: machine.retained.walk(),
            values: machine.values.clone(),
            required_version: machine.required_version,
            next: Some(0),
            entries,
            entries_left: entries,
        }
    }

    /// The op number of the state.
    #[must_use]
    pub const fn op(&self) -> OpNumber {
        self.header.op
    }

    /// The number of unowned locks, queue entries, sessions and retentions that are not cut yet.
    #[must_use]
    pub const fn entries_left(&self) -> u64 {
        self.entries_left
    }

    /// The part of `whole` that corresponds to the entries that are cut.
    #[must_use]
    pub fn part_cut(&self, whole: u64) -> u64 {
        let left = u128::from(whole) * u128::from(self.entries_left);
        let left = left.div_ceil(u128::from(self.entries.max(1)));
        whole - u64::try_from(left).unwrap_or(whole)
    }

    /// Returns the next chunk, and drops its entries from the snapshot; `None` after the last. Even
    /// an empty machine has one chunk.
    ///
    /// Encoded with postcard, the chunk has at most `max_bytes` bytes, or
    /// [`MIN_CHUNK_BYTES`](Self::MIN_CHUNK_BYTES) if that is more.
    pub fn next_chunk(&mut self, max_bytes: usize) -> Option<Chunk> {
        let index = self.next?;
        let mut room = max_bytes.max(Self::MIN_CHUNK_BYTES) - HEADER_BYTES;
        let (locks, entries) = self.cut_locks(&mut room);
        let sessions = cut(&mut self.sessions, &mut room, |_, session| {
            session.encoded_bytes() + 10
        });
        let retained = cut(&mut self.retained, &mut room, |_, lock| {
            lock.encoded_bytes() + 10
        });
        let cut = locks.len() + entries.len() + sessions.len() + retained.len();
        self.entries_left = self.entries_left.saturating_sub(cut as u64);
        let is_last = self.locks.peek().is_none()
            && self.sessions.peek().is_none()
            && self.retained.peek().is_none();
        self.next = (!is_last).then_some(index + 1);
        let attributes = entries
            .iter()
            .map(|(.., it)| self.values.attributes(&it.request));
        let kind = match self.required_version {
            None if is_last => ChunkKind::Last,
            None => ChunkKind::More,
            Some(required_version) => ChunkKind::Extended {
                is_last,
                required_version,
                attributes: attributes.collect(),
            },
        };
        Some(Chunk {
            header: self.header,
            index,
            kind,
            locks,
            entries,
            sessions,
            retained,
        })
    }

    /// Cuts locks and queue entries while they fit into `room`.
    fn cut_locks(
        &mut self,
        room: &mut usize,
    ) -> (Vec<UnownedLock>, Vec<(LockName, Ordinal, QueueEntry)>) {
        let mut locks = Vec::new();
        let mut entries = Vec::new();
        while let Some((name, entry)) = self.locks.peek() {
            if self.begun.is_none()
                && let Some(Unowned { identity }) = unowned(entry)
            {
                let bytes = name.as_str().len() + 3 + identity.map_or(0, |_| 5);
                let Some(rest) = room.checked_sub(bytes) else {
                    return (locks, entries);
                };
                *room = rest;
                locks.push((name.clone(), identity));
            }
            let from = *self.begun.get_or_insert(OpNumber(0));
            for (ordinal, queue_entry) in entry.iter().flat_map(|owned| owned.entries(from)) {
                let mut bytes = name.as_str().len() + ENTRY_BYTES;
                if self.required_version.is_some() {
                    bytes += self
                        .values
                        .attributes(&queue_entry.request)
                        .max_encoded_bytes();
                }
                let Some(rest) = room.checked_sub(bytes) else {
                    return (locks, entries);
                };
                *room = rest;
                entries.push((name.clone(), ordinal, queue_entry));
                self.begun = Some(ordinal.next());
            }
            self.begun = None;
            self.locks.advance();
        }
        (locks, entries)
    }
}

/// Cuts entries from `walk` while their sizes on the wire fit into `room`.
fn cut<K: Hash + Eq + Clone, V: Clone>(
    walk: &mut Walk<K, V>,
    room: &mut usize,
    bytes: impl Fn(&K, &V) -> usize,
) -> Vec<(K, V)> {
    let mut entries = Vec::new();
    while let Some((key, value)) = walk.peek() {
        let Some(rest) = room.checked_sub(bytes(key, value)) else {
            break;
        };
        *room = rest;
        entries.push((key.clone(), value.clone()));
        walk.advance();
    }
    entries
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Snapshot")
            .field("header", &self.header)
            .field("next", &self.next)
            .finish_non_exhaustive()
    }
}
