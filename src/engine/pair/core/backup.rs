//! The backup: applies the commands that the primary forwards, and acknowledges them.
//!
//! [`Core::receive_frame`] acknowledges a frame only after applying it, so a takeover keeps every
//! command that a client has seen the result of. A starting server receives a snapshot on the same
//! kind of stream, and becomes the backup when the join arrives.

#[cfg(test)]
use super::tests::Names;
use super::{Core, Effect, Event, InStream, Now, Role, StepDownReason, Suspicion, SyncFailure};
use crate::engine::garbage::Garbage;
use crate::engine::pair::protocol::{Frame, FrameAnswer, StreamPurpose};
use crate::machine::{Chunk, Command, Machine, SnapshotReceiver};
use crate::types::{Digest, OpNumber, ServerId, View};

/// A server without a view. It may be receiving a snapshot of the primary's machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Starting {
    incoming: Option<IncomingSnapshot>,
    /// Whether this server was paused, so that the frame which makes it a backup may be old.
    pub(super) was_paused: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct IncomingSnapshot {
    stream: InStream,
    view: View,
    transfer: SnapshotTransfer,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum SnapshotTransfer {
    /// Chunks are arriving.
    Chunks(SnapshotReceiver),
    /// The snapshot is complete, and later commands are applied to it.
    Complete(Machine),
}

/// A backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Backup {
    pub(super) view: View,
    pub(super) machine: Machine,
    /// The current stream; `None` while it is broken.
    pub(super) stream: Option<InStream>,
}

impl Starting {
    pub(super) const fn new() -> Self {
        Self {
            incoming: None,
            was_paused: false,
        }
    }

    pub(super) const fn is_receiving(&self) -> bool {
        self.incoming.is_some()
    }

    /// The stream on which a snapshot is arriving.
    pub(super) fn stream(&self) -> Option<InStream> {
        self.incoming.as_ref().map(|incoming| incoming.stream)
    }

    /// How many locks of that snapshot have arrived.
    pub(super) fn received_locks(&self) -> Option<u64> {
        Some(match &self.incoming.as_ref()?.transfer {
            SnapshotTransfer::Chunks(receiver) => receiver.locks(),
            SnapshotTransfer::Complete(machine) => machine.locks(),
        })
    }

    /// Drops a partial snapshot, if there is one, and closes the stream that it came on.
    pub(super) fn drop_transfer<T>(&mut self, cause: SyncFailure, effects: &mut Vec<Effect<T>>) {
        let Some(incoming) = self.incoming.take() else {
            return;
        };
        let machine = match incoming.transfer {
            SnapshotTransfer::Chunks(receiver) => receiver.into_partial(),
            SnapshotTransfer::Complete(machine) => machine,
        };
        effects.push(Effect::CloseInStream(incoming.stream));
        effects.push(Effect::dispose(Garbage::State(machine)));
        effects.push(Effect::Event(Event::SyncBroken { cause }));
    }

    #[cfg(test)]
    pub(super) fn canonicalize(&mut self, names: &mut impl Names) {
        let incoming = self.incoming.iter_mut();
        incoming.for_each(|incoming| names.in_stream(&mut incoming.stream));
    }
}

/// Decides which connections from the peer may open a stream.
///
/// A connection may still hold unread frames after a newer connection has replaced it, or after
/// this server has answered that it has no state. Those frames must never be applied (rule M3).
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct MinimumStream {
    last_closed: Option<InStream>,
}

impl MinimumStream {
    pub(super) const fn new() -> Self {
        Self { last_closed: None }
    }

    /// Rejects everything up to `stream` and `current` from now on.
    pub(super) fn raise(&mut self, stream: InStream, current: Option<InStream>) {
        self.last_closed = self.last_closed.max(current).max(Some(stream));
    }

    /// Whether `stream` is newer than all streams that were opened or closed.
    pub(super) fn admits(&self, stream: InStream) -> bool {
        Some(stream) > self.last_closed
    }

    /// Returns whether `stream` may open. If so, no older connection may open a stream afterwards.
    fn admit(&mut self, stream: InStream) -> bool {
        let newer = self.admits(stream);
        if newer {
            self.last_closed = Some(stream);
        }
        newer
    }

    #[cfg(test)]
    pub(super) fn canonicalize(&mut self, names: &mut impl Names) {
        let last_closed = self.last_closed.iter_mut();
        last_closed.for_each(|stream| names.minimum_stream(stream));
    }
}

/// Why a frame of the current stream cannot be applied.
enum FrameError {
    /// An earlier frame is missing, or the frame is of the wrong kind.
    Gap,
    /// The primary's state differs from this server's.
    Diverged {
        op: OpNumber,
        theirs: Digest,
        ours: Digest,
    },
}

impl<T> Core<T> {
    /// Processes a frame from the primary, and returns the acknowledgement or the rejection.
    pub(super) fn receive_frame(
        &mut self,
        now: Now,
        stream: InStream,
        frame: Frame,
        effects: &mut Vec<Effect<T>>,
    ) -> FrameAnswer {
        // [M7] Rejecting frames from a lower view fences a replaced primary, which cannot answer
        // any client without acknowledgements.
        let theirs = frame.view();
        if let Some(view) = self.peer_state().view()
            && theirs < view
        {
            return FrameAnswer::HigherView { view };
        }
        match frame {
            Frame::Open {
                view,
                purpose,
                peer_timeout,
            } => {
                if !self.check_peer_timeout(peer_timeout, effects) {
                    let theirs = self.settings.peer_timeout;
                    return FrameAnswer::PeerTimeout { theirs };
                }
                self.open(now, stream, view, purpose, effects)
            }
            frame => match &self.role {
                Role::Starting(starting) if starting.takes_from(stream) => {
                    self.receive_snapshot(now, frame, effects)
                }
                Role::Backup(backup) if backup.stream == Some(stream) => {
                    self.apply_forwarded(now, frame, effects)
                }
                _ => FrameAnswer::Closed,
            },
        }
    }

    /// Applies forwarded commands, and acknowledges the last op.
    fn apply_forwarded(
        &mut self,
        now: Now,
        frame: Frame,
        effects: &mut Vec<Effect<T>>,
    ) -> FrameAnswer {
        let Role::Backup(backup) = &mut self.role else {
            return FrameAnswer::Closed;
        };
        match backup.apply(frame) {
            Ok(op) => {
                self.detector.note_seen_on_stream(now);
                FrameAnswer::Ack { op }
            }
            Err(FrameError::Gap) => {
                effects.extend(backup.stream.take().map(Effect::CloseInStream));
                self.suspect(now, Suspicion::BadFrame, effects);
                FrameAnswer::Closed
            }
            Err(FrameError::Diverged { op, theirs, ours }) => {
                // A backup whose state has diverged must never take over. The backup drops its
                // state, and a sync will replace it.
                let reason = StepDownReason::Diverged { op, theirs, ours };
                self.step_down(now, reason, effects);
                FrameAnswer::Closed
            }
        }
    }

    /// Processes the first frame of a stream, which names its purpose.
    fn open(
        &mut self,
        now: Now,
        stream: InStream,
        view: View,
        purpose: StreamPurpose,
        effects: &mut Vec<Effect<T>>,
    ) -> FrameAnswer {
        let op = match (&mut self.role, purpose) {
            (Role::Starting(starting), StreamPurpose::Form { base, cluster }) => {
                if !self.minimum_stream.admit(stream) {
                    return FrameAnswer::Closed;
                }
                starting.drop_transfer(SyncFailure::Superseded, effects);
                let backup = Backup {
                    view,
                    machine: Machine::new(base).of_cluster(cluster),
                    stream: Some(stream),
                };
                self.become_backup(now, backup, effects);
                base
            }
            (Role::Starting(starting), StreamPurpose::Sync) => {
                if !self.minimum_stream.admit(stream) {
                    return FrameAnswer::Closed;
                }
                starting.drop_transfer(SyncFailure::Superseded, effects);
                starting.incoming = Some(IncomingSnapshot {
                    stream,
                    view,
                    transfer: SnapshotTransfer::Chunks(SnapshotReceiver::new()),
                });
                self.detector.restart(now);
                effects.push(Effect::Event(Event::Receiving));
                OpNumber(0)
            }
            (Role::Backup(backup), StreamPurpose::Resume) if backup.view == view => {
                if !self.minimum_stream.admit(stream) {
                    return FrameAnswer::Closed;
                }
                effects.extend(backup.stream.replace(stream).map(Effect::CloseInStream));
                self.detector.note_seen_on_stream(now);
                backup.machine.op()
            }
            (Role::Starting(_), StreamPurpose::Resume) | (Role::Retired(_), _) => {
                return FrameAnswer::Closed;
            }
            (Role::Backup(_) | Role::Primary(_), _) => {
                self.suspect(now, Suspicion::BadFrame, effects);
                return FrameAnswer::Closed;
            }
        };
        FrameAnswer::Ack { op }
    }

    /// Processes a frame of a state transfer.
    fn receive_snapshot(
        &mut self,
        now: Now,
        frame: Frame,
        effects: &mut Vec<Effect<T>>,
    ) -> FrameAnswer {
        let Role::Starting(starting) = &mut self.role else {
            return FrameAnswer::Closed;
        };
        match starting.receive(frame) {
            Ok(Received::Op(op)) => {
                self.detector.note_seen_on_stream(now);
                FrameAnswer::Ack { op }
            }
            Ok(Received::Join(backup)) => {
                let op = backup.machine.op();
                self.become_backup(now, *backup, effects);
                FrameAnswer::Ack { op }
            }
            Err(_) => {
                self.drop_transfer(now, SyncFailure::BadFrame, effects);
                FrameAnswer::Closed
            }
        }
    }

    fn become_backup(&mut self, now: Now, backup: Backup, effects: &mut Vec<Effect<T>>) {
        let was_paused = matches!(&self.role, Role::Starting(starting) if starting.was_paused);
        let view = backup.view;
        let op = backup.machine.op();
        let event = Event::BecameBackup { view, op };
        self.enter(now, Role::Backup(backup), event, effects);
        // [M8] The primary may have continued alone while its frame lay unread.
        if was_paused {
            self.detector.unconfirmed_from(self.next_frame);
            self.suspect(now, Suspicion::Unconfirmed, effects);
        }
    }

    /// Gives up the sync that this server is receiving, and looks for its peer again.
    pub(super) fn drop_transfer(
        &mut self,
        now: Now,
        cause: SyncFailure,
        effects: &mut Vec<Effect<T>>,
    ) {
        if let Role::Starting(starting) = &mut self.role {
            starting.drop_transfer(cause, effects);
        }
        self.detector.restart(now);
        self.probe_if_due(now, effects);
    }

    pub(super) fn in_stream_closed(
        &mut self,
        now: Now,
        stream: InStream,
        effects: &mut Vec<Effect<T>>,
    ) {
        match &mut self.role {
            Role::Starting(starting) if starting.takes_from(stream) => {
                self.drop_transfer(now, SyncFailure::Closed, effects);
            }
            Role::Backup(backup) if backup.stream == Some(stream) => {
                backup.stream = None;
                self.suspect(now, Suspicion::StreamClosed, effects);
            }
            _ => {}
        }
    }
}

/// The result of a snapshot's frame.
enum Received {
    /// The op number of the snapshot so far.
    Op(OpNumber),
    /// The snapshot is complete and becomes the state of a backup.
    Join(Box<Backup>),
}

impl Starting {
    fn takes_from(&self, stream: InStream) -> bool {
        self.stream() == Some(stream)
    }

    fn receive(&mut self, frame: Frame) -> Result<Received, FrameError> {
        let incoming = self.incoming.as_mut().ok_or(FrameError::Gap)?;
        match frame {
            Frame::SnapshotChunk { view, chunk } if view == incoming.view => {
                incoming.add(chunk).map(Received::Op)
            }
            Frame::Forward {
                view,
                first_op,
                commands,
                digest,
            } if view == incoming.view => incoming
                .catch_up(first_op, &commands, digest)
                .map(Received::Op),
            Frame::Join { view, op } => {
                let Some(IncomingSnapshot {
                    stream,
                    transfer: SnapshotTransfer::Complete(machine),
                    ..
                }) = self.incoming.take_if(|incoming| incoming.op() == Some(op))
                else {
                    return Err(FrameError::Gap);
                };
                let stream = Some(stream);
                Ok(Received::Join(Box::new(Backup {
                    view,
                    machine,
                    stream,
                })))
            }
            _ => Err(FrameError::Gap),
        }
    }
}

impl IncomingSnapshot {
    /// The op number of the snapshot, once it is complete.
    const fn op(&self) -> Option<OpNumber> {
        match &self.transfer {
            SnapshotTransfer::Chunks(_) => None,
            SnapshotTransfer::Complete(machine) => Some(machine.op()),
        }
    }

    fn add(&mut self, chunk: Chunk) -> Result<OpNumber, FrameError> {
        let SnapshotTransfer::Chunks(receiver) = &mut self.transfer else {
            return Err(FrameError::Gap);
        };
        let Some(machine) = receiver.add(chunk).map_err(|_| FrameError::Gap)? else {
            return Ok(OpNumber(0));
        };
        let op = machine.op();
        self.transfer = SnapshotTransfer::Complete(machine);
        Ok(op)
    }

    /// Applies commands that follow the snapshot. Heartbeats may also arrive between its chunks.
    fn catch_up(
        &mut self,
        first_op: OpNumber,
        commands: &[Command],
        digest: Option<Digest>,
    ) -> Result<OpNumber, FrameError> {
        match &mut self.transfer {
            SnapshotTransfer::Complete(machine) => {
                apply_batch(machine, self.view.primary, first_op, commands, digest)
            }
            SnapshotTransfer::Chunks(_) if commands.is_empty() => Ok(OpNumber(0)),
            SnapshotTransfer::Chunks(_) => Err(FrameError::Gap),
        }
    }
}

impl Backup {
    fn apply(&mut self, frame: Frame) -> Result<OpNumber, FrameError> {
        match frame {
            Frame::Forward {
                view,
                first_op,
                commands,
                digest,
            } if view == self.view => {
                let issuer = view.primary;
                apply_batch(&mut self.machine, issuer, first_op, &commands, digest)
            }
            _ => Err(FrameError::Gap),
        }
    }
}

/// Applies the new commands of a batch in order. Then compares digests, if the sender's is known.
fn apply_batch(
    machine: &mut Machine,
    issuer: ServerId,
    first_op: OpNumber,
    commands: &[Command],
    digest: Option<Digest>,
) -> Result<OpNumber, FrameError> {
    let next = machine.op().next();
    // A resumed stream repeats the commands whose acknowledgement was lost: skip them.
    let known = next.0.checked_sub(first_op.0).ok_or(FrameError::Gap)?;
    let known = usize::try_from(known).map_err(|_| FrameError::Gap)?;
    for command in commands.iter().skip(known) {
        machine.apply(command, issuer);
    }
    let op = machine.op();
    let ours = machine.digest();
    match digest {
        // If this server has already applied ops beyond the batch, the two digests describe
        // different ops and cannot be compared.
        Some(theirs) if known <= commands.len() && theirs != ours => {
            Err(FrameError::Diverged { op, theirs, ours })
        }
        _ => Ok(op),
    }
}
