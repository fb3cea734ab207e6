//! Serves the calls of other members: replication, votes, snapshots and relayed requests.

use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

use tarpc::context::Context;
use tokio::sync::Semaphore;
use tokio::task::unconstrained;
use tokio_util::sync::CancellationToken;

use super::QuorumHandle;
use super::disk::{SnapshotFile, SnapshotStore, SnapshotWriter};
use super::protocol::{
    Append, Appended, Ballot, Candidacy, Consensus as _, Installed, SnapshotMeta, SnapshotPart,
    Transfer, Transferred, Unanswered, Vote,
};
use super::raft::Consensus;
use crate::config::{LONGEST_WAIT, MAX_FRAME_BYTES};
use crate::engine::Dialer;
use crate::poison::locked;
use crate::rpc::serve::{AdmissionControl, Cost, Idle, answer_requests};
use crate::rpc::{server_transport, welcome};
use crate::service::{Answer, Answers, Detailed, Refusal, Request, sole_answer};
use crate::transport::Stream;
use crate::types::MemberId;

/// How many requests of a member may be in flight on one connection: every client's call may be
/// relayed, and is counted against the limit of calls.
const MEMBER_REQUESTS: usize = usize::MAX;

/// Serves a connection of another member until it ends, or the server stops.
pub(super) async fn serve(
    quorum: &QuorumHandle,
    from: MemberId,
    dialer: Arc<Dialer>,
    mut stream: Stream,
    stopping: &CancellationToken,
) {
    let cluster = *quorum.0.cluster.borrow();
    if welcome(&mut stream, cluster).await.is_err() {
        return;
    }
    let rpc = MemberRpc {
        quorum: quorum.clone(),
        from,
        dialer,
        incoming: Arc::default(),
        installing: Arc::new(Semaphore::new(1)),
    };
    let transport = server_transport(stream, MAX_FRAME_BYTES);
    let pending = AdmissionControl::new(MEMBER_REQUESTS).connection();
    let idle = Idle::new(LONGEST_WAIT);
    let serve = rpc.serve();
    let most = MEMBER_REQUESTS;
    answer_requests(
        transport,
        serve,
        Cost::uniform,
        most,
        pending,
        idle,
        stopping.cancelled(),
    )
    .await;
}

/// Implements the service for one connection.
#[derive(Clone)]
struct MemberRpc {
    quorum: QuorumHandle,
    /// The member that the dialer was admitted as.
    from: MemberId,
    dialer: Arc<Dialer>,
    /// The snapshot that arrives on this connection.
    incoming: Arc<Mutex<Option<Incoming>>>,
    /// The parts of a snapshot are pipelined, and written one at a time.
    installing: Arc<Semaphore>,
}

/// A snapshot whose last part has not arrived.
struct Incoming {
    meta: SnapshotMeta,
    next: u64,
    file: SnapshotWriter,
}

impl MemberRpc {
    /// Returns consensus if the leader or candidate that a call names is the caller.
    fn consensus(&self, claim: Vote) -> Result<&Consensus, Unanswered> {
        let from = self.from;
        let claimed = claim.candidate;
        if claimed != from {
            let warning = format!("refused a call from member {from} in another member's name");
            if let Some(skipped) = self.quorum.0.warnings.pass(&warning) {
                tracing::warn!(%claimed, "{warning}{skipped}");
            }
            return Err(Unanswered);
        }
        self.quorum.0.consensus.get().ok_or(Unanswered)
    }

    /// Writes a part of a snapshot. Returns the file after the last part; none if the part does not
    /// follow the previous one.
    async fn write_part(&self, part: SnapshotPart) -> io::Result<Option<Written>> {
        let taken = locked(&self.incoming).take();
        let is_next = |it: &Incoming| it.meta == part.snapshot && it.next == part.number;
        let taken = taken.filter(|it| is_next(it));
        if taken.is_none() && part.number != 0 {
            return Ok(None);
        }
        let snapshots = self.quorum.0.storage.snapshots().clone();
        if part.number == 0 {
            let metadata = &self.quorum.0.storage.metadata;
            metadata.require_for(&part.chunk).await?;
        }
        let is_last = part.is_last;
        let disk = snapshots.disk().clone();
        let writing = disk.run(move || {
            let mut incoming = match taken {
                Some(incoming) => incoming,
                None => Incoming {
                    file: begin(&snapshots, &part.snapshot)?,
                    meta: part.snapshot,
                    next: 0,
                },
            };
            incoming.file.push(&part.chunk)?;
            incoming.next += 1;
            io::Result::Ok(if is_last {
                Written::Whole(incoming.file.finish()?)
            } else {
                Written::Part(Box::new(incoming))
            })
        });
        writing.await?.map(Some)
    }
}

enum Written {
    Part(Box<Incoming>),
    Whole(SnapshotFile),
}

fn begin(snapshots: &SnapshotStore, meta: &SnapshotMeta) -> io::Result<SnapshotWriter> {
    let header = postcard::to_vec(meta).map_err(io::Error::other)?;
    Ok(snapshots.begin(meta.last.unwrap_or_default(), &header)?)
}

impl super::protocol::Consensus for MemberRpc {
    async fn append(self, _: Context, request: Append) -> Result<Appended, Unanswered> {
        let appended = self.consensus(request.leader)?.append(request).await?;
        if !matches!(appended, Appended::HigherVote(_)) {
            self.quorum.0.note_leader();
            self.quorum.0.note_replication(&self.dialer, self.from);
        }
        Ok(appended)
    }

    async fn vote(self, _: Context, request: Candidacy) -> Result<Ballot, Unanswered> {
        self.consensus(request.vote)?.vote(request).await
    }

    async fn pre_vote(self, _: Context, request: Candidacy) -> Result<Ballot, Unanswered> {
        let mut ballot = self.consensus(request.vote)?.pre_vote(request)?;
        if request.vote.term == Candidacy::PROBE
            && self.quorum.0.is_stopping.load(Ordering::Relaxed)
        {
            ballot.last = None;
        }
        Ok(ballot)
    }

    async fn transfer(self, _: Context, request: Transfer) -> Result<Transferred, Unanswered> {
        self.consensus(request.leader)?.transfer(request).await
    }

    async fn install(self, _: Context, part: SnapshotPart) -> Result<Installed, Unanswered> {
        let consensus = self.consensus(part.leader)?;
        let leader = part.leader;
        // The wait is exempt from Tokio's cooperative budget, so that each part joins the
        // semaphore's queue when it is first polled, which is in the order of arrival.
        let _permit = unconstrained(self.installing.acquire()).await;
        match self.write_part(part).await {
            Ok(Some(Written::Part(incoming))) => {
                let mut current = locked(&self.incoming);
                *current = Some(*incoming);
                Ok(Installed::Taken)
            }
            Ok(Some(Written::Whole(file))) => consensus.install(leader, file).await,
            Ok(None) => Ok(Installed::Unexpected),
            Err(error) => {
                // The error names the file, which has a new number at each attempt.
                let warning = "a snapshot could not be stored";
                if let Some(skipped) = self.quorum.0.warnings.pass(warning) {
                    tracing::warn!("{warning}: {error}{skipped}");
                }
                Err(Unanswered)
            }
        }
    }

    async fn relay(self, context: Context, request: Request) -> Result<Answer, Refusal> {
        sole_answer(self.relay_batch(context, vec![request.unbatched()]).await.0)
    }

    async fn relay_batch(self, _: Context, requests: Vec<Request>) -> Detailed<Answers> {
        // The relaying server has applied the access policy, and only a current member is trusted
        // to do so.
        if !self.quorum.0.lists(self.from) {
            return Detailed(vec![Err(Refusal::NotReady); requests.len()]);
        }
        Detailed(self.quorum.requests().relayed(requests).await)
    }
}
