//! Relays clients' requests to the leader.

use tarpc::client::RpcError;
use tokio::sync::watch;

use super::Shared;
use super::link::Link;
use super::raft_state::RaftState;
use crate::engine::RequestTrace;
use crate::service::{Answer, Refusal, Request};
use crate::types::MemberId;

impl Shared {
    /// Sends a request to the leader, and returns its answer. If another member becomes leader
    /// first, nobody knows whether the request was executed.
    pub(super) async fn relay_request(
        &self,
        request: Request,
        trace: RequestTrace,
    ) -> Result<Answer, Refusal> {
        let (leader, link) = self.link_to_leader().ok_or_else(|| self.why_unled())?;
        let mut raft_state = self.raft_state.clone();
        // A leader that hangs accepts a connection, and says nothing on it.
        let client = until_replaced(&mut raft_state, leader, link.client_and_version()).await;
        let (client, version) = client.and_then(Result::ok).ok_or(Refusal::NotReady)?;
        if request.since() > version {
            return Err(Refusal::NotReady);
        }
        let relayed = trace.relay(|context| client.relay(context, request));
        let answered = until_replaced(&mut raft_state, leader, relayed).await;
        let answered = answered.ok_or(Refusal::Interrupted)?;
        answered.unwrap_or_else(|error| {
            Err(match error {
                RpcError::Send(_) => Refusal::NotReady,
                _ => Refusal::Interrupted,
            })
        })
    }

    fn why_unled(&self) -> Refusal {
        match *self.cluster.borrow() {
            Some(_) => Refusal::NotReady,
            None => Refusal::NoCluster,
        }
    }

    fn link_to_leader(&self) -> Option<(MemberId, Link)> {
        let leader = self.raft_state.borrow().leader;
        let leader = leader.filter(|leader| *leader != self.me)?;
        let address = self.addresses.of(leader)?;
        Some((leader, self.consensus.get()?.link_to(leader, &address)))
    }
}

/// Returns none if another member becomes leader before `work` is done.
async fn until_replaced<T>(
    raft_state: &mut watch::Receiver<RaftState>,
    leader: MemberId,
    work: impl Future<Output = T>,
) -> Option<T> {
    let is_other = |raft_state: &RaftState| raft_state.leader.is_some_and(|other| other != leader);
    tokio::select! {
        biased;
        done = work => Some(done),
        Ok(_) = raft_state.wait_for(is_other) => None,
    }
}
