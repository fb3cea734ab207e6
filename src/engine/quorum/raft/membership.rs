//! Proposes changes of the members.

use openraft::errors::{ClientWriteError, InitializeError, RaftError};
use openraft::{ChangeMembers, RaftMetrics, ServerState};

use super::Consensus;
use super::types::Types;
use crate::engine::quorum::entry::Membership;
use crate::transport::Addr;
use crate::types::MemberId;

/// Why the members were not changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(in crate::engine::quorum) enum ChangeError {
    #[error("this member does not lead")]
    NotLeading,
    #[error("another change of the members is under way")]
    InProgress,
    #[error("{0}")]
    Other(String),
}

impl Consensus {
    /// Starts a new cluster with `membership`. Call it only on a member without a log.
    pub(in crate::engine::quorum) async fn initialize(
        &self,
        membership: Membership,
    ) -> Result<(), ChangeError> {
        use ChangeError::Other;
        match self.raft.initialize(membership.members).await {
            // `NotAllowed` means that this member is already initialized.
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(error) => Err(Other(error.to_string())),
        }
    }

    /// Adds a member without a vote, and waits until it has nearly all of the log.
    pub(in crate::engine::quorum) async fn add_learner(
        &self,
        id: MemberId,
        address: Addr,
    ) -> Result<(), ChangeError> {
        self.until_established().await;
        let added = self.raft.add_learner(id, address, true).await;
        added.map(drop).map_err(change_error)
    }

    /// Gives a learner a vote.
    pub(in crate::engine::quorum) async fn promote(&self, id: MemberId) -> Result<(), ChangeError> {
        let change = ChangeMembers::AddVoterIds([id].into());
        self.change(change).await
    }

    /// Leaves joint consensus.
    pub(in crate::engine::quorum) async fn complete_change(&self) -> Result<(), ChangeError> {
        // An empty change proposes the new configuration of the joint pair, and changes nothing
        // else.
        let change = ChangeMembers::AddVoterIds([].into());
        self.change(change).await
    }

    /// Changes the address of a member.
    pub(in crate::engine::quorum) async fn relocate(
        &self,
        id: MemberId,
        address: Addr,
    ) -> Result<(), ChangeError> {
        let change = ChangeMembers::SetNodes([(id, address)].into());
        self.change(change).await
    }

    /// Removes a member.
    pub(in crate::engine::quorum) async fn remove(
        &self,
        id: MemberId,
        is_voter: bool,
    ) -> Result<(), ChangeError> {
        let ids = [id].into();
        let change = if is_voter {
            ChangeMembers::RemoveVoters(ids)
        } else {
            ChangeMembers::RemoveNodes(ids)
        };
        self.change(change).await
    }

    /// A voter that the change removes does not stay as a learner.
    async fn change(&self, change: ChangeMembers<MemberId, Addr>) -> Result<(), ChangeError> {
        self.until_established().await;
        let changed = self.raft.change_membership(change, false).await;
        changed.map(drop).map_err(change_error)
    }

    /// Waits until this member has committed an entry of its own term, or no longer leads. openraft
    /// refuses an earlier change, which could compete with one that the last leader has proposed.
    pub(in crate::engine::quorum) async fn until_established(&self) {
        let is_over = |it: &RaftMetrics<Types>| {
            let committed_term = it.local_committed.map(|at| at.leader_id.term);
            it.state != ServerState::Leader || committed_term == Some(it.current_term)
        };
        // The wait fails only if consensus has stopped, which the change then reports.
        let _ = self.raft.wait(None).metrics(is_over, "first commit").await;
    }
}

fn change_error(error: RaftError<Types, ClientWriteError<Types>>) -> ChangeError {
    use openraft::errors::ChangeMembershipError;
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(_)) => ChangeError::NotLeading,
        RaftError::APIError(ClientWriteError::ChangeMembershipError(
            ChangeMembershipError::InProgress(_),
        )) => ChangeError::InProgress,
        other => ChangeError::Other(other.to_string()),
    }
}
