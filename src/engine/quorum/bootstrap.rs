//! Initializes a cluster without an administrator.
//!
//! Every listed server does what `lockc members init` does, which needs *all* of them to respond,
//! and none to belong to another cluster. A wiped server has a new id, so a single listed server
//! that still has its data prevents a second cluster.
//!
//! A list of one has no such witness. That server first listens for a while: if its cluster has
//! grown, the other members keep dialing the member that it was before it was wiped.

use std::time::Duration;

use tokio::time::sleep;

use super::Shared;
use super::raft_state::RaftState;
use crate::administration::{FormError, Survey};
use crate::transport::Addr;

/// The pause between attempts. It can be long, because the last server to start finds all others.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl Shared {
    /// Initializes the cluster of `servers`, unless this member has a log or gets one.
    pub(super) async fn bootstrap(&self, servers: &[Addr]) {
        self.membership_loaded().await;
        let mut raft_state = self.raft_state.clone();
        while raft_state.borrow().membership.members.is_empty() {
            match self.try_to_bootstrap(servers).await {
                Ok(()) => break,
                Err(FormError::Belongs { address, cluster }) => {
                    tracing::warn!(
                        "not bootstrapping: {address} already belongs to cluster {cluster}; add \
                         this server with `lockc members add {}`",
                        self.address
                    );
                    break;
                }
                Err(error) => {
                    if let Some(skipped) = self.warnings.pass(&error.to_string()) {
                        tracing::info!("waiting to bootstrap: {error}{skipped}");
                    }
                }
            }
            sleep(RETRY_INTERVAL).await;
        }
        let has_outgrown = |it: &RaftState| it.membership.members.len() > servers.len();
        if raft_state.wait_for(has_outgrown).await.is_ok() {
            tracing::warn!(
                "the cluster has more members than --servers lists: update the list or remove \
                 --bootstrap, or the listed servers form a second cluster if all lose their data"
            );
        }
    }

    async fn try_to_bootstrap(&self, servers: &[Addr]) -> Result<(), FormError> {
        let survey = Survey::of(&self.network, servers, 3 * self.reach_timeout()).await?;
        if !survey.includes(self.me) {
            let address = &self.address;
            tracing::warn!(
                "not bootstrapping: --servers does not list this server ({address}); list it, or \
                 add it to a cluster with `lockc members add {address}`"
            );
            return Ok(());
        }
        if servers.len() == 1 && survey.is_new() {
            sleep(self.timeouts.reply + self.timeouts.election).await;
            if let Some(cluster) = self.expected_in.get() {
                tracing::warn!(
                    "not bootstrapping: cluster {cluster} has a member at this address; replace \
                     it with `lockc members remove` and `lockc members add`"
                );
                return Ok(());
            }
        }
        let cluster = survey.form().await?;
        tracing::info!("bootstrapped cluster {cluster}");
        if servers.len() == 1 {
            tracing::warn!(
                "a cluster of one tolerates no failure: grow it with `lockc members add`"
            );
        }
        Ok(())
    }
}
