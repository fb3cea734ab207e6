//! The sync: a standalone primary transfers its state to a peer that is starting.
//!
//! The stream carries a snapshot, then the commands since, and last the join that makes the
//! receiver a backup. Clients are answered meanwhile. If they exceed the
//! [budget](super::sync_budget) of the sync, the requests that could add a command are deferred, in
//! their order. Renewals and reads never are.

use super::pending_answers::PendingAnswers;
use super::primary::ReplicationMode;
use super::replication_queue::ReplicationQueue;
use super::{Core, Effect, Event, Now, Role, SyncFailure};
use crate::config::MAX_BATCH_COMMANDS;
use crate::engine::Arrival;
use crate::engine::leader::PendingRequest;
use crate::engine::pair::protocol::{PeerInfo, StreamPurpose};
use crate::service::{Refusal, Resource, SyncProgress};

impl<T> Core<T> {
    /// Starts the state transfer to the peer. The peer may have granted locks during a split brain,
    /// so this server grants higher tokens from now on.
    pub(super) fn sync(&mut self, now: Now, peer: &PeerInfo, effects: &mut Vec<Effect<T>>) {
        let Role::Primary(primary) = &mut self.role else {
            return;
        };
        let ReplicationMode::Standalone {
            sync: sync @ None, ..
        } = &mut primary.mode
        else {
            return;
        };
        primary.machine.give_tokens_above(peer.highest);
        let op = primary.machine.op();
        *sync = Some(ReplicationQueue::after_snapshot(op));
        primary.peer_highest = Some(peer.highest);
        self.detector.end_probe();
        if let Some(dropped) = peer.dropped
            && self.peer_dropped.replace(dropped.view) != Some(dropped.view)
        {
            effects.push(Effect::Event(Event::PeerDropped { dropped }));
        }
        effects.push(Effect::Event(Event::SyncBegan { op }));
        self.open_stream(now, StreamPurpose::Sync, effects);
    }

    /// Aborts the state transfer. A later probe starts it again.
    pub(super) fn break_sync(
        &mut self,
        now: Now,
        cause: SyncFailure,
        effects: &mut Vec<Effect<T>>,
    ) {
        let span = self.detector.loss_span(now);
        let Role::Primary(primary) = &mut self.role else {
            return;
        };
        let lost = primary.detect_lost_payload(now, span, self.settings.peer_timeout);
        let ReplicationMode::Standalone { sync, .. } = &mut primary.mode else {
            return;
        };
        let Some(queue) = sync.take() else {
            return;
        };
        effects.extend(lost.map(Effect::Event));
        abandon(queue, effects);
        effects.push(Effect::Event(Event::SyncBroken { cause }));
        self.expect_peer(now);
        self.detector.back_off(now);
    }

    /// [M4] Makes the new view once the peer has nearly caught up, and returns whether it did. In
    /// the same step the primary stops answering alone, because the peer may take over as soon as
    /// it has the join.
    pub(super) fn consider_join(&mut self, now: Now, effects: &mut Vec<Effect<T>>) -> bool {
        let Role::Primary(primary) = &mut self.role else {
            return false;
        };
        let ReplicationMode::Standalone { sync, .. } = &mut primary.mode else {
            return false;
        };
        if sync
            .as_ref()
            .is_some_and(|queue| queue.overflows(&self.settings.limits))
        {
            self.break_sync(now, SyncFailure::Overflow, effects);
            return false;
        }
        // A round takes up to two round trips, and a `peer_timeout` has at least eight.
        let span = self.settings.peer_timeout / 2;
        let Some(mut queue) = sync.take_if(|queue| queue.has_nearly_caught_up(now, span)) else {
            return false;
        };
        primary.view = primary.view.next(self.settings.me);
        let view = primary.view;
        queue.join(view, primary.machine.op());
        primary.mode = ReplicationMode::Replicated {
            queue,
            waiting: PendingAnswers::new(),
        };
        primary.end_polls(self.next_frame, effects);
        self.detector.restart(now);
        self.solo = None;
        self.peer_served = None;
        effects.push(Effect::Event(Event::BackupJoining { view }));
        true
    }

    /// The queue of the sync that this server is sending, until it makes the join.
    pub(super) fn outgoing_sync(&self) -> Option<&ReplicationQueue> {
        match &self.role {
            Role::Primary(primary) if !self.has_partner() => primary.queue(),
            _ => None,
        }
    }

    /// How far the sync is that this server sends or receives. It lasts until the peer has joined.
    pub(crate) fn sync_progress(&self) -> Option<SyncProgress> {
        match &self.role {
            Role::Starting(starting) => {
                let locks = starting.received_locks()?;
                Some(SyncProgress::Receiving { locks })
            }
            Role::Primary(primary) => {
                let queue = primary.queue()?;
                let percent = queue.part_sent(100);
                let is_sync = !self.has_partner() || queue.has_join();
                is_sync.then_some(SyncProgress::Sending { percent })
            }
            Role::Backup(_) | Role::Retired(_) => None,
        }
    }

    /// Routes a client's request, unless it must wait for the sync or for an earlier request.
    pub(super) fn admit(
        &mut self,
        now: Now,
        pending: PendingRequest<T>,
        arrival: Arrival<Now>,
        effects: &mut Vec<Effect<T>>,
    ) {
        let is_clear = self.deferred.is_empty() && self.is_within_budget();
        if is_clear || !pending.request.may_write() {
            self.route_request(now, pending, arrival, effects);
        } else if self.deferred.len() < self.settings.limits.relays() {
            self.deferred.push_back((pending, arrival));
        } else {
            let refusal = Refusal::Overloaded(Resource::Calls);
            effects.push(Effect::refusal(pending.to, refusal));
        }
    }

    /// Routes the deferred requests that need not wait any more, at most a batch in one step.
    pub(super) fn route_deferred(&mut self, now: Now, effects: &mut Vec<Effect<T>>) {
        for _ in 0..MAX_BATCH_COMMANDS {
            if !self.may_route_deferred() {
                return;
            }
            if let Some((pending, arrival)) = self.deferred.pop_front() {
                self.route_request(now, pending, arrival, effects);
            }
        }
    }

    pub(super) fn may_route_deferred(&self) -> bool {
        !self.deferred.is_empty() && self.is_within_budget()
    }

    fn is_within_budget(&self) -> bool {
        let sync = self.outgoing_sync();
        sync.is_none_or(|queue| queue.is_within_budget(&self.settings.limits))
    }
}

/// Closes the stream of a queue that is not needed any more, and has the queue freed.
pub(super) fn abandon<T>(queue: ReplicationQueue, effects: &mut Vec<Effect<T>>) {
    let (stream, unsent) = queue.abandon();
    effects.extend(stream.map(Effect::CloseOutStream));
    effects.push(Effect::dispose(unsent));
}
