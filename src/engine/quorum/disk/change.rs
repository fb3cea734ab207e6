//! The records of the write-ahead log, and their encoding.

use bytes::{Buf as _, BufMut as _, Bytes};
use serde::{Deserialize, Serialize};

use crate::types::Term;

/// The position of an entry in the log.
#[derive(
    Copy, Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub(crate) struct Position {
    pub(crate) term: Term,
    pub(crate) index: u64,
}

/// An entry of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LogEntry {
    pub(crate) at: Position,
    /// The opaque body, of up to about 64 KiB.
    pub(crate) body: Bytes,
}

/// A change of the log. Changes take effect in the order in which they are written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// Adds entries. Their indexes continue those of the log.
    Append(Vec<LogEntry>),
    /// Removes all entries after this index, or all.
    TruncateAfter(Option<u64>),
    /// Removes all entries up to this one, which are in a durable snapshot.
    Purge(Position),
    /// Replaces the vote, which is opaque and has some 20 bytes.
    Vote(Bytes),
}

const ENTRY: u8 = 1;
const TRUNCATE: u8 = 2;
const PURGE: u8 = 3;
const VOTE: u8 = 4;

impl Change {
    /// Appends the change to `buffer`: a kind and little-endian numbers, then what is opaque.
    pub(super) fn encode(&self, buffer: &mut Vec<u8>) {
        match self {
            Self::Append(entries) => {
                for LogEntry { at, body } in entries {
                    buffer.put_u8(ENTRY);
                    buffer.put_u64_le(at.term.0);
                    buffer.put_u64_le(at.index);
                    put_bytes(buffer, body);
                }
            }
            Self::TruncateAfter(last) => {
                buffer.put_u8(TRUNCATE);
                buffer.put_u64_le(last.map_or(0, |last| last + 1));
            }
            Self::Purge(upto) => {
                buffer.put_u8(PURGE);
                buffer.put_u64_le(upto.term.0);
                buffer.put_u64_le(upto.index);
            }
            Self::Vote(vote) => {
                buffer.put_u8(VOTE);
                put_bytes(buffer, vote);
            }
        }
    }
}

/// The summary of the log that a new segment begins with.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Summary {
    vote: Option<Bytes>,
    pub(super) purged: Option<Position>,
    /// The index of the last entry, also if it is purged.
    pub(super) last: Option<u64>,
}

impl Summary {
    pub(super) fn apply(&mut self, change: &Change) {
        match change {
            Change::Append(entries) => {
                for LogEntry { at, .. } in entries {
                    let follows = self.last.is_none_or(|last| last + 1 == at.index);
                    assert!(follows, "{at:?} does not follow {:?}", self.last);
                    self.last = Some(at.index);
                }
            }
            Change::TruncateAfter(last) => self.last = self.last.min(*last),
            Change::Purge(upto) => {
                self.purged = self.purged.max(Some(*upto));
                self.last = self.last.max(Some(upto.index));
            }
            Change::Vote(vote) => self.vote = Some(vote.clone()),
        }
    }

    pub(super) fn encode(&self, buffer: &mut Vec<u8>) {
        let vote = self.vote.clone().map(Change::Vote);
        let purge = self.purged.map(Change::Purge);
        let changes = vote.into_iter().chain(purge);
        changes.for_each(|change| change.encode(buffer));
    }
}

fn put_bytes(buffer: &mut Vec<u8>, bytes: &[u8]) {
    buffer.put_u64_le(bytes.len() as u64);
    buffer.put_slice(bytes);
}

/// Copies the bytes, so that one entry does not keep a whole segment in memory.
fn take_bytes(from: &mut &[u8]) -> Option<Bytes> {
    let length = usize::try_from(from.try_get_u64_le().ok()?).ok()?;
    let (bytes, rest) = from.split_at_checked(length)?;
    *from = rest;
    Some(Bytes::copy_from_slice(bytes))
}

fn take_position(from: &mut &[u8]) -> Option<Position> {
    let term = Term(from.try_get_u64_le().ok()?);
    let index = from.try_get_u64_le().ok()?;
    Some(Position { term, index })
}

/// The contents of the log when it is opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Recovered {
    /// The last vote.
    pub(crate) vote: Option<Bytes>,
    /// The last entry that was purged.
    pub(crate) purged: Option<Position>,
    /// All entries after the purged ones.
    pub(crate) entries: Vec<LogEntry>,
}

impl Recovered {
    /// The index of the last entry, also if it is purged.
    pub(super) fn last(&self) -> Option<u64> {
        let last = self.entries.last().map(|entry| entry.at);
        last.or(self.purged).map(|at| at.index)
    }

    /// Whether the log continues the snapshot that ends with the entry `last`.
    pub(super) fn continues(&self, last: Position) -> bool {
        self.purged == Some(last) || self.entries.iter().any(|entry| entry.at == last)
    }

    pub(super) fn summary(&self) -> Summary {
        Summary {
            vote: self.vote.clone(),
            purged: self.purged,
            last: self.last(),
        }
    }

    /// Applies the next encoded change. Returns none if it is invalid.
    pub(super) fn replay(&mut self, from: &mut &[u8]) -> Option<()> {
        match from.try_get_u8().ok()? {
            ENTRY => {
                let at = take_position(from)?;
                let body = take_bytes(from)?;
                self.append(LogEntry { at, body })
            }
            TRUNCATE => {
                let end = from.try_get_u64_le().ok()?;
                let kept = self.entries.partition_point(|entry| entry.at.index < end);
                self.entries.truncate(kept);
                Some(())
            }
            PURGE => {
                let upto = take_position(from)?;
                let is_purged = |entry: &LogEntry| entry.at.index <= upto.index;
                let purged = self.entries.partition_point(is_purged);
                self.entries.drain(..purged);
                self.purged = self.purged.max(Some(upto));
                Some(())
            }
            VOTE => {
                self.vote = Some(take_bytes(from)?);
                Some(())
            }
            _ => None,
        }
    }

    /// The first entry may have any index, because earlier ones can be purged.
    fn append(&mut self, entry: LogEntry) -> Option<()> {
        let last = self.entries.last();
        let continues = last.is_none_or(|last| last.at.index + 1 == entry.at.index);
        continues.then(|| self.entries.push(entry))
    }
}
