//! The digest of a machine, kept up to date by a few hashes for each command.
//!
//! Every entry of the state (a held lock, a queue entry, a session, an outcome) has a hash, and the
//! digest is their sum. A sum does not depend on order and can be taken back, so a change
//! costs the hashes of what it changes. The hash and the encoding beneath it are fixed: servers of
//! different builds compare digests.
//!
//! It detects divergence, not forgery: a client could search for names whose sums collide.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::owned::RetainedLock;
use super::queue_entry::{AcquireRequest, Ordinal, QueueEntry};
use super::session::SessionInfo;
use crate::service::{LockMode, Revision, SessionTerms};
use crate::types::{
    ClientAddress, ClusterId, Digest, IdentityHash, Lease, LockName, LockValue, OpNumber, Seq,
    SessionId, SessionName, Token, UnixTime,
};

/// The kinds of entries. Each has its own seed, so that equal bytes of two kinds do not cancel out.
#[derive(Clone, Copy)]
enum Kind {
    Op = 1,
    Lock = 2,
    Session = 3,
    Outcome = 4,
    Revision = 5,
    QueueEntry = 6,
    Broken = 7,
    Clock = 8,
    Terms = 9,
    Retained = 10,
    Cluster = 11,
    UnownedOf = 12,
    Value = 13,
    Version = 14,
}

/// The hash of one entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct EntryHash(u64);

impl EntryHash {
    fn new(kind: Kind, bytes: &[u8]) -> Self {
        Self(xxh3_64_with_seed(bytes, kind as u64))
    }

    /// Returns well mixed bits, the same on every server.
    pub(super) const fn bits(self) -> u64 {
        self.0
    }
}

/// The sum of the hashes of a set of entries.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Sum(u64);

impl Sum {
    pub(super) const fn add(&mut self, entry: EntryHash) {
        self.0 = self.0.wrapping_add(entry.0);
    }

    pub(super) const fn remove(&mut self, entry: EntryHash) {
        self.0 = self.0.wrapping_sub(entry.0);
    }
}

impl From<EntryHash> for Sum {
    fn from(entry: EntryHash) -> Self {
        Self(entry.0)
    }
}

/// The digest of the union of several sets of entries.
pub(super) fn combine(parts: &[Sum]) -> Digest {
    Digest(parts.iter().fold(0, |sum, part| sum.wrapping_add(part.0)))
}

pub(super) fn of_cluster(cluster: ClusterId) -> EntryHash {
    EntryHash::new(Kind::Cluster, &cluster.0.to_le_bytes())
}

pub(super) fn of_op(op: OpNumber) -> EntryHash {
    EntryHash::new(Kind::Op, &op.0.to_le_bytes())
}

pub(super) fn of_lock(name: &LockName) -> EntryHash {
    EntryHash::new(Kind::Lock, name.as_str().as_bytes())
}

/// Hashes an unowned lock that is held, from the hash of its name.
pub(super) fn of_unowned(lock: EntryHash, identity: Option<IdentityHash>) -> EntryHash {
    let Some(identity) = identity else {
        return lock;
    };
    let mut bytes = [0; 12];
    bytes[..8].copy_from_slice(&lock.0.to_le_bytes());
    bytes[8..].copy_from_slice(&identity.to_le_bytes());
    EntryHash::new(Kind::UnownedOf, &bytes)
}

pub(super) fn of_session(
    number: SessionId,
    info: &SessionInfo,
    first_incomplete: Seq,
) -> EntryHash {
    let lease = info.lease.map_or(0, Lease::millis);
    let mut bytes = [0; 44];
    bytes[..8].copy_from_slice(&number.0.to_le_bytes());
    bytes[8..24].copy_from_slice(&info.client.as_u128().to_le_bytes());
    bytes[24..32].copy_from_slice(&first_incomplete.0.to_le_bytes());
    bytes[32..40].copy_from_slice(&info.next_seq.0.to_le_bytes());
    bytes[40..].copy_from_slice(&lease.to_le_bytes());
    EntryHash::new(Kind::Session, &bytes)
}

/// Hashes a session's terms without the lease.
pub(super) fn of_terms(number: SessionId, terms: &SessionTerms) -> EntryHash {
    let mut bytes = number.0.to_le_bytes().to_vec();
    push_terms(&mut bytes, terms);
    EntryHash::new(Kind::Terms, &bytes)
}

fn push_terms(bytes: &mut Vec<u8>, terms: &SessionTerms) {
    let inside = terms.inside.map_or(0, |session| session.0);
    bytes.extend(inside.to_le_bytes());
    // The byte 0xff never occurs in UTF-8, so it can terminate the name.
    let name = terms.name.as_ref().map_or("", SessionName::as_str);
    bytes.extend(name.bytes().chain([0xff]));
    let address = terms.address.as_ref().map(ClientAddress::as_str);
    bytes.push(u8::from(address.is_some()));
    bytes.extend(address.unwrap_or_default().bytes());
}

/// Hashes a retention. The queue entry has a hash of its own.
pub(super) fn of_retained(token: Token, lock: &RetainedLock) -> EntryHash {
    let numbers = [of_lock(&lock.name).0, lock.ordinal.0, token.0];
    let mut bytes: Vec<_> = numbers.iter().flat_map(|it| it.to_le_bytes()).collect();
    bytes.extend(lock.left.millis().to_le_bytes());
    if let Some(owner) = &lock.left_by {
        bytes.extend(owner.client.as_u128().to_le_bytes());
        if let Some(terms) = &owner.terms {
            bytes.extend(terms.lease.millis().to_le_bytes());
            push_terms(&mut bytes, terms);
        }
    }
    EntryHash::new(Kind::Retained, &bytes)
}

pub(super) fn of_revision(revision: Revision) -> EntryHash {
    EntryHash::new(Kind::Revision, &revision.0.to_le_bytes())
}

pub(super) fn of_clock(clock: UnixTime) -> EntryHash {
    EntryHash::new(Kind::Clock, &clock.0.to_le_bytes())
}

pub(super) fn of_broken(number: SessionId, revision: Revision, acquired: Seq) -> EntryHash {
    let mut bytes = [0; 24];
    bytes[..8].copy_from_slice(&number.0.to_le_bytes());
    bytes[8..16].copy_from_slice(&revision.0.to_le_bytes());
    bytes[16..].copy_from_slice(&acquired.0.to_le_bytes());
    EntryHash::new(Kind::Broken, &bytes)
}

/// Hashes a queue entry, from the hash of the lock's name.
pub(super) fn of_queue_entry(lock: EntryHash, ordinal: Ordinal, entry: &QueueEntry) -> EntryHash {
    let (token, contended, since) = entry.grant.map_or((0, 0, 0), |grant| {
        let contended = grant.contended.map_or(0, |revision| revision.0);
        (grant.token.0, contended, grant.since.0)
    });
    let numbers = [
        lock.0,
        ordinal.0,
        entry.request.session.0,
        entry.request.seq.0,
        token,
        contended,
        since,
    ];
    let mut bytes = [0; 69];
    for (at, number) in numbers.iter().enumerate() {
        bytes[8 * at..][..8].copy_from_slice(&number.to_le_bytes());
    }
    let (mode, permits) = match entry.request.mode {
        LockMode::Exclusive => (0, 0),
        LockMode::Shared => (1, 0),
        LockMode::Permits(most) => (2, most.get()),
    };
    bytes[56] = mode;
    bytes[57..61].copy_from_slice(&permits.to_le_bytes());
    let identity = entry.request.identity.map(IdentityHash::to_le_bytes);
    bytes[61..65].copy_from_slice(&identity.unwrap_or_default());
    let weight = entry.request.weight.get();
    bytes[65..].copy_from_slice(&weight.to_le_bytes());
    // A weight of 1 is left out, so that releases without weights compute the same hash.
    let length = if weight == 1 { 65 } else { 69 };
    EntryHash::new(Kind::QueueEntry, &bytes[..length])
}

pub(super) fn of_value(request: &AcquireRequest, value: &LockValue) -> EntryHash {
    let session = request.session.0.to_le_bytes();
    let seq = request.seq.0.to_le_bytes();
    EntryHash::new(Kind::Value, &[&session, &seq, value.as_bytes()].concat())
}

/// Hashes the version that a state requires. None adds nothing, as stored digests expect.
pub(super) fn of_version(required: Option<u16>) -> Sum {
    let hash = |version: u16| EntryHash::new(Kind::Version, &version.to_le_bytes()).into();
    required.map_or_default(hash)
}

pub(super) fn of_outcome(number: SessionId, seq: Seq, outcome: bool) -> EntryHash {
    let mut bytes = [0; 17];
    bytes[..8].copy_from_slice(&number.0.to_le_bytes());
    bytes[8..16].copy_from_slice(&seq.0.to_le_bytes());
    bytes[16] = u8::from(outcome);
    EntryHash::new(Kind::Outcome, &bytes)
}
