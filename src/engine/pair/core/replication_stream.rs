//! The stages of a stream to the backup, and the frame that each of them sends next.

use std::collections::VecDeque;

use super::{FrameNumber, Now, OutStream};
use crate::engine::pair::protocol::Frame;
use crate::machine::{Command, Machine, Snapshot};
use crate::types::{OpNumber, View};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ReplicationStream {
    pub(super) id: OutStream,
    /// The view that the stream's frames carry.
    pub(super) view: View,
    pub(super) stage: Stage,
    /// The last op that was sent.
    pub(super) sent: OpNumber,
    /// The frames with a payload that are not acknowledged, the oldest first.
    pub(super) payloads: VecDeque<InFlight>,
    /// Since when the oldest of them is awaited: since it was sent, or since the acknowledgement
    /// before it. The time behind other frames on a slow link is no sign of a loss.
    pub(super) awaited_since: Now,
    pub(super) heartbeat: Option<FrameNumber>,
    pub(super) last_sent: Now,
}

/// A frame with a payload that is in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct InFlight {
    pub(super) number: FrameNumber,
    pub(super) bytes: usize,
}

/// The progress of a stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Stage {
    /// The first frame is not answered yet. No other frame is in flight.
    Opening { snapshot: Option<Snapshot> },
    /// A snapshot of the machine is being sent.
    Transferring(Snapshot),
    /// Commands flow.
    Following,
    /// Commands flow up to `op`; then the receiver joins as backup of `view`.
    Joining { view: View, op: OpNumber },
    /// The join is sent but not answered yet. No other payload is in flight.
    Joined,
}

impl ReplicationStream {
    /// Notes that a payload was acknowledged. Returns true if it was the join.
    pub(super) fn advance(&mut self) -> bool {
        match &mut self.stage {
            Stage::Opening { snapshot } => {
                self.stage = snapshot
                    .take()
                    .map_or(Stage::Following, Stage::Transferring);
                false
            }
            Stage::Joined => {
                self.stage = Stage::Following;
                true
            }
            Stage::Transferring(_) | Stage::Following | Stage::Joining { .. } => false,
        }
    }

    /// Returns the next chunk. The snapshot is complete only once the last one is acknowledged.
    pub(super) fn next_chunk(&mut self, limit: usize) -> Option<Frame> {
        let Stage::Transferring(snapshot) = &mut self.stage else {
            return None;
        };
        let Some(chunk) = snapshot.next_chunk(limit) else {
            if self.payloads.is_empty() {
                self.stage = Stage::Following;
            }
            return None;
        };
        Some(Frame::SnapshotChunk {
            view: self.view,
            chunk,
        })
    }

    /// Returns the next batch. Only a full one goes beside another payload.
    pub(super) fn next_batch(
        &mut self,
        queue: &VecDeque<Command>,
        acked: OpNumber,
        machine: &Machine,
        limit: usize,
    ) -> Option<Frame> {
        let until = match self.stage {
            Stage::Following => machine.op(),
            Stage::Joining { op, .. } => op,
            _ => return None,
        };
        let unsent = usize::try_from(self.sent.0 - acked.0).ok()?;
        let ready = usize::try_from(until.0 - acked.0).ok()?;
        let length = Command::batch_length(queue.range(unsent..ready), limit);
        let is_full = unsent + length < ready;
        if length == 0 || !is_full && !self.payloads.is_empty() {
            return None;
        }
        let commands: Vec<_> = queue.range(unsent..unsent + length).cloned().collect();
        let first_op = self.sent.next();
        self.sent = OpNumber(self.sent.0 + commands.len() as u64);
        Some(Frame::Forward {
            view: self.view,
            first_op,
            commands,
            // The machine knows only its current digest, so only the last batch carries it.
            digest: (self.sent == machine.op()).then(|| machine.digest()),
        })
    }

    /// Returns the join once all before it is acknowledged, so the next answer is the join's.
    pub(super) fn next_join(&mut self) -> Option<Frame> {
        let Stage::Joining { view, op } = self.stage else {
            return None;
        };
        if !self.payloads.is_empty() {
            return None;
        }
        self.view = view;
        self.stage = Stage::Joined;
        Some(Frame::Join { view, op })
    }

    /// Returns an empty [`Frame::Forward`]. The frame starts after the last acknowledged op, so the
    /// receiver sees no gap if it overtakes a batch in flight.
    pub(super) fn heartbeat(&self, acked: OpNumber, machine: &Machine) -> Frame {
        Frame::Forward {
            view: self.view,
            first_op: acked.next(),
            commands: Vec::new(),
            digest: (acked == machine.op()).then(|| machine.digest()),
        }
    }
}
