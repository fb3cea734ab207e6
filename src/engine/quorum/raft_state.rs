//! Who leads the cluster, as one member knows it.

use super::entry::Membership;
use super::protocol::Position;
use crate::types::{MemberId, Term};

/// The leader and the members, as far as this member knows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct RaftState {
    pub(super) term: Term,
    pub(super) role: RaftRole,
    pub(super) leader: Option<MemberId>,
    pub(super) membership: Membership,
    /// The last entry that changed the members.
    pub(super) membership_at: Option<Position>,
}

/// A member's role in Raft.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum RaftRole {
    /// It follows a leader, or waits for one.
    #[default]
    Follower,
    Leader,
    /// It receives every entry, and has no vote.
    Learner,
}
