//! Forwarding: the primary sends its commands to the backup, and processes the acknowledgements.
//!
//! [`Core::forward`] makes frames of the queued commands, which the task in `../forwarder.rs`
//! sends. `backup.rs` is the other end of the stream. [`Core::frame_answered`] releases the answers
//! that the acknowledgement makes safe. Marks such as `[M7]` are the rules of
//! `docs/internals/protocol.md`.
//!
//! A state transfer (`sync.rs`) uses the same stream.

use super::primary::ReplicationMode;
use super::replication_queue::Acked;
use super::{
    Core, Effect, Event, FailureCause, FrameNumber, Now, OutStream, Role, Suspicion, SyncFailure,
};
use crate::engine::pair::protocol::{Frame, FrameAnswer, StreamPurpose};

impl<T> Core<T> {
    /// Sends the batches or snapshot chunks that have room, and a heartbeat if that is due.
    pub(super) fn send_ready_frames(&mut self, now: Now, effects: &mut Vec<Effect<T>>) {
        self.forward(now, effects);
        // The peer may be ready to join, because the last chunk of its snapshot may just have been
        // acknowledged.
        if self.consider_join(now, effects) {
            self.checkpoint(now);
            self.forward(now, effects);
        }
        let interval = self.detector.heartbeat_interval();
        let Role::Primary(primary) = &mut self.role else {
            return;
        };
        let Some((queue, machine)) = primary.queue_and_machine() else {
            return;
        };
        // A client's duplicate call adds no command, so no acknowledgement will come to release its
        // answer. That answer is safe now if the backup has acknowledged every op.
        let acked = queue.is_followed().then(|| queue.acked());
        if let Some(heartbeat) = queue.next_heartbeat(machine, interval, self.next_frame, now) {
            send(heartbeat, &mut self.next_frame, effects);
        }
        if let Some(acked) = acked {
            primary.advance_commit(acked, None, effects);
        }
    }

    /// Forwards the queued commands, or the next parts of a state transfer.
    fn forward(&mut self, now: Now, effects: &mut Vec<Effect<T>>) {
        let Role::Primary(primary) = &mut self.role else {
            return;
        };
        let read_waits = primary.waits_for_frame();
        let limits = primary.black_hole.limits();
        let Some((queue, machine)) = primary.queue_and_machine() else {
            return;
        };
        while let Some(it) = queue.next_payload(machine, read_waits, limits, self.next_frame, now) {
            send(it, &mut self.next_frame, effects);
        }
    }

    /// Processes the receiver's answer to a frame. An acknowledgement commits the ops that it
    /// covers.
    pub(super) fn frame_answered(
        &mut self,
        now: Now,
        stream: OutStream,
        frame: FrameNumber,
        answer: FrameAnswer,
        effects: &mut Vec<Effect<T>>,
    ) {
        // [M7] The peer has continued without this server, which must not answer any more.
        // If this server has continued alone too, only a probe can tell which state survives.
        if let FrameAnswer::HigherView { view } = answer
            && self.solo.is_none()
        {
            return self.view_announced(now, view, effects);
        }
        let Role::Primary(primary) = &mut self.role else {
            return;
        };
        let view = primary.view;
        let Some((queue, _)) = primary.queue_and_machine() else {
            return;
        };
        let op = match answer {
            FrameAnswer::Ack { op } => op,
            FrameAnswer::PeerTimeout { theirs } => {
                self.check_peer_timeout(theirs, effects);
                return self.out_stream_closed(now, stream, effects);
            }
            FrameAnswer::HigherView { .. } | FrameAnswer::Closed => {
                return self.out_stream_closed(now, stream, effects);
            }
        };
        let bytes = queue.bytes_of(frame);
        let acked = queue.acknowledge(stream, frame, op, now);
        let safe = queue.acked();
        match acked {
            Acked::Stale => return,
            Acked::Impossible => return self.peer_is_dead(now, FailureCause::Diverged, effects),
            Acked::Joined => {
                primary.peer_highest = None;
                effects.push(Effect::Event(Event::BackupJoined { view }));
            }
            Acked::Progress => {}
        }
        if let Some(bytes) = bytes
            && primary.black_hole.on_acked(bytes, now)
        {
            effects.push(Effect::Event(Event::FramePassed { bytes }));
        }
        // An acknowledged heartbeat ends a stall only if the receiver lacks no command.
        if primary.queue().is_some_and(|queue| queue.len() == 0) {
            primary.black_hole.clear_stall();
        }
        self.detector.note_seen_on_stream(now);
        self.detector.note_acked(frame);
        primary.advance_commit(safe, Some(frame), effects);
    }

    /// Dials a new replication stream, which replaces the current stream.
    pub(super) fn open_stream(
        &mut self,
        now: Now,
        purpose: StreamPurpose,
        effects: &mut Vec<Effect<T>>,
    ) {
        let Role::Primary(primary) = &mut self.role else {
            return;
        };
        let view = primary.view;
        let small_segments = primary.black_hole.needs_small_segments();
        let Some((queue, machine)) = primary.queue_and_machine() else {
            return;
        };
        effects.extend(queue.close().map(Effect::CloseOutStream));
        let stream = self.next_stream;
        self.next_stream = OutStream(stream.0 + 1);
        let number = self.next_frame;
        self.next_frame = FrameNumber(number.0 + 1);
        let snapshot = (purpose == StreamPurpose::Sync).then(|| machine.snapshot());
        queue.open(stream, view, number, snapshot, now);
        self.detector.note_seen_on_stream(now);
        effects.push(Effect::OpenStream {
            stream,
            number,
            frame: Frame::Open {
                view,
                purpose,
                peer_timeout: self.settings.peer_timeout,
            },
            small_segments,
        });
    }

    pub(super) fn out_stream_closed(
        &mut self,
        now: Now,
        stream: OutStream,
        effects: &mut Vec<Effect<T>>,
    ) {
        let Role::Primary(primary) = &mut self.role else {
            return;
        };
        match &mut primary.mode {
            ReplicationMode::Standalone {
                sync: Some(queue), ..
            } if queue.is_current(stream) => {
                self.break_sync(now, SyncFailure::Closed, effects);
            }
            ReplicationMode::Replicated { queue, .. } if queue.is_current(stream) => {
                effects.extend(queue.close().map(Effect::CloseOutStream));
                self.suspect(now, Suspicion::StreamClosed, effects);
            }
            ReplicationMode::Standalone { .. } | ReplicationMode::Replicated { .. } => {}
        }
    }
}

fn send<T>(
    (stream, frame): (OutStream, Frame),
    next: &mut FrameNumber,
    effects: &mut Vec<Effect<T>>,
) {
    effects.push(Effect::Send {
        stream,
        number: *next,
        frame,
    });
    *next = FrameNumber(next.0 + 1);
}
