//! The transitions: how each action changes the world.

use std::rc::Rc;

use super::super::{A, B};
use super::actions::Action;
use super::checks::Violation;
use super::clients::{self, Step};
use super::cores::{Attempt, Caller, Cores, Drive, Late};
use super::effects::Answered;
use super::history::{Call, Moment};
use super::network::{Conn, Flight, Message, PeerRequest};
use super::scope::Scope;
use super::world::{Failure, Host, World};
use crate::engine::pair::core::{Event, Input, OutStream, ProbeId, Via};
use crate::engine::pair::protocol::FrameAnswer;
use crate::service::{Request, RoleName};
use crate::types::{ServerId, Token, View};

/// What a world needs to carry out an action.
pub(super) struct Context<'a> {
    pub(super) scope: &'a Scope,
    pub(super) cores: &'a mut Cores,
    /// The servers' events, for the trace.
    pub(super) events: Vec<(ServerId, Event)>,
}

type Outcome = Result<(), Violation>;

impl World {
    /// Carries out `action`.
    pub(super) fn act(&mut self, action: Action, context: &mut Context) -> Outcome {
        match action {
            Action::Deliver(at) => self.deliver(at, context)?,
            Action::Forth(at) => self.forth(at, context)?,
            Action::Back(at) => self.back(at, context)?,
            Action::LoseForth(at) => {
                self.conns[at].forth.break_off();
                self.forth(at, context)?;
            }
            Action::LoseBack(at) => {
                self.conns[at].back.break_off();
                self.back(at, context)?;
            }
            Action::Wake(server) => self.input(server, Input::Wake, None, context)?,
            Action::Beat(server) => self.drive(server, Drive::Beat, None, context)?,
            Action::Quiet(server) => self.drive(server, Drive::Quiet, None, context)?,
            Action::Timeout(server, link) => {
                if self.unplugged.is_none() {
                    self.host_mut(server.peer()).stopped = Some(Late::Long);
                }
                self.drive(server, Drive::Timeout(link), None, context)?;
            }
            Action::Fade(client, server) => self.end_now(client, server, context)?,
            Action::Expire(client, server) => {
                self.budget.leases -= 1;
                self.end_now(client, server, context)?;
            }
            Action::RetentionEnds(token, server) => {
                if let Some(call) = self.history.granted_by(token) {
                    self.history.push(Moment::Elapsed(call));
                }
                self.drive(server, Drive::RetentionEnds(token), None, context)?;
            }
            Action::PollEnds(client, server) => {
                let session = self.clients[usize::from(client)].session;
                let drive = Drive::PollEnds(session.unwrap_or_default());
                self.drive(server, drive, None, context)?;
            }
            Action::Ask(client, server) => self.ask(client, server, context)?,
            Action::Restart(server) => self.restart(server, context)?,
            Action::Rouse(server, late) => {
                let host = self.host_mut(server);
                host.stopped = None;
                host.late = late;
            }
            Action::Stop(server) => self.stop(server, context.cores),
            Action::Halt(server) => {
                self.budget.halts -= 1;
                self.fail(server, Failure::Ended);
                self.halt(server, context);
            }
            Action::End(server) => {
                self.budget.ends -= 1;
                self.fail(server, Failure::Ended);
                self.input(server, Input::End, None, context)?;
            }
            Action::Exit(server) => self.halt(server, context),
            Action::Stick(at) => {
                self.budget.holes -= 1;
                self.conns[at].forth.stuck = true;
            }
            Action::Overdue(server) => self.drive(server, Drive::Overdue, None, context)?,
            Action::Stalled(server) => {
                // The backup is about to give up its state.
                self.note_failure(server.peer(), Failure::Behind);
                self.drive(server, Drive::Stalled, None, context)?;
            }
            Action::Unplug(server) => {
                self.budget.unplugs -= 1;
                self.unplugged = Some(server);
            }
            Action::Plug => self.plug(context.cores),
            Action::Lapse(client, server) => {
                let session = self.clients[usize::from(client)].session;
                let drive = Drive::LeaseEnds(session.unwrap_or_default());
                self.drive(server, drive, None, context)?;
            }
            Action::Reset => self.reset(context),
            Action::Drop(client, step, at) => {
                self.budget.drops -= 1;
                self.give_up(client, step, at);
            }
            Action::Copy(client, step, server) => {
                self.budget.copies -= 1;
                let request = self.request(client, step, context.scope);
                let to = Caller::Nobody;
                let via = Via::Client;
                self.input(server, Input::request(to, via, request), None, context)?;
            }
            Action::LateAnnouncement(at) => {
                self.budget.announcements -= 1;
                let (to, view) = self.announcements[at];
                self.input(to, Input::ViewAnnounced { view }, None, context)?;
            }
        }
        self.tidy(context.cores);
        Ok(())
    }

    /// Ends an outage. Abandoned streams and probes are lost, which keeps the scopes small; those
    /// with pauses deliver them late. So are abandoned relays, or clients would use both sides.
    fn plug(&mut self, cores: &Cores) {
        self.unplugged = None;
        let abandoned = self.conns.iter_mut().filter(|conn| conn.forth.ended);
        abandoned.for_each(Conn::reset);
        self.flights
            .retain(|it| !matches!(it.message, Message::Probe { awaited: false, .. }));
        self.flights.retain(|flight| match flight.message {
            Message::Relay {
                who: Caller::Relay(who),
                ..
            } => self.hosts[who.at.index()].core.is_some_and(|core| {
                let mut callers = cores.core(core).relays.callers();
                callers.any(|(_, caller)| *caller == Caller::Client(who))
            }),
            _ => true,
        });
    }

    fn fail(&mut self, server: ServerId, failure: Failure) {
        self.budget.failures -= 1;
        self.note_failure(server, failure);
    }

    /// SIGSTOP. An earlier pause that the server has not noticed yet still makes it late.
    fn stop(&mut self, server: ServerId, cores: &Cores) {
        self.budget.stops -= 1;
        let host = self.host_mut(server);
        host.stopped = Some(std::mem::replace(&mut host.late, Late::No).max(Late::Voids));
        let role = host.core.map(|core| cores.status(core).role);
        if role == Some(RoleName::Standalone) {
            self.fail(server, Failure::None);
        } else {
            self.fail(server, Failure::Behind);
        }
    }

    pub(super) fn deliver(&mut self, at: usize, context: &mut Context) -> Outcome {
        let Flight { to, message } = self.flights.remove(at);
        let via = Via::Client;
        let (input, pending) = match message {
            Message::Probe {
                asks,
                stream,
                awaited,
            } => {
                let input = match asks {
                    PeerRequest::Who(prober) => Input::Probe { stream, prober },
                    PeerRequest::StepDown(view) => Input::Dismissed { stream, view },
                };
                (input, Some(Answered::Who { awaited }))
            }
            Message::Probed(result) => {
                let probe = ProbeId(0);
                (Input::Probed { probe, result }, None)
            }
            Message::Relay { who: to, request } => {
                let via = Via::Peer;
                let request = Rc::unwrap_or_clone(request);
                (Input::request(to, via, request), None)
            }
            Message::Relayed { who, result } => {
                let core = context.cores.core(self.host(to).core.expect("it runs"));
                let relays = &mut core.relays.callers();
                let relay = relays.find(|(_, to)| **to == Caller::Client(who));
                let Some((relay, _)) = relay else {
                    return Ok(());
                };
                (Input::Relayed { relay, result }, None)
            }
            Message::AnnounceView(view) => (Input::ViewAnnounced { view }, None),
            Message::Request { who, request } => {
                let to = Caller::Client(who);
                let request = Rc::unwrap_or_clone(request);
                (Input::request(to, via, request), None)
            }
        };
        self.input(to, input, pending, context)
    }

    pub(super) fn forth(&mut self, at: usize, context: &mut Context) -> Outcome {
        let conn = &mut self.conns[at];
        let acceptor = conn.from.peer();
        let stream = conn.accepted;
        let Some((number, frame)) = conn.forth.queue.pop_front() else {
            conn.close_by_acceptor();
            return self.input(acceptor, Input::InStreamClosed { stream }, None, context);
        };
        let frame = Rc::unwrap_or_clone(frame);
        let pending = Some(Answered::Frame { at, number });
        self.input(acceptor, Input::Frame { stream, frame }, pending, context)
    }

    pub(super) fn back(&mut self, at: usize, context: &mut Context) -> Outcome {
        let conn = &mut self.conns[at];
        let dialer = conn.from;
        let stream = OutStream(0);
        let Some((frame, answer)) = conn.back.queue.pop_front() else {
            conn.close_by_dialer();
            return self.input(dialer, Input::OutStreamClosed { stream }, None, context);
        };
        if let FrameAnswer::HigherView { view } = answer {
            self.remember_announcement(dialer, view);
        }
        let input = Input::FrameAnswered {
            stream,
            frame,
            answer,
        };
        self.input(dialer, input, None, context)
    }

    pub(super) fn remember_announcement(&mut self, to: ServerId, view: View) {
        if self.budget.announcements > 0 && !self.announcements.contains(&(to, view)) {
            self.announcements.push((to, view));
        }
    }

    pub(super) fn request(&self, client: u8, step: u8, scope: &Scope) -> Request {
        let steps = &scope.clients[usize::from(client)];
        let breaks = match steps[usize::from(step)] {
            Step::Break(holder, acquired) => self.lock_and_token((holder, acquired), scope),
            _ => None,
        };
        let state = &self.clients[usize::from(client)];
        clients::request(client, steps, step, state, breaks)
    }

    /// The lock and token that a call was granted, if its client knows.
    fn lock_and_token(&self, (client, step): Call, scope: &Scope) -> Option<(u8, Token)> {
        let lock = scope.clients[usize::from(client)][usize::from(step)].acquires()?;
        Some((lock, self.history.token((client, step))?))
    }

    /// Ends the lease of a client's session at a server.
    fn end_now(&mut self, client: u8, server: ServerId, context: &mut Context) -> Outcome {
        let state = &mut self.clients[usize::from(client)];
        state.ended = true;
        let session = state.session.unwrap_or_default();
        self.history.push(Moment::Ended(client));
        self.drive(server, Drive::LeaseEnds(session), None, context)
    }

    pub(super) fn ask(&mut self, client: u8, server: ServerId, context: &mut Context) -> Outcome {
        let step = self.clients[usize::from(client)].done;
        let request = self.request(client, step, context.scope);
        let state = &mut self.clients[usize::from(client)];
        let slot = &mut state.slots[usize::from(step)][server.index()];
        slot.out = true;
        let who = Attempt {
            client,
            step,
            at: server,
            nth: slot.nth,
        };
        if !state.asked {
            state.asked = true;
            match context.scope.clients[usize::from(client)][usize::from(step)] {
                Step::Close => self.history.push(Moment::Ended(client)),
                it if it.is_call() => self.history.push(Moment::Asked((client, step))),
                _ => {}
            }
        }
        if self.host(server).stopped.is_some() {
            let request = Rc::new(request);
            let message = Message::Request { who, request };
            self.flights.push(Flight {
                to: server,
                message,
            });
            return Ok(());
        }
        let to = Caller::Client(who);
        let via = Via::Client;
        self.input(server, Input::request(to, via, request), None, context)
    }

    /// The client stops waiting for this attempt.
    pub(super) fn give_up(&mut self, client: u8, step: u8, at: ServerId) {
        let state = &mut self.clients[usize::from(client)];
        let slot = &mut state.slots[usize::from(step)][at.index()];
        if slot.out {
            slot.out = false;
            slot.nth += 1;
            state.unsure |= state.done == step;
        }
    }

    pub(super) fn restart(&mut self, server: ServerId, context: &mut Context) -> Outcome {
        let Scope { budget, .. } = context.scope;
        // Only a server that was paused tells its peer's processes apart, by their start times.
        let ended = budget.halts + budget.ends - self.budget.halts - self.budget.ends;
        let started_at = if budget.stops > 0 { ended.into() } else { 0 };
        let is_guarded = context.scope.has_isolation_address;
        let core = context.cores.start(server, is_guarded, started_at);
        self.host_mut(server).core = Some(core);
        self.input(server, Input::Wake, None, context)
    }

    /// SIGKILL: its messages can still be read, those to it are lost.
    pub(super) fn halt(&mut self, server: ServerId, context: &mut Context) {
        self.fail_relays(server.peer(), context.cores);
        *self.host_mut(server) = Host {
            core: None,
            stopped: None,
            late: Late::No,
        };
        for conn in &mut self.conns {
            if conn.from == server {
                conn.close_by_dialer();
            } else {
                conn.close_by_acceptor();
            }
        }
        for flight in std::mem::take(&mut self.flights) {
            if flight.to == server {
                let bounced = flight.bounce().filter(|flight| flight.to != server);
                self.flights.extend(bounced);
            } else {
                self.flights.push(orphaned(flight));
            }
        }
        for client in 0..u8::try_from(self.clients.len()).expect("few") {
            for step in 0..self.clients[usize::from(client)].slots.len() {
                self.give_up(client, u8::try_from(step).expect("few"), server);
            }
        }
    }

    /// Resets every connection between the servers. Messages in flight are lost.
    pub(super) fn reset(&mut self, context: &mut Context) {
        self.budget.resets -= 1;
        self.conns.iter_mut().for_each(Conn::reset);
        let flights = std::mem::take(&mut self.flights).into_iter();
        self.flights = flights.filter_map(Flight::bounce).collect();
        self.fail_relays(A, context.cores);
        self.fail_relays(B, context.cores);
    }

    /// Breaks the connection over which `server` relays.
    pub(super) fn fail_relays(&mut self, server: ServerId, cores: &Cores) {
        let Some(core) = self.host(server).core else {
            return;
        };
        let on_the_way = self.flights.iter();
        let answered: Vec<_> = on_the_way
            .filter_map(|flight| match flight.message {
                Message::Relayed { who, .. } if flight.to == server => Some(who),
                Message::Relay {
                    who: Caller::Relay(who),
                    ..
                } if flight.to != server => Some(who),
                _ => None,
            })
            .collect();
        for (_, caller) in cores.core(core).relays.callers() {
            let Caller::Client(who) = *caller else {
                continue;
            };
            if !answered.contains(&who) {
                let message = Message::Relayed { who, result: None };
                self.flights.push(Flight {
                    to: server,
                    message,
                });
            }
        }
    }
}

/// Marks that nobody waits for the answer.
fn orphaned(mut flight: Flight) -> Flight {
    match &mut flight.message {
        Message::Relay { who, .. } => *who = Caller::Nobody,
        Message::Probe { awaited, .. } => *awaited = false,
        _ => {}
    }
    flight
}
