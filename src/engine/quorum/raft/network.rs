//! Sends the messages of openraft to other members.

mod snapshot;

use std::collections::BTreeMap;
use std::future::Future;
use std::iter::once;

use futures::future::{BoxFuture, join_all, ready};
use futures::stream::{BoxStream, empty, iter};
use futures::{FutureExt as _, Stream, StreamExt as _};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption,
    RaftNetworkFactory,
};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderError,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use tarpc::client::RpcError;
use tokio::task::unconstrained;

use super::acknowledged::Acknowledged;
use super::sent_snapshots::SentSnapshots;
use super::types::{RaftVote, Types, body_of};
use crate::config::MAX_PAYLOAD_BYTES;
use crate::engine::quorum::data_health::DataHealth;
use crate::engine::quorum::disk::SnapshotFile;
use crate::engine::quorum::link::{Client, Link, Links};
use crate::engine::quorum::protocol::{
    Append, Appended, Candidacy, Position, Transfer, Transferred, Unanswered, Vote,
};
use crate::rpc::without_deadline;
use crate::transport::Addr;
use crate::types::MemberId;

/// The most unanswered appends to a member: enough to fill a round trip with disk writes.
const PIPELINE: usize = 64;

pub(super) type RaftError = RPCError<Types>;

/// Creates the connections to other members.
#[derive(Debug, Clone)]
pub(super) struct Members {
    links: Links,
    acknowledged: BTreeMap<MemberId, Acknowledged>,
    sent_snapshots: SentSnapshots,
    health: DataHealth,
}

impl Members {
    pub(super) const fn new(
        links: Links,
        sent_snapshots: SentSnapshots,
        health: DataHealth,
    ) -> Self {
        Self {
            links,
            acknowledged: BTreeMap::new(),
            sent_snapshots,
            health,
        }
    }
}

/// The connections to one member.
#[derive(Debug)]
pub(super) struct Member {
    id: MemberId,
    acknowledged: Acknowledged,
    sent_snapshots: SentSnapshots,
    health: DataHealth,
    link: Link,
    links: Links,
    address: Addr,
}

impl RaftNetworkFactory<Types> for Members {
    type Network = Member;

    async fn new_client(&mut self, target: MemberId, address: &Addr) -> Member {
        Member {
            id: target,
            acknowledged: self.acknowledged.entry(target).or_default().clone(),
            sent_snapshots: self.sent_snapshots.clone(),
            health: self.health.clone(),
            link: self.links.to(target, address),
            links: self.links.clone(),
            address: address.clone(),
        }
    }
}

/// The error after which openraft waits a moment before it tries again.
pub(super) fn unreachable(why: impl ToString) -> RaftError {
    RPCError::Unreachable(Unreachable::from_string(why))
}

impl Member {
    /// Sends a request to the member, and returns its answer.
    async fn ask<T, F>(&self, question: impl FnOnce(Client) -> F) -> Result<T, RaftError>
    where
        F: Future<Output = Result<Result<T, Unanswered>, RpcError>>,
    {
        let client = self.link.client().await.map_err(unreachable)?;
        let reply = question(client).await.map_err(unreachable)?;
        reply
            .inspect(|_| self.link.note_reply())
            .map_err(unreachable)
    }
}

impl NetBackoff<Types> for Member {
    fn backoff(&self) -> Option<Backoff> {
        None // openraft then uses the `backoff` of its configuration.
    }
}

type StreamAnswer = AppendResult<Types>;

impl NetStreamAppend<Types> for Member {
    /// openraft polls each stream to its end. The stream needs no timeout, because the link fails
    /// its calls when the member is silent.
    fn stream_append<S>(
        &mut self,
        mut requests: S,
        _: RPCOption,
    ) -> BoxFuture<'_, Result<BoxStream<'_, Result<StreamAnswer, RaftError>>, RaftError>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        async {
            let Some(first) = requests.next().await else {
                return Ok(empty().boxed());
            };
            let client = self.link.client().await.map_err(unreachable)?;
            // Later requests without entries are dropped, because they carry only the commit index.
            // The next request repeats that index, and if none follows, the next heartbeat does.
            let has_entries = |request: &AppendEntriesRequest<Types>| !request.entries.is_empty();
            let requests = requests.filter(move |request| ready(has_entries(request)));
            let requests = iter([first]).chain(requests);
            let id = self.id;
            let acknowledged = &self.acknowledged;
            let link = &self.link;
            let append = move |request: AppendEntriesRequest<Types>| {
                let leader = request.vote.into();
                let known = acknowledged.last(leader);
                // Each request must be sent when it is first polled, even if this task has used up
                // Tokio's cooperative budget. Otherwise a later request overtakes it.
                let appending = unconstrained(append(client.clone(), request, link));
                appending.map(move |answered| (leader, known, answered))
            };
            // The pipelined requests are sent in order, and the receiver processes them in order.
            let answers = requests.map(append).buffered(PIPELINE);
            let answers = answers.map(move |(leader, known, answered)| {
                let answer = accepted(answered?, leader, known, acknowledged, id)?;
                if !matches!(answer, Err(AppendError::HigherVote(_))) {
                    link.note_followed();
                }
                Ok(answer)
            });
            let answers = answers.scan(false, |has_ended, answer| {
                let is_last = !matches!(answer, Ok(Ok(_)));
                let ended_before = std::mem::replace(has_ended, is_last);
                ready((!ended_before).then_some(answer))
            });
            Ok(answers.boxed())
        }
        .boxed()
    }
}

/// Sends a request, in parts that fit into frames. Returns the answer, and the last entry that the
/// member has acknowledged, or the one that it misses.
async fn append(
    client: Client,
    request: AppendEntriesRequest<Types>,
    link: &Link,
) -> Result<(Appended, Option<Position>), RaftError> {
    let parts = cut(&request);
    let asked = parts.iter().map(async |part| {
        let answer = client.append(without_deadline(), part.clone()).await;
        if matches!(answer, Ok(Ok(_))) {
            link.note_reply();
        }
        answer
    });
    let answers = join_all(asked).await;
    let mut last = None;
    for (part, answer) in parts.iter().zip(answers) {
        match answer.map_err(unreachable)?.map_err(unreachable)? {
            Appended::Done => last = part.entries.last().map(|(at, _)| *at).or(part.previous),
            Appended::Conflict => return Ok((Appended::Conflict, part.previous)),
            higher @ Appended::HigherVote(_) => return Ok((higher, None)),
        }
    }
    Ok((Appended::Done, last))
}

/// Tells openraft what a member has answered. Call it in the order of the requests. `known` is the
/// last entry that the member had acknowledged when the request was sent.
fn accepted(
    (answer, at): (Appended, Option<Position>),
    leader: Vote,
    known: Option<Position>,
    acknowledged: &Acknowledged,
    member: MemberId,
) -> Result<StreamAnswer, RaftError> {
    match answer {
        Appended::Done => {
            acknowledged.note(leader, at);
            Ok(Ok(at.map(Into::into)))
        }
        Appended::Conflict => {
            let missing = at.ok_or_else(|| unreachable("a senseless answer"))?;
            if known >= at {
                acknowledged.report_loss(leader, member);
            }
            if acknowledged.last(leader) >= at {
                return Err(unreachable("it missed an entry that it has acknowledged"));
            }
            Ok(Err(AppendError::Conflict {
                log_id: missing.into(),
                hint: None,
            }))
        }
        Appended::HigherVote(vote) => Ok(Err(AppendError::HigherVote(vote.into()))),
    }
}

/// Cuts a request into parts that fit into frames, at least one.
fn cut(request: &AppendEntriesRequest<Types>) -> Vec<Append> {
    let first = Append {
        leader: request.vote.into(),
        previous: request.prev_log_id.map(Into::into),
        entries: Vec::new(),
        committed: request.leader_commit.map(Into::into),
    };
    let mut parts = Vec::new();
    let mut part = first;
    let mut room = MAX_PAYLOAD_BYTES;
    for entry in &request.entries {
        let at = Position::from(entry.log_id);
        let body = body_of(entry);
        if body.len() > room && !part.entries.is_empty() {
            let previous = part.entries.last().map(|(at, _)| *at);
            let next = Append {
                previous,
                entries: Vec::new(),
                ..part
            };
            parts.push(std::mem::replace(&mut part, next));
            room = MAX_PAYLOAD_BYTES;
        }
        room = room.saturating_sub(body.len() + ENTRY_BYTES);
        part.entries.push((at, body));
    }
    parts.extend(once(part));
    parts
}

/// The most bytes that an entry takes in a frame, without its body.
const ENTRY_BYTES: usize = 24;

fn candidacy(request: &VoteRequest<Types>) -> Candidacy {
    Candidacy {
        vote: request.vote.into(),
        last: request.last_log_id.map(Into::into),
        ignores_lease: request.leadership_transfer_from.is_some(),
    }
}

impl NetVote<Types> for Member {
    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RaftError> {
        let request = candidacy(&request);
        let ballot =
            self.ask(|client| async move { client.vote(without_deadline(), request).await });
        ballot.await.map(Into::into)
    }
}

impl NetTransferLeader<Types> for Member {
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RaftError> {
        let leader = *request.from_leader();
        let transfer = Transfer {
            leader: leader.into(),
            to: *request.to_node_id(),
            last: request.last_log_id().copied().map(Into::into),
        };
        let answer =
            self.ask(|client| async move { client.transfer(without_deadline(), transfer).await });
        Ok(match answer.await? {
            Transferred::Accepted => Ok(()),
            Transferred::OtherLeader(vote) => Err(TransferLeaderError::VoteChanged {
                expected: leader,
                actual: vote.into(),
            }),
            Transferred::Behind(last) => Err(TransferLeaderError::LogNotFlushed {
                expected: request.last_log_id().copied(),
                actual: last.map(Into::into),
            }),
        })
    }
}

impl NetSnapshot<Types> for Member {
    type SnapshotData = SnapshotFile;

    async fn full_snapshot(
        &mut self,
        vote: RaftVote,
        snapshot: openraft::type_config::alias::SnapshotOf<Types, SnapshotFile>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        // openraft has no error for a local fault that passes, so it is told to try again later.
        if self.health.is_snapshot_unreadable() {
            return Err(unreachable("this member's snapshot is being rewritten").into());
        }
        // The snapshot gets a connection of its own, so that it delays no heartbeat.
        let link = self.links.separate(self.id, &self.address);
        let sent = async {
            // A member that is down must not hold the log, so the connection comes first.
            link.client().await.map_err(unreachable)?;
            let last = snapshot.meta.last_log_id.map(|at| at.index);
            let _in_flight = self.sent_snapshots.begin(self.id, last);
            snapshot::send(
                link,
                vote.into(),
                &(&snapshot.meta).into(),
                snapshot.snapshot,
                &self.health,
            )
            .await
        };
        tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            sent = sent => Ok(SnapshotResponse::new(sent?.into())),
        }
    }
}
