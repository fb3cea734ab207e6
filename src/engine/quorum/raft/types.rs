//! The types of openraft for this engine, and the conversions from and to its own types. Encodings
//! of openraft reach neither the disk nor another member, so an upgrade of openraft changes
//! neither.

use std::fmt;

use bytes::Bytes;
use openraft::impls::{BoxedErrorSource, InlineBatch};
use openraft::vote::leader_id_std::{CommittedLeaderId, LeaderId};
use openraft::{ChangeMembers, EntryPayload, RaftTypeConfig, StoredMembership};

use super::runtime::Runtime;
use crate::engine::quorum::entry::{Entry, Membership, UnreadableEntry};
use crate::engine::quorum::protocol::{Position, SnapshotMeta, Vote};
use crate::transport::Addr;
use crate::types::{MemberId, Term};

/// The types that openraft is generic over.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::engine::quorum) struct Types;

impl RaftTypeConfig for Types {
    type D = Data;
    type R = ();
    type NodeId = MemberId;
    type Node = Addr;
    type Term = u64;
    type LeaderId = LeaderId<u64, MemberId>;
    type Vote = RaftVote;
    type Membership = Configuration;
    type MembershipEdit = ChangeMembers<MemberId, Addr>;
    type Payload = EntryPayload<Data, Configuration>;
    type Entry = RaftEntry;
    type AsyncRuntime = Runtime;
    type Responder<T>
        = OnRejection<T>
    where
        T: Send + 'static;
    type Batch<T>
        = InlineBatch<T>
    where
        T: Send + 'static;
    type ErrorSource = BoxedErrorSource;
}

type Configuration = openraft::Membership<MemberId, Addr>;

pub(super) type RaftLogId = openraft::LogId<CommittedLeaderId<u64>>;
pub(super) type RaftEntry =
    openraft::Entry<CommittedLeaderId<u64>, EntryPayload<Data, Configuration>>;
pub(super) type RaftVote = openraft::impls::Vote<LeaderId<u64, MemberId>>;
pub(super) type RaftMembership = StoredMembership<CommittedLeaderId<u64>, Configuration>;
pub(super) type RaftSnapshotMeta = openraft::SnapshotMeta<CommittedLeaderId<u64>, Configuration>;

/// The body of an entry that is neither blank nor a change of the members.
#[derive(Clone, PartialEq, Eq)]
pub(in crate::engine::quorum) struct Data(pub(super) Bytes);

impl fmt::Debug for Data {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl fmt::Display for Data {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// Called when openraft did not append a proposal.
pub(in crate::engine::quorum) struct OnRejection<T>(pub(super) Box<dyn FnOnce(T) + Send>);

impl<T: Send + 'static> openraft::raft::responder::Responder<Types, T> for OnRejection<T> {
    fn on_complete(self, result: T) {
        (self.0)(result);
    }
}

impl From<RaftLogId> for Position {
    fn from(id: RaftLogId) -> Self {
        Self {
            term: Term(id.leader_id.term),
            index: id.index,
        }
    }
}

impl From<Position> for RaftLogId {
    fn from(Position { term, index }: Position) -> Self {
        Self {
            leader_id: CommittedLeaderId::new(term.0),
            index,
        }
    }
}

impl From<RaftVote> for Vote {
    fn from(vote: RaftVote) -> Self {
        Self {
            term: Term(vote.leader_id.term),
            candidate: vote.leader_id.voted_for,
            is_elected: vote.committed,
        }
    }
}

impl From<Vote> for RaftVote {
    fn from(vote: Vote) -> Self {
        let leader_id = LeaderId {
            term: vote.term.0,
            voted_for: vote.candidate,
        };
        Self {
            leader_id,
            committed: vote.is_elected,
        }
    }
}

impl From<&Configuration> for Membership {
    fn from(membership: &Configuration) -> Self {
        let members = membership.nodes().map(|(id, addr)| (*id, addr.clone()));
        Self {
            voters: membership.get_joint_config().clone(),
            members: members.collect(),
        }
    }
}

impl TryFrom<Membership> for Configuration {
    type Error = UnreadableEntry;

    fn try_from(Membership { voters, members }: Membership) -> Result<Self, UnreadableEntry> {
        if voters.is_empty() {
            return Ok(Self::default());
        }
        Self::new(voters, members).map_err(|_| UnreadableEntry)
    }
}

/// The encoded body of an entry, for the disk and for other members.
pub(super) fn body_of(entry: &RaftEntry) -> Bytes {
    match &entry.payload {
        EntryPayload::Blank => Entry::Blank.encode(),
        EntryPayload::Normal(Data(body)) => body.clone(),
        EntryPayload::Membership(membership) => Entry::Membership(membership.into()).encode(),
    }
}

/// The entry at `at` with this body.
pub(super) fn entry_of(at: Position, body: Bytes) -> Result<RaftEntry, UnreadableEntry> {
    // Only entries that openraft reads itself are decoded here.
    let payload = if Entry::concerns_consensus(&body) {
        match Entry::decode(&body)? {
            Entry::Membership(membership) => EntryPayload::Membership(membership.try_into()?),
            Entry::Blank
            | Entry::Genesis { .. }
            | Entry::ClockedGenesis { .. }
            | Entry::Batch(_) => EntryPayload::Blank,
        }
    } else {
        EntryPayload::Normal(Data(body))
    };
    let log_id = at.into();
    Ok(RaftEntry { log_id, payload })
}

impl From<&RaftSnapshotMeta> for SnapshotMeta {
    fn from(meta: &RaftSnapshotMeta) -> Self {
        let stored = &meta.last_membership;
        Self {
            last: meta.last_log_id.map(Into::into),
            membership_at: stored.log_id().map(Into::into),
            membership: stored.membership().into(),
        }
    }
}

impl TryFrom<SnapshotMeta> for RaftSnapshotMeta {
    type Error = UnreadableEntry;

    fn try_from(meta: SnapshotMeta) -> Result<Self, UnreadableEntry> {
        let membership_at = meta.membership_at.map(Into::into);
        Ok(Self {
            last_log_id: meta.last.map(Into::into),
            last_membership: StoredMembership::new(membership_at, meta.membership.try_into()?),
        })
    }
}
