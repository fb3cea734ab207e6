//! Completes changes of the members.
//!
//! A change takes two steps. In between, majorities of both the old and the new members must agree
//! (Ongaro and Ousterhout, 2014, section 6), so the loss of one server may stop the cluster. If the
//! leader ends in between, or the client that asked for the change goes away, nobody takes the
//! second step.

use tokio::time::{sleep, timeout};

use super::Shared;
use super::raft_state::{RaftRole, RaftState};

impl Shared {
    /// Takes the second step of a change that nobody else completes, whenever this member leads.
    pub(super) async fn complete_changes(&self) {
        let is_half_done = |raft_state: &RaftState| {
            raft_state.role == RaftRole::Leader && raft_state.membership.is_changing()
        };
        let mut raft_state = self.raft_state.clone();
        while raft_state.wait_for(is_half_done).await.is_ok() {
            // Whoever makes a change has the turn. It is never closed.
            let turn = self.changing.acquire().await;
            if let Some(consensus) = self.consensus.get()
                && is_half_done(&self.raft_state.borrow())
            {
                match timeout(self.change_timeout(), consensus.complete_change()).await {
                    Ok(Ok(())) => tracing::info!("completed a change of the members"),
                    // Its first step may not be committed yet.
                    failed => {
                        tracing::debug!(?failed, "a change of the members is not completed");
                        drop(turn);
                        sleep(self.timeouts.election).await;
                    }
                }
            }
        }
    }
}
