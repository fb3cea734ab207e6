//! Builds a machine from the chunks of a snapshot.
//!
//! The queue entries come before the sessions and the retentions, so an entry does not tell whether
//! its session still has it. The record of a job usually has a session of its own, which has ended.
//! Indexing all those until their retentions arrive would take more memory than the records do, and
//! the allocator would keep it. So the first entry of a session is set aside until more is known.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Chunk, ChunkKind, Header};
use crate::machine::Machine;
use crate::machine::owned::RetainedLock;
use crate::machine::queue_entry::{Ordinal, QueueEntry};
use crate::service::{AcquireAttributes, SessionTerms};
use crate::types::{Digest, LockName, SessionId, Token};

/// Builds a machine from the chunks of a snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SnapshotReceiver {
    /// The header of the first chunk, which all others must have too.
    header: Option<Header>,
    next: u32,
    machine: Machine,
    /// The retained locks that arrived before their queue entries. Those only fill the end of a
    /// chunk that has no room for the next queue entry.
    pub(super) early: Vec<Token>,
    /// The only entry so far of each session that has not arrived.
    unindexed: BTreeMap<SessionId, (LockName, Ordinal)>,
    /// The terms of the sessions that have left several retained locks, which share them.
    terms: BTreeMap<SessionId, Arc<SessionTerms>>,
}

impl SnapshotReceiver {
    /// Creates a receiver that expects the first chunk.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// The number of locks that have arrived.
    #[must_use]
    pub fn locks(&self) -> u64 {
        self.machine.locks()
    }

    /// Gives the transfer up, and returns what has arrived. That is good only to be freed.
    #[must_use]
    pub fn into_partial(self) -> Machine {
        self.machine
    }

    /// Adds the next chunk. After the last one, returns the machine, and expects a new snapshot.
    ///
    /// # Errors
    ///
    /// [`SnapshotError`] if the chunk is not the next one of the same snapshot, or if the machine
    /// differs from the original. The transfer must then start again.
    pub fn add(&mut self, chunk: Chunk) -> Result<Option<Machine>, SnapshotError> {
        if chunk.index != self.next {
            return Err(SnapshotError::OutOfOrder {
                expected: self.next,
                found: chunk.index,
            });
        }
        let header = *self.header.get_or_insert(chunk.header);
        if chunk.header != header {
            return Err(SnapshotError::Mixed);
        }
        self.next += 1;
        let is_last = matches!(
            chunk.kind,
            ChunkKind::Last | ChunkKind::Extended { is_last: true, .. }
        );
        self.machine.required_version = chunk.required_version();
        self.machine.cluster = header.cluster;
        self.machine.op = header.op;
        self.machine.revision = header.revision;
        self.machine.clock = header.clock;
        self.fill(chunk)?;
        is_last.then(|| self.finish(header.digest)).transpose()
    }

    fn fill(&mut self, chunk: Chunk) -> Result<(), SnapshotError> {
        for (name, identity) in chunk.locks {
            if !self.machine.locks.lock(&name, identity) {
                return Err(SnapshotError::Malformed);
            }
        }
        let attributes = match chunk.kind {
            ChunkKind::More | ChunkKind::Last => Vec::new(),
            ChunkKind::Extended { attributes, .. } => attributes,
        };
        let mut attributes = attributes.into_iter();
        for (name, ordinal, mut entry) in chunk.entries {
            let AcquireAttributes { weight, value } = attributes.next().unwrap_or_default();
            entry.request.weight = weight;
            self.machine.values.set(&entry.request, value);
            if !self.machine.locks.insert(&name, ordinal, entry) {
                return Err(SnapshotError::Malformed);
            }
            let session = entry.request.session;
            let machine = &self.machine;
            if machine.sessions.entries_of(session) > 0 || machine.session(session).is_some() {
                self.index_entry(name, ordinal, entry);
            } else if let Some((first, at)) = self.unindexed.remove(&session) {
                self.index(first, at);
                self.index_entry(name, ordinal, entry);
            } else {
                self.unindexed.insert(session, (name, ordinal));
            }
        }
        for (number, session) in chunk.sessions {
            if !session.is_sound() || !self.machine.clients.insert(number, session) {
                return Err(SnapshotError::Malformed);
            }
            if let Some((name, ordinal)) = self.unindexed.remove(&number) {
                self.index(name, ordinal);
            }
        }
        for (token, mut lock) in chunk.retained {
            if self.link(token, &mut lock).is_none() {
                self.early.push(token);
            }
            if !self.machine.retained.insert(token, lock) {
                return Err(SnapshotError::Malformed);
            }
        }
        Ok(())
    }

    /// Adds a queue entry that has arrived to the index of its session.
    fn index(&mut self, name: LockName, ordinal: Ordinal) {
        if let Some(entry) = self.machine.locks.entry_at(&name, ordinal) {
            self.index_entry(name, ordinal, entry);
        }
    }

    fn index_entry(&mut self, name: LockName, ordinal: Ordinal, entry: QueueEntry) {
        let request = entry.request;
        let sessions = &mut self.machine.sessions;
        sessions.insert(request.session, request.seq, (name, ordinal), entry.grant);
    }

    /// Finds the grant of a retained lock. If its session has released it, takes it from that
    /// session, and lets it share its texts. Returns `None` if the grant has not arrived.
    fn link(&mut self, token: Token, lock: &mut RetainedLock) -> Option<()> {
        let entry = self.machine.locks.entry_at(&lock.name, lock.ordinal)?;
        entry.grant.filter(|grant| grant.token == token)?;
        let Some(owner) = &mut lock.left_by else {
            return Some(());
        };
        let request = entry.request;
        if let Some((name, _)) = self.unindexed.remove(&request.session) {
            lock.name = name;
        } else if let Some(indexed) = self.machine.sessions.remove(request.session, request.seq) {
            lock.name = indexed.name;
            if let Some(terms) = &mut owner.terms {
                let shared = self.terms.entry(request.session);
                let shared = shared.or_insert_with(|| terms.clone());
                if shared == terms {
                    *terms = shared.clone();
                }
            }
        }
        Some(())
    }

    /// Takes no step for each lock: a pair gives up a transfer whose last chunk takes too long.
    fn finish(&mut self, expected: Digest) -> Result<Machine, SnapshotError> {
        for token in std::mem::take(&mut self.early) {
            let lock = self.machine.retained.get(token).cloned();
            let linked = lock.and_then(|mut lock| self.link(token, &mut lock));
            linked.ok_or(SnapshotError::Malformed)?;
        }
        let found = self.machine.digest();
        if found == expected {
            Ok(std::mem::take(self).machine)
        } else {
            Err(SnapshotError::Corrupt { expected, found })
        }
    }
}

/// Why a snapshot cannot become a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotError {
    /// A chunk is missing, or arrived twice.
    #[error("chunk {found} of a snapshot arrived instead of chunk {expected}")]
    OutOfOrder {
        /// The index of the expected chunk.
        expected: u32,
        /// The index of the chunk that arrived.
        found: u32,
    },
    /// The chunk belongs to another snapshot than the ones before it.
    #[error("a chunk belongs to another snapshot")]
    Mixed,
    /// The chunk has entries that no machine can have: a duplicate, or an impossible session.
    #[error("a chunk of a snapshot is malformed")]
    Malformed,
    /// All chunks arrived, and the resulting machine differs from the original.
    #[error("the received state has the digest {found}, and the original {expected}")]
    Corrupt {
        /// The digest of the original.
        expected: Digest,
        /// The digest of the received state.
        found: Digest,
    },
}
