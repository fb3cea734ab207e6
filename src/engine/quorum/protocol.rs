//! The protocol between members: the calls of consensus (Ongaro and Ousterhout, 2014), and requests
//! of clients that a follower relays.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub(super) use super::disk::Position;
use super::entry::Membership;
use crate::service::{Answer, Answers, Detailed, Refusal, Request, kinds, relays};
use crate::types::{MemberId, Term};

/// The service between members.
#[tarpc::service]
pub(super) trait Consensus {
    /// Appends entries. Without any, it is a heartbeat of the leader.
    async fn append(request: Append) -> Result<Appended, Unanswered>;
    /// Asks for a vote.
    async fn vote(request: Candidacy) -> Result<Ballot, Unanswered>;
    /// Asks whether a vote would be given. The answer promises nothing.
    async fn pre_vote(request: Candidacy) -> Result<Ballot, Unanswered>;
    /// Hands leadership over: the receiver may be elected although the leader is alive.
    async fn transfer(request: Transfer) -> Result<Transferred, Unanswered>;
    /// Sends a part of a snapshot. The last part is answered when the snapshot is installed.
    async fn install(part: SnapshotPart) -> Result<Installed, Unanswered>;
    /// Relays a client's request, which only a leader answers.
    async fn relay(request: Request) -> Result<Answer, Refusal>;
    /// Relays several requests, and answers them together.
    async fn relay_batch(requests: Vec<Request>) -> Detailed<Answers>;
}

kinds!(
    ConsensusRequest, ConsensusResponse:
    Append, Vote, PreVote, Transfer, Install, Relay, RelayBatch
);
relays!(ConsensusRequest, ConsensusResponse);

/// The member cannot answer: it is starting or stopping, or its disk has stalled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("the member is not ready")]
pub(super) struct Unanswered;

/// A vote for a candidate, and whether a majority has elected it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Vote {
    pub(super) term: Term,
    pub(super) candidate: MemberId,
    pub(super) is_elected: bool,
}

/// Entries of a leader's log, in their order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Append {
    pub(super) leader: Vote,
    /// The entry before the first of them.
    pub(super) previous: Option<Position>,
    /// Each with the body that its [`Entry`](super::entry::Entry) is encoded to.
    pub(super) entries: Vec<(Position, Bytes)>,
    /// The last entry that the leader knows to be committed.
    pub(super) committed: Option<Position>,
}

impl Append {
    /// Whether it only asks if the receiver still follows the leader, as for a `ReadIndex`.
    pub(super) const fn only_confirms(&self) -> bool {
        self.previous.is_none() && self.entries.is_empty() && self.committed.is_none()
    }
}

/// The answer to [`Append`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Appended {
    /// The entries are on disk.
    Done,
    /// The log has another entry where `previous` should be, or none.
    Conflict,
    /// The receiver has voted for another leader since.
    HigherVote(Vote),
}

/// A candidate, and the end of its log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Candidacy {
    pub(super) vote: Vote,
    pub(super) last: Option<Position>,
    /// The leader has asked the candidate to take over. Nobody reads this field, but its position
    /// on the wire is fixed.
    pub(super) ignores_lease: bool,
}

impl Candidacy {
    /// A pre-vote for this term is a probe, and changes nothing. A member "grants" it only to its
    /// leader, to report that it cannot connect to that leader. A member that is stopping reports
    /// no log, as nobody may rely on it.
    pub(super) const PROBE: Term = Term(0);

    pub(super) const fn new(term: Term, candidate: MemberId, last: Option<Position>) -> Self {
        let vote = Vote {
            term,
            candidate,
            is_elected: false,
        };
        Self {
            vote,
            last,
            ignores_lease: false,
        }
    }
}

/// The answer to [`Candidacy`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Ballot {
    pub(super) is_granted: bool,
    /// The receiver's vote.
    pub(super) vote: Vote,
    /// The end of the receiver's log.
    pub(super) last: Option<Position>,
}

/// A leader hands over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Transfer {
    pub(super) leader: Vote,
    pub(super) to: MemberId,
    /// The end of the leader's log, which `to` must have.
    pub(super) last: Option<Position>,
}

/// The answer to [`Transfer`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Transferred {
    /// The receiver begins an election, or lets one begin.
    Accepted,
    /// The receiver follows another leader.
    OtherLeader(Vote),
    /// The receiver's log ends here.
    Behind(Option<Position>),
}

/// A part of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SnapshotPart {
    pub(super) leader: Vote,
    /// Which snapshot this is.
    pub(super) snapshot: SnapshotMeta,
    /// Counts the parts, from 0.
    pub(super) number: u64,
    pub(super) chunk: Bytes,
    pub(super) is_last: bool,
}

/// Describes a snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SnapshotMeta {
    /// The last entry that it includes.
    pub(super) last: Option<Position>,
    /// The last entry up to there that changed the members.
    pub(super) membership_at: Option<Position>,
    pub(super) membership: Membership,
}

/// The answer to [`SnapshotPart`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Installed {
    /// The part was received.
    Taken,
    /// The part was not the expected one: the transfer must begin anew.
    Unexpected,
    /// The whole snapshot is installed, unless the receiver has voted for another leader since.
    Done(Vote),
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::administration::{AdministrationRequest, AdministrationResponse};
    use crate::engine::pair::protocol::{ReplicationRequest, ReplicationResponse};
    use crate::engine::quorum::entry::Entry;
    use crate::engine::quorum::metadata::{ClusterIdentity, KnownVersions};
    use crate::machine::Chunk;
    use crate::service::{LockServiceRequest, LockServiceResponse, ServerStatus, formats};

    /// The messages of all services, and the types that members store. No other module sees them
    /// all.
    type Everything = (
        (LockServiceRequest, LockServiceResponse, ServerStatus),
        (ReplicationRequest, ReplicationResponse),
        (AdministrationRequest, AdministrationResponse),
        (ConsensusRequest, ConsensusResponse),
        (
            ClusterIdentity,
            KnownVersions,
            Vote,
            Entry,
            SnapshotMeta,
            Chunk,
        ),
    );

    #[test]
    fn messages_keep_their_recorded_formats() {
        formats::compare::<Everything>();
    }
}
