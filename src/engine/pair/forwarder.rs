//! The forwarder: the task that carries a primary's frames to the backup.
//!
//! Each replication stream has its own forwarder, which sends the core's frames in order as
//! `Replication::append` calls, and returns the acknowledgements to the driver. The forwarder never
//! retries or times out: the core decides that.

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::core::{FrameNumber, OutStream};
use super::inbox::{FromPeer, PeerInbox};
use super::peer::{Connection, Peer};
use crate::engine::pair::protocol::Frame;
use crate::rpc::unhurried;

/// The core has at most one payload and one heartbeat in flight, so this queue always has room.
const FRAMES_IN_FLIGHT: usize = 4;

/// The driver's handle to a stream. Dropping it closes the stream.
#[derive(Debug)]
pub(super) struct Forwarder {
    frames: mpsc::Sender<(FrameNumber, Frame)>,
    _hang_up: DropGuard,
}

impl Forwarder {
    /// Dials the peer. Frames sent meanwhile are queued.
    pub(super) fn spawn(peer: Peer, stream: OutStream, inbox: PeerInbox) -> Self {
        let (frames, queue) = mpsc::channel(FRAMES_IN_FLIGHT);
        let hang_up = CancellationToken::new();
        let end = hang_up.clone();
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = end.cancelled() => {}
                () = run(&peer, stream, queue, &inbox) => {
                    inbox.send(FromPeer::OutStreamClosed { stream }).await;
                }
            }
        });
        Self {
            frames,
            _hang_up: hang_up.drop_guard(),
        }
    }

    /// Sends a frame. Does nothing if the stream has ended, which is reported separately.
    pub(super) fn send(&self, number: FrameNumber, frame: Frame) {
        let _ = self.frames.try_send((number, frame));
    }
}

/// Runs until the connection ends.
async fn run(
    peer: &Peer,
    stream: OutStream,
    mut queue: mpsc::Receiver<(FrameNumber, Frame)>,
    inbox: &PeerInbox,
) {
    let Ok(Connection {
        client,
        mut running,
    }) = peer.connect("replication", FRAMES_IN_FLIGHT).await
    else {
        return;
    };
    let mut answers = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some((frame, answer)) = answers.next() => {
                let Ok(answer) = answer else { return };
                inbox.send(FromPeer::FrameAnswered { stream, frame, answer }).await;
            }
            () = &mut running => return,
            Some((number, frame)) = queue.recv() => {
                let client = client.clone();
                answers.push(async move {
                    let sent = Instant::now();
                    let answer = client.append(unhurried(), frame).await;
                    peer.metrics.acknowledgements.record(sent.elapsed());
                    (number, answer)
                });
            }
        }
    }
}
