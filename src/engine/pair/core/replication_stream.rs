//! The stages of a stream to the backup, and the frame that each of them sends next.

use std::collections::VecDeque;

use super::{FrameNumber, Now, OutStream};
use crate::config::MAX_BATCH_COMMANDS;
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
    pub(super) payload: Option<InFlight>,
    pub(super) heartbeat: Option<FrameNumber>,
    pub(super) last_sent: Now,
}

/// A frame with a payload that is in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct InFlight {
    pub(super) number: FrameNumber,
    pub(super) sent: Now,
    pub(super) bytes: usize,
}

/// The progress of a stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Stage {
    /// The first frame is not answered yet.
    Opening { snapshot: Option<Snapshot> },
    /// A snapshot of the machine is being sent.
    Transferring(Snapshot),
    /// Commands flow.
    Following,
    /// Commands flow up to `op`; then the receiver joins as backup of `view`.
    Joining { view: View, op: OpNumber },
    /// The join is sent but not answered yet.
    Joined,
}

impl ReplicationStream {
    /// Notes that the payload in flight was acknowledged. Returns true if it was the join.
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

    pub(super) fn next_chunk(&mut self, limit: usize) -> Option<Frame> {
        let Stage::Transferring(snapshot) = &mut self.stage else {
            return None;
        };
        let Some(chunk) = snapshot.next_chunk(limit) else {
            self.stage = Stage::Following;
            return None;
        };
        Some(Frame::SnapshotChunk {
            view: self.view,
            chunk,
        })
    }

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
        let commands = batch(queue.range(unsent..ready), limit);
        if commands.is_empty() {
            return None;
        }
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

    pub(super) fn next_join(&mut self) -> Option<Frame> {
        let Stage::Joining { view, op } = self.stage else {
            return None;
        };
        self.view = view;
        self.stage = Stage::Joined;
        Some(Frame::Join { view, op })
    }

    /// Returns an empty [`Frame::Forward`]. The frame starts after the last acknowledged op, so the
    /// receiver sees no gap if it overtakes the batch in flight.
    pub(super) fn heartbeat(&self, acked: OpNumber, machine: &Machine) -> Frame {
        Frame::Forward {
            view: self.view,
            first_op: acked.next(),
            commands: Vec::new(),
            digest: (acked == machine.op()).then(|| machine.digest()),
        }
    }
}

/// Returns the longest prefix that fits into `limit` bytes, but at least one command.
fn batch<'a>(commands: impl Iterator<Item = &'a Command>, limit: usize) -> Vec<Command> {
    let mut bytes = 0;
    commands
        .take(MAX_BATCH_COMMANDS)
        .take_while(|command| {
            let is_first = bytes == 0;
            bytes += command.max_encoded_bytes();
            is_first || bytes <= limit
        })
        .cloned()
        .collect()
}
