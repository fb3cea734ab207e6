//! Passes inputs to a server, and carries out the effects.

use std::rc::Rc;

use super::checks::{self, Violation};
use super::clients::{self, slot_of};
use super::cores::{Attempt, Caller, Cores, Drive, Inspect as _, Late, Moved, NamedEffect};
use super::names::MINIMUM;
use super::network::{Conn, Flight, Message, PeerRequest};
use super::transitions::Context;
use super::world::{Failure, World};
use crate::engine::pair::core::{
    Event, FailureCause, FrameNumber, InStream, Input, ProbeResult, Role, StepDownReason,
};
use crate::engine::pair::protocol::Frame;
use crate::service::{Answer, Refusal, Request};
use crate::types::ServerId;

type Outcome = Result<(), Violation>;

/// What the answer of a step belongs to.
#[derive(Debug, Clone, Copy)]
pub(super) enum Answered {
    Frame { at: usize, number: FrameNumber },
    Who { awaited: bool },
}

impl World {
    pub(super) fn input(
        &mut self,
        server: ServerId,
        input: Input<Caller>,
        pending: Option<Answered>,
        context: &mut Context,
    ) -> Outcome {
        let late = std::mem::replace(&mut self.host_mut(server).late, Late::No);
        self.drive(server, Drive::Input(late, input), pending, context)
    }

    pub(super) fn drive(
        &mut self,
        server: ServerId,
        drive: Drive,
        pending: Option<Answered>,
        context: &mut Context,
    ) -> Outcome {
        let Some(core) = self.host(server).core else {
            return Ok(());
        };
        let starting = context.cores.core(core).is_starting();
        let base = clients::base(if starting { self.epoch } else { 0 });
        let moved = context.cores.drive(core, drive, base);
        self.host_mut(server).core = Some(moved.core);
        self.rename_frames(server, &moved);
        for named_effect in &moved.effects {
            self.perform(server, named_effect, pending, context)?;
        }
        self.rename_streams(server, &moved);
        Ok(())
    }

    pub(super) fn rename_frames(&mut self, server: ServerId, moved: &Moved) {
        let unknown = FrameNumber(u64::MAX);
        for conn in &mut self.conns {
            if conn.from == server && conn.back.read {
                let forth = conn.forth.queue.iter_mut().map(|(number, _)| number);
                let back = conn.back.queue.iter_mut().map(|(number, _)| number);
                forth.chain(back).for_each(|number| {
                    *number = moved.names.frame(*number).unwrap_or(unknown);
                });
            }
        }
    }

    pub(super) fn rename_streams(&mut self, server: ServerId, moved: &Moved) {
        for stream in self.accepted(server) {
            *stream = moved
                .names
                .in_stream(*stream)
                .unwrap_or(InStream(stream.0 + MINIMUM.0));
        }
    }

    /// The number of the next connection that `server` accepts.
    pub(super) fn next_accepted_stream(&mut self, server: ServerId) -> InStream {
        let newest = self.accepted(server).map(|stream| stream.0).max();
        InStream(newest.unwrap_or(0).max(MINIMUM.0) + 1)
    }

    pub(super) fn perform(
        &mut self,
        me: ServerId,
        effect: &NamedEffect,
        pending: Option<Answered>,
        context: &mut Context,
    ) -> Outcome {
        let peer = me.peer();
        if matches!(effect, NamedEffect::Reply(_, Ok(_))) {
            checks::answers(self, me, context.cores)?;
        }
        match effect {
            NamedEffect::Reply(Caller::Client(of), result) => {
                self.reply(*of, result.clone(), context)?;
            }
            NamedEffect::Reply(Caller::Relay(who), result) => {
                let who = *who;
                let result = Some(result.clone());
                self.send(peer, Message::Relayed { who, result });
            }
            NamedEffect::Reply(Caller::Nobody, _) => {}
            NamedEffect::FrameAnswer(answer) => {
                if let Some(Answered::Frame { at, number }) = pending {
                    self.conns[at].back.send((number, *answer));
                }
            }
            NamedEffect::ProbeAnswer(info) => {
                if let Some(Answered::Who { awaited: true }) = pending {
                    let answered = ProbeResult::Answered(*info);
                    self.send(peer, Message::Probed(answered));
                }
            }
            NamedEffect::OpenStream(number, frame) => self.open(me, *number, frame),
            NamedEffect::Send(number, frame) => {
                if let Some(conn) = self.out_stream(me) {
                    conn.forth.send((*number, frame.clone()));
                }
            }
            NamedEffect::CloseOutStream => {
                self.out_stream(me)
                    .into_iter()
                    .for_each(Conn::close_by_dialer);
            }
            NamedEffect::CloseInStream(stream) => {
                let conns = self.conns.iter_mut();
                let closed = conns.filter(|conn| conn.from == peer && conn.accepted == *stream);
                closed.for_each(Conn::close_by_acceptor);
            }
            NamedEffect::Probe(asks) => self.probe(me, *asks),
            NamedEffect::AnnounceView(view) => {
                self.remember_announcement(peer, *view);
                self.send(peer, Message::AnnounceView(*view));
            }
            NamedEffect::Relay(caller, request) => self.relay(me, *caller, request),
            NamedEffect::Event(event) => self.report(me, event, context)?,
        }
        Ok(())
    }

    pub(super) fn probe(&mut self, me: ServerId, asks: PeerRequest) {
        self.void_probe(me);
        if self.is_halted(me.peer()) {
            let message = Message::Probed(ProbeResult::Refused);
            return self.flights.push(Flight { to: me, message });
        }
        let stream = self.next_accepted_stream(me.peer());
        let awaited = true;
        self.send(
            me.peer(),
            Message::Probe {
                asks,
                stream,
                awaited,
            },
        );
    }

    pub(super) fn relay(&mut self, me: ServerId, caller: Caller, request: &Rc<Request>) {
        let who = match caller {
            Caller::Client(who) => who,
            // A late copy is dropped instead of relayed, because no client waits for its answer.
            Caller::Relay(_) | Caller::Nobody => return,
        };
        if self.is_halted(me.peer()) {
            let message = Message::Relayed { who, result: None };
            return self.flights.push(Flight { to: me, message });
        }
        let who = Caller::Relay(who);
        let request = request.clone();
        self.send(me.peer(), Message::Relay { who, request });
    }

    pub(super) fn send(&mut self, to: ServerId, message: Message) {
        let flight = Flight { to, message };
        if !self.is_halted(to) && !self.flights.contains(&flight) {
            self.flights.push(flight);
        }
    }

    pub(super) fn out_stream(&mut self, me: ServerId) -> Option<&mut Conn> {
        let mut conns = self.conns.iter_mut();
        conns.find(|conn| conn.from == me && conn.back.read)
    }

    pub(super) fn open(&mut self, me: ServerId, number: FrameNumber, frame: &Rc<Frame>) {
        self.out_stream(me)
            .into_iter()
            .for_each(Conn::close_by_dialer);
        let accepted = self.next_accepted_stream(me.peer());
        let mut conn = Conn::new(me, accepted);
        if self.is_halted(me.peer()) {
            conn.close_by_acceptor();
        } else {
            conn.forth.send((number, frame.clone()));
        }
        self.conns.push(conn);
    }

    /// Stops waiting for the probe of `me`, if there is one. The peer may still read it. At most
    /// one such probe stays in flight, the newest.
    pub(super) fn void_probe(&mut self, me: ServerId) {
        let is_question = |flight: &Flight, wanted: bool| {
            let who =
                matches!(&flight.message, Message::Probe { awaited, .. } if *awaited == wanted);
            who && flight.to != me
        };
        if self.flights.iter().any(|flight| is_question(flight, true)) {
            self.flights.retain(|flight| !is_question(flight, false));
        }
        self.flights
            .retain(|flight| flight.to != me || !matches!(flight.message, Message::Probed(_)));
        for flight in &mut self.flights {
            if flight.to != me
                && let Message::Probe { awaited, .. } = &mut flight.message
            {
                *awaited = false;
            }
        }
    }

    pub(super) fn reply(
        &mut self,
        of: Attempt,
        result: Result<Answer, Refusal>,
        context: &mut Context,
    ) -> Outcome {
        let slot = slot_of(&mut self.clients, of);
        if !slot.out || slot.nth != of.nth {
            return Ok(());
        }
        slot.out = false;
        checks::deliver_answer(self, of, result, context.scope)
    }

    pub(super) fn report(&mut self, me: ServerId, event: &Event, context: &mut Context) -> Outcome {
        context.events.push((me, event.clone()));
        match event {
            Event::Formed { .. } | Event::FormedStandalone { .. } => self.form(),
            Event::SteppedDown {
                reason: StepDownReason::Diverged { .. },
                ..
            }
            | Event::WentStandalone {
                cause: FailureCause::Diverged,
                ..
            } => Err(Violation(format!("{me} found a divergence: {event}"))),
            Event::SteppedDown {
                reason: StepDownReason::Dismissed,
                ..
            } => {
                self.note_dismissal(me, context.cores);
                Ok(())
            }
            Event::WentStandalone { view, .. }
            | Event::TookOver { view, .. }
            | Event::BackupJoining { view } => {
                let most = context.scope.views;
                if view.number > most {
                    return Err(Violation(format!(
                        "{me} makes view {view}, which no failure explains"
                    )));
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// A backup that applies a late frame between its last answer and its dismissal reports another
    /// number afterwards. No message then tells its primary that it has not been restarted.
    fn note_dismissal(&mut self, backup: ServerId, cores: &Cores) {
        let core_of = |server| self.host(server).core.map(|it| cores.core(it));
        let expected = core_of(backup.peer()).and_then(|core| match &core.role {
            Role::Primary(primary) => primary.peer_highest,
            _ => None,
        });
        let found = core_of(backup).map(|core| core.peer_info().highest);
        let is_due = self.failures[backup.index()] == Failure::Behind;
        if is_due && expected.is_some() && expected != found {
            self.note_failure(backup, Failure::Ended);
        }
    }

    /// A new pair begins, with an empty state.
    pub(super) fn form(&mut self) -> Outcome {
        let loses = self.history.answered().next().is_some()
            || self.clients.iter().any(|client| client.session.is_some());
        if loses && !self.may_lose_state() {
            let failures = self.failures;
            return Err(Violation(format!("an empty pair after only {failures:?}")));
        }
        self.epoch += 1;
        self.history.clear();
        for client in &mut self.clients {
            client.lost |= client.session.is_some() && !client.is_finished();
        }
        Ok(())
    }
}
