//! What one member knows of its cluster: the term, the leader, the members and their addresses.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tokio::sync::watch;

use super::entry::Membership;
use super::protocol::Position;
use crate::poison::locked;
use crate::transport::Addr;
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
    /// Follows a leader, or waits for one. A candidate counts as a follower.
    #[default]
    Follower,
    Leader,
    /// Receives every entry, and has no vote.
    Learner,
}

/// The addresses of the members: those in the membership, unless an operator has named newer ones.
///
/// A member that has moved tells the leader, which changes the membership. If so many have moved
/// that no leader can be elected, an operator must name the new addresses. Cheap to clone.
#[derive(Debug, Clone)]
pub(super) struct Addresses {
    raft_state: watch::Receiver<RaftState>,
    moves: Arc<Mutex<BTreeMap<MemberId, Move>>>,
}

/// A member's address in the membership, and where it is instead.
#[derive(Debug)]
struct Move {
    from: Addr,
    to: Addr,
}

impl Addresses {
    pub(super) fn new(raft_state: watch::Receiver<RaftState>) -> Self {
        Self {
            raft_state,
            moves: Arc::default(),
        }
    }

    /// The address of a member; `None` if the membership does not list it.
    pub(super) fn of(&self, member: MemberId) -> Option<Addr> {
        let raft_state = self.raft_state.borrow();
        let members = &raft_state.membership.members;
        let mut moves = locked(&self.moves);
        // An override ends for good when the membership changes that member's address, because the
        // member may move back.
        moves.retain(|id, it| members.get(id) == Some(&it.from));
        let listed = members.get(&member)?;
        Some(moves.get(&member).map_or(listed, |it| &it.to).clone())
    }

    /// Notes where members are now.
    pub(super) fn note(&self, members: BTreeMap<MemberId, Addr>) {
        let raft_state = self.raft_state.borrow();
        let listed = &raft_state.membership.members;
        let mut moves = locked(&self.moves);
        moves.extend(members.into_iter().filter_map(|(member, to)| {
            let from = listed.get(&member)?.clone();
            Some((member, Move { from, to }))
        }));
    }
}
