//! The server side of [`Replication`]: forwarded frames, probes and relayed requests from the peer.
//!
//! Each handler passes its message to the driver and waits. So an answer proves that the task which
//! owns the state is alive.

use tarpc::context::Context;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::PairHandle;
use super::core::InStream;
use super::inbox::FromPeer;
use crate::config::{LONGEST_WAIT, MAX_FRAME_BYTES};
use crate::engine::pair::protocol::{Frame, FrameAnswer, PeerInfo, Replication, Served};
use crate::machine::{BreakNotes, TaggedNotes};
use crate::rpc::serve::{AdmissionControl, Cost, Idle, answer_requests};
use crate::rpc::{accept, server_transport};
use crate::service::{Answer, Answers, Detailed, Refusal, Request, sole_answer};
use crate::transport::Stream;
use crate::types::View;

/// The maximum number of requests in flight on a connection from the peer. Each may be a client's
/// relayed call, which already counts against the limit of calls.
const PEER_REQUESTS: usize = usize::MAX;

/// Serves a connection from the peer until it ends, the engine closes it, or the server stops.
pub(super) async fn serve(
    pair: &PairHandle,
    number: InStream,
    mut stream: Stream,
    stopping: &CancellationToken,
) {
    let hang_up = CancellationToken::new();
    let accepted = FromPeer::Accepted {
        stream: number,
        hang_up: hang_up.clone(),
    };
    pair.peers.send(accepted).await;
    if accept(&mut stream).await.is_ok() {
        let pair = pair.clone();
        let rpc = ReplicationRpc {
            pair,
            stream: number,
        }
        .serve();
        let transport = server_transport(stream, MAX_FRAME_BYTES);
        let pending = AdmissionControl::new(PEER_REQUESTS).connection();
        let idle = Idle::new(LONGEST_WAIT);
        tokio::select! {
            biased;
            () = hang_up.cancelled() => {}
            () = answer_requests(
                transport,
                rpc,
                Cost::uniform,
                PEER_REQUESTS,
                pending,
                idle,
                stopping.cancelled(),
            ) => {}
        }
    }
    let closed = FromPeer::InStreamClosed { stream: number };
    pair.peers.send(closed).await;
}

/// Implements [`Replication`] for one connection from the peer.
#[derive(Debug, Clone)]
struct ReplicationRpc {
    pair: PairHandle,
    stream: InStream,
}

impl ReplicationRpc {
    /// Sends a probe or a dismissal to the driver, and waits for the answer.
    async fn ask_driver(
        &self,
        message: impl FnOnce(oneshot::Sender<PeerInfo>) -> FromPeer,
    ) -> PeerInfo {
        let (to, info) = oneshot::channel();
        self.pair.peers.send(message(to)).await;
        match info.await {
            Ok(info) => info,
            // The server is stopping and the connection is about to end, so do not answer.
            Err(_) => std::future::pending().await,
        }
    }
}

impl Replication for ReplicationRpc {
    async fn probe(self, _: Context, prober: PeerInfo) -> PeerInfo {
        let stream = self.stream;
        self.ask_driver(|to| FromPeer::Probe { stream, prober, to })
            .await
    }

    async fn probe_served(
        self,
        context: Context,
        prober: PeerInfo,
        served: Option<Served>,
    ) -> (PeerInfo, Option<Served>) {
        let info = self.probe(context, PeerInfo { served, ..prober }).await;
        (info, info.served)
    }

    async fn append(self, _: Context, frame: Frame) -> FrameAnswer {
        let (to, answer) = oneshot::channel();
        let stream = self.stream;
        let frame = FromPeer::Frame { stream, frame, to };
        self.pair.peers.send(frame).await;
        answer.await.unwrap_or(FrameAnswer::Closed)
    }

    async fn append_noted(
        self,
        context: Context,
        mut frame: Frame,
        notes: BreakNotes,
    ) -> FrameAnswer {
        if let Frame::Forward { commands, .. } = &mut frame {
            notes.restore(commands);
        }
        self.append(context, frame).await
    }

    async fn append_tagged(
        self,
        context: Context,
        mut frame: Frame,
        breaks: BreakNotes,
        notes: TaggedNotes,
    ) -> FrameAnswer {
        if let Frame::Forward { commands, .. } = &mut frame {
            notes.restore(commands);
        }
        self.append_noted(context, frame, breaks).await
    }

    async fn announce_view(self, _: Context, view: View) {
        let announced = FromPeer::ViewAnnounced { view };
        self.pair.peers.send(announced).await;
    }

    async fn relay(self, context: Context, request: Request) -> Result<Answer, Refusal> {
        sole_answer(self.relay_batch(context, vec![request.unbatched()]).await.0)
    }

    async fn relay_batch(self, _: Context, requests: Vec<Request>) -> Detailed<Answers> {
        Detailed(self.pair.requests().relayed(requests).await)
    }

    async fn dismiss(self, _: Context, view: View) -> PeerInfo {
        let stream = self.stream;
        self.ask_driver(|to| FromPeer::Dismissed { stream, view, to })
            .await
    }
}
