//! Initializes a cluster without an administrator.
//!
//! Every listed server does what `lockc members init` does, which needs *all* of them to respond,
//! and none to belong to another cluster. A wiped server has a new id, so a single listed server
//! that still has its data prevents a second cluster.
//!
//! A list of one has no such witness. That server first listens for a while: if its cluster has
//! grown, the other members keep dialing the member that it was before it was wiped, [even after
//! its removal](super::founder). It then asks each address of its name, because replicas that share
//! a name would each find themselves.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep};

use super::Shared;
use super::raft_state::RaftState;
use crate::administration::{FormError, ReachError, Survey, describe};
use crate::rpc::{DialError, Rejection};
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
        if let Some(why) = self.objection(servers, &survey).await? {
            tracing::warn!("not bootstrapping: {why}");
            return Ok(());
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

    /// Why this server must not initialize a cluster of `servers`, and what to do instead.
    async fn objection(
        &self,
        servers: &[Addr],
        survey: &Survey,
    ) -> Result<Option<String>, FormError> {
        let address = &self.address;
        let shared_name = format!(
            "another server responds at {address} too; give each server a name of its own in \
             --advertise, and list all of them in --servers"
        );
        if !survey.includes(self.me) {
            let unlisted = format!(
                "--servers does not list this server ({address}); list it, or add it to a cluster \
                 with `lockc members add {address}`"
            );
            let is_own = matches!(servers, [only] if only == address);
            return Ok(Some(if is_own { shared_name } else { unlisted }));
        }
        if servers.len() > 1 || !survey.is_new() {
            return Ok(None);
        }
        sleep(self.timeouts.reply + self.timeouts.election).await;
        let is_shared = self.shares_name().await?;
        if let Some(cluster) = self.expected_in.get() {
            return Ok(Some(format!(
                "cluster {cluster} has a member at this address, or began here; run `lockc members \
                 remove` if it still lists that member, and `lockc members add {address}`. For a \
                 separate cluster, run `lockc members init`"
            )));
        }
        Ok(is_shared.then_some(shared_name))
    }

    /// Whether another server responds at any address of this one's advertised name. An address
    /// without a server does not count: a name often has one of IPv6 that is not listened on.
    async fn shares_name(&self) -> Result<bool, FormError> {
        let address = &self.address;
        let networks = self.network.per_address(address).await;
        let networks = networks.map_err(|error| FormError::Unreachable {
            address: address.clone(),
            why: error.to_string(),
        })?;
        let deadline = Instant::now() + self.reach_timeout();
        let replies = join_all(networks.iter().map(|it| describe(it, address, deadline))).await;
        Ok(replies.iter().any(|reply| match reply {
            Ok((_, it)) => it.member != self.me,
            // This server has just admitted itself.
            Err(error) => matches!(
                error,
                ReachError::Dial(DialError::Rejected(Rejection::NotAdmin))
            ),
        }))
    }
}
