//! Probes, and what their answers mean.
//!
//! A server probes its peer before it decides anything about it. Timers and probes from the peer
//! only lead to a probe. An answer, a refusal, or a whole `peer_timeout` of silence leads to a
//! [transition](super).

use std::time::Duration;

use super::failure_detector::Lateness;
use super::primary::ReplicationMode;
use super::replication_queue::ReplicationQueue;
use super::{
    Core, Effect, Event, FailureCause, InStream, Now, ProbeId, ProbeResult, Role, StepDownReason,
    Suspicion,
};
use crate::engine::pair::protocol::{Introduction, PeerState, StreamPurpose};
use crate::service::{Obstacle, Outdated, PeerVersion};
use crate::types::{ServerId, View};

impl<T> Core<T> {
    pub(super) fn check_clock(&mut self, now: Now, effects: &mut Vec<Effect<T>>) {
        let pause = self.detector.since_check(now);
        let late = match self.detector.check_clock(now) {
            Lateness::None => return,
            Lateness::Voids => None,
            Lateness::Unconfirmed(late) => Some(late),
        };
        // Clients' renewals may lie unread too.
        if let Role::Primary(primary) = &mut self.role {
            primary.leader.discount_pause(pause);
            if let Some((queue, _)) = primary.sending() {
                queue.restart_payload_timer(now);
            }
        }
        // [M1] A verdict counts only if this server ran throughout. The answer to the old probe may
        // lie unread, and does not count either.
        if self.detector.is_probing() {
            self.probe(now, effects);
        }
        let Some(late) = late else { return };
        // [M8] The peer may have taken over, answered clients and stopped since.
        if self.can_be_replaced() {
            self.detector.unconfirmed_from(self.next_frame);
            effects.push(Effect::Event(Event::Unconfirmed { late }));
            self.suspect(now, Suspicion::Unconfirmed, effects);
        }
    }

    /// Whether the peer could have replaced this server while it was paused. Nobody can replace a
    /// standalone primary.
    const fn can_be_replaced(&self) -> bool {
        match &self.role {
            Role::Starting(_) | Role::Retired(_) => false,
            Role::Primary(primary) => matches!(primary.mode, ReplicationMode::Replicated { .. }),
            Role::Backup(_) => true,
        }
    }

    /// Whether the peer must confirm this server after a pause, even if the pause has not been
    /// noticed yet: a question may be read before the clock is checked.
    pub(super) fn is_unconfirmed(&self, now: Now) -> bool {
        let was_paused = matches!(self.detector.lateness(now), Lateness::Unconfirmed(_));
        self.detector.is_unconfirmed() || was_paused && self.can_be_replaced()
    }

    pub(super) fn wake(&mut self, now: Now, effects: &mut Vec<Effect<T>>) {
        match &mut self.role {
            Role::Starting(starting) => {
                if starting.is_receiving() {
                    if self.detector.stream_is_silent(now) {
                        self.drop_transfer(now, effects);
                    }
                    return;
                }
                if self.detector.probe_is_over(now) {
                    if self.settings.standalone {
                        return self.form_standalone(now, effects);
                    }
                    self.detector.back_off(now);
                }
                self.probe_if_due(now, effects);
            }
            Role::Primary(primary) => {
                primary.clock = self.clock;
                primary.wake(now, self.next_frame, effects);
                match &primary.mode {
                    ReplicationMode::Standalone {
                        sync: Some(queue), ..
                    } if self.detector.stream_is_silent(now)
                        || queue.overdue(now, self.settings.peer_timeout).is_some() =>
                    {
                        self.break_sync(now, effects);
                    }
                    ReplicationMode::Standalone { sync: Some(_), .. } => {}
                    ReplicationMode::Standalone { sync: None, .. } => {
                        if self.detector.probe_is_over(now) {
                            self.detector.back_off(now);
                        }
                        self.probe_if_due(now, effects);
                    }
                    ReplicationMode::Replicated { .. } => self.monitor_peer(now, effects),
                }
            }
            Role::Backup(_) => self.monitor_peer(now, effects),
            // A peer that has not probed by now does not wait for this server.
            Role::Retired(retired) => retired.may_end |= self.detector.stream_is_silent(now),
        }
    }

    /// Probes a quiet peer, and acts on a probe that has timed out.
    pub(super) fn monitor_peer(&mut self, now: Now, effects: &mut Vec<Effect<T>>) {
        let cut = !self.has_stream();
        if self.detector.probe_is_over(now) {
            if cut || self.detector.stream_is_silent(now) {
                return self.peer_is_dead(now, FailureCause::Silent, effects);
            }
            self.detector.end_probe();
        }
        if self.detector.is_probing() {
            return;
        }
        let due = match (cut, self.is_joined()) {
            (true, _) => self.detector.is_probe_due(now),
            (false, true) => self.detector.is_quiet(now),
            (false, false) => self.detector.stream_is_silent(now),
        };
        if self.is_unacknowledged(now) {
            self.suspect(now, Suspicion::Unacknowledged, effects);
        } else if due {
            self.probe(now, effects);
        }
    }

    /// Whether a frame was not acknowledged for a whole `peer_timeout`, even if other messages
    /// came.
    fn is_unacknowledged(&self, now: Now) -> bool {
        let Role::Primary(primary) = &self.role else {
            return false;
        };
        let mut queue = primary.queue().into_iter();
        queue.any(|queue| queue.overdue(now, self.settings.peer_timeout).is_some())
    }

    /// Whether the peer has taken the join. Until then it is starting, and a starting server drops
    /// its partial snapshot when it is probed.
    pub(super) fn is_joined(&self) -> bool {
        match &self.role {
            Role::Primary(primary) => primary.queue().is_some_and(ReplicationQueue::is_followed),
            Role::Starting(_) | Role::Backup(_) | Role::Retired(_) => true,
        }
    }

    pub(super) fn probe(&mut self, now: Now, effects: &mut Vec<Effect<T>>) {
        let probe = self.detector.begin_probe(now);
        effects.push(Effect::Probe {
            probe,
            pause: Duration::ZERO,
            prober: self.introduction(),
        });
    }

    pub(super) fn probe_if_due(&mut self, now: Now, effects: &mut Vec<Effect<T>>) {
        if self.detector.is_probe_due(now) {
            self.probe(now, effects);
        }
    }

    /// Probes the peer, and reports why, unless a probe is in progress.
    pub(super) fn suspect(&mut self, now: Now, reason: Suspicion, effects: &mut Vec<Effect<T>>) {
        if self.detector.is_probing() {
            return;
        }
        effects.push(Effect::Event(Event::Suspect { reason }));
        self.probe(now, effects);
    }

    pub(super) fn answer_probe(
        &mut self,
        now: Now,
        stream: InStream,
        prober: Introduction,
        effects: &mut Vec<Effect<T>>,
    ) {
        // [M10] A retired server neither forms a pair nor syncs its peer, so its probe may be late
        // and needs no probe in return.
        if matches!(prober.state, PeerState::Retired { .. }) {
            return self.probed_by_retired(effects);
        }
        self.note_limits(prober.limits, effects);
        let fits = self.check_peer(&prober, effects);
        let prober = prober.state;
        if !fits && prober == PeerState::Starting {
            // It neither forms a pair with this server nor syncs it, and has no state to give up.
            return effects.push(Effect::Introduction(self.introduction()));
        }
        // [M10] A probe from the peer decides nothing. One that does not fit makes this server
        // probe in turn.
        match &mut self.role {
            Role::Starting(starting) => {
                // [M3] A peer that hears `Starting` may form a pair with this server, or sync it.
                // Nothing that was sent earlier may interfere.
                let current = starting.drop_transfer();
                self.minimum_stream.raise(stream, current);
                effects.extend(current.map(Effect::CloseInStream));
                if prober == PeerState::Starting {
                    self.detector.hurry(now);
                    self.probe_if_due(now, effects);
                }
            }
            Role::Primary(primary) => match &primary.mode {
                ReplicationMode::Standalone { sync: None, .. } => {
                    self.detector.hurry(now);
                    self.probe_if_due(now, effects);
                }
                ReplicationMode::Standalone { sync: Some(_), .. }
                    if prober == PeerState::Starting => {}
                // The peer has not taken the join, or the forming, yet. A probe would make it drop
                // its partial snapshot.
                ReplicationMode::Replicated { queue, .. }
                    if queue.is_joining() && prober == PeerState::Starting => {}
                ReplicationMode::Replicated { .. } if fits_backup(prober, primary.view) => {}
                ReplicationMode::Standalone { .. } | ReplicationMode::Replicated { .. } => {
                    self.suspect(now, Suspicion::UnexpectedProbe, effects);
                }
            },
            Role::Backup(backup) => {
                if !matches!(prober, PeerState::Primary { view, .. } if view == backup.view) {
                    self.suspect(now, Suspicion::UnexpectedProbe, effects);
                }
            }
            Role::Retired(retired) => retired.may_end = true,
        }
        effects.push(Effect::Introduction(self.introduction()));
    }

    pub(super) fn probed(
        &mut self,
        now: Now,
        probe: ProbeId,
        result: ProbeResult,
        effects: &mut Vec<Effect<T>>,
    ) {
        if !self.detector.is_probe(probe) {
            return;
        }
        match result {
            // [M2] A probe whose connection breaks proves nothing.
            ProbeResult::Broken => self.repeat_probe(now, effects),
            // Neither does an answer from another server.
            ProbeResult::Obstructed(obstacle) => {
                self.note_obstacle(Some(obstacle), effects);
                self.repeat_probe(now, effects);
            }
            ProbeResult::Refused => {
                self.note_obstacle(None, effects);
                self.probe_refused(now, effects);
            }
            ProbeResult::Answered(peer) => self.probe_answered(now, peer, effects),
        }
    }

    fn repeat_probe(&mut self, now: Now, effects: &mut Vec<Effect<T>>) {
        let (probe, pause) = self.detector.repeat_probe(now);
        effects.push(Effect::Probe {
            probe,
            pause,
            prober: self.introduction(),
        });
    }

    /// Sets what keeps the servers from pairing, and reports a change.
    fn note_obstacle(&mut self, obstacle: Option<Obstacle>, effects: &mut Vec<Effect<T>>) {
        if self.obstacle == obstacle {
            return;
        }
        self.obstacle = obstacle;
        let event = obstacle.map(|obstacle| Event::Obstructed { obstacle });
        effects.extend(event.map(Effect::Event));
    }

    /// Returns whether the peer's timeout equals this server's. Otherwise the server with the
    /// longer one could be replaced before it notices anything.
    pub(super) fn check_peer_timeout(
        &mut self,
        theirs: Duration,
        effects: &mut Vec<Effect<T>>,
    ) -> bool {
        let ours = self.settings.peer_timeout;
        let fits = ours == theirs;
        let obstacle = (!fits).then_some(Obstacle::PeerTimeout { ours, theirs });
        self.note_obstacle(obstacle, effects);
        fits
    }

    /// Sets the protocol version of the last connection with the peer.
    pub fn set_peer_version(&mut self, version: Option<u16>) {
        let server = Outdated::Server(self.settings.me.peer());
        self.settings.peer_version = version.map(|version| PeerVersion { server, version });
    }

    /// The protocol version that a peer needs to keep this server's state.
    #[must_use]
    pub fn required_version(&self) -> Option<u16> {
        self.machine()?.required_version()
    }

    /// Returns whether this server can pair with the peer. One that is too old for the state is
    /// still probed, because its answer proves that the previous process is gone.
    fn check_peer(&mut self, peer: &Introduction, effects: &mut Vec<Effect<T>>) -> bool {
        if let Some(PeerVersion { version, .. }) = self.settings.peer_version
            && Some(version) < self.required_version()
        {
            self.note_obstacle(Some(Obstacle::Version { theirs: version }), effects);
            return false;
        }
        self.check_peer_timeout(peer.peer_timeout, effects)
    }

    fn probe_refused(&mut self, now: Now, effects: &mut Vec<Effect<T>>) {
        match &mut self.role {
            Role::Starting(starting) if starting.is_receiving() => self.detector.end_probe(),
            Role::Starting(_) if self.settings.standalone => self.form_standalone(now, effects),
            Role::Starting(_) => self.detector.back_off(now),
            Role::Primary(primary)
                if matches!(primary.mode, ReplicationMode::Standalone { .. }) =>
            {
                self.detector.back_off(now);
            }
            Role::Primary(_) | Role::Backup(_) => {
                self.peer_is_dead(now, FailureCause::Refused, effects);
            }
            Role::Retired(retired) => {
                retired.may_end = true;
                self.detector.end_probe();
            }
        }
    }

    fn probe_answered(&mut self, now: Now, peer: Introduction, effects: &mut Vec<Effect<T>>) {
        self.note_limits(peer.limits, effects);
        let fits = self.check_peer(&peer, effects);
        let (view, alone) = match &mut self.role {
            Role::Starting(starting) => {
                let receiving = starting.is_receiving();
                let peer = fits.then_some(peer);
                return self.met_while_starting(now, peer, receiving, effects);
            }
            Role::Primary(primary) => (
                primary.view,
                matches!(primary.mode, ReplicationMode::Standalone { .. }),
            ),
            Role::Backup(backup) => (backup.view, false),
            Role::Retired(retired) => {
                retired.may_end |= matches!(peer.state, PeerState::Retired { .. });
                return self.detector.end_probe();
            }
        };
        match peer.state.view() {
            theirs if matches!(peer.state, PeerState::Retired { .. }) && theirs <= Some(view) => {
                self.peer_retired(now, theirs, view, effects);
            }
            None if alone && !fits => self.detector.back_off(now),
            None => {
                if !alone {
                    // [M12]
                    let is_dismissed = self.gives_up_feeding(now);
                    let cause = if is_dismissed {
                        FailureCause::Dismissed
                    } else {
                        FailureCause::Restarted
                    };
                    self.peer_is_dead(now, cause, effects);
                }
                if fits {
                    self.sync(now, &peer, effects);
                }
            }
            Some(theirs) if theirs > view => {
                self.step_down(now, StepDownReason::HigherView(theirs), effects);
            }
            Some(theirs) if theirs < view => {
                effects.push(Effect::AnnounceView { view });
                self.detector.back_off(now);
            }
            Some(_) => self.resume(now, peer.state, effects),
        }
    }

    fn met_while_starting(
        &mut self,
        now: Now,
        peer: Option<Introduction>,
        receiving: bool,
        effects: &mut Vec<Effect<T>>,
    ) {
        if receiving {
            return self.detector.end_probe();
        }
        if let Some(peer) = peer
            && peer.state == PeerState::Starting
            && self.settings.me == ServerId::A
        {
            return self.form(now, peer.highest, effects);
        }
        // The server that has the state discovers this one by its own probe, and dials.
        self.detector.back_off(now);
    }

    /// Continues with a peer that is in its expected role.
    fn resume(&mut self, now: Now, peer: PeerState, effects: &mut Vec<Effect<T>>) {
        let silent = self.detector.stream_is_silent(now);
        let span = self.detector.loss_span(now);
        self.detector.satisfy(now);
        match (&mut self.role, peer) {
            (Role::Primary(primary), PeerState::Backup { op, .. }) => {
                let ReplicationMode::Replicated { queue, .. } = &mut primary.mode else {
                    return;
                };
                // [M9] The op in a probe's answer counts as an acknowledgement: the original one
                // may be lost with the stream, and no other call may come. A newer acknowledgement
                // may have arrived already.
                let is_fed = op > queue.acked();
                if is_fed && !queue.advance_acked(op, now) {
                    return self.peer_is_dead(now, FailureCause::Diverged, effects);
                }
                let acked = queue.acked();
                let cut = queue.stream().is_none();
                let overdue = queue.overdue(now, span).is_some();
                let lost = primary.lose_payload(now, span, self.settings.peer_timeout);
                effects.extend(lost.map(Effect::Event));
                if is_fed {
                    primary.passage.feed();
                }
                primary.advance_commit(acked, None, effects);
                if self.gives_up_feeding(now) {
                    return self.dismiss(now, effects);
                }
                if cut || silent || overdue {
                    self.open_stream(now, StreamPurpose::Resume, effects);
                }
                if (cut || silent) && !overdue {
                    effects.push(Effect::Event(Event::Resumed));
                }
            }
            (Role::Backup(_), PeerState::Primary { .. }) => self.resend_relays(effects),
            _ => {}
        }
    }
}

/// Whether the prober is the backup that the primary of `view` expects.
fn fits_backup(prober: PeerState, view: View) -> bool {
    matches!(prober, PeerState::Backup { view: theirs, .. } if theirs == view)
}
