//! Two cores and the network between them, moved by hand. A message stays in the network
//! until the test delivers it, so a test decides which of two racing messages arrives first.

mod clients;
mod faults;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

pub(super) use self::clients::{Client, name};

use super::invariants;
use crate::config::{Limits, Timing};
use crate::engine::Arrival;
use crate::engine::pair::core::{
    Core, Effect, Event, FrameNumber, InStream, Input, Now, OutStream, ProbeId, ProbeResult,
    RelayId, Reply, Settings, Via,
};
use crate::engine::pair::protocol::{Frame, FrameAnswer, PeerInfo, PeerState};
use crate::machine::Machine;
use crate::service::{
    Answer, CallId, Refusal, Request, RoleName, ServerStatus, SessionTerms, Verb,
};
use crate::types::{ClientId, Lease, LockName, OpNumber, Seq, ServerId, SessionId, UnixTime, View};

pub(super) const PEER_TIMEOUT: Duration = Duration::from_millis(800);
const FEED_TIMEOUT: Duration = PEER_TIMEOUT.saturating_mul(4);

/// The receiver of an answer: a client, or a server that relayed for one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Caller {
    Client(u32),
    Server { life: u32, relay: RelayId },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Message {
    Frame {
        conn: usize,
        number: FrameNumber,
        frame: Frame,
    },
    FrameAnswer {
        conn: usize,
        number: FrameNumber,
        answer: FrameAnswer,
    },
    /// The sender has closed the connection. Follows all its messages.
    Closed {
        conn: usize,
    },
    Probe {
        probe: ProbeId,
        prober: PeerInfo,
    },
    Dismiss {
        probe: ProbeId,
        view: View,
    },
    ProbeResult {
        probe: ProbeId,
        result: ProbeResult,
    },
    Relay {
        relay: RelayId,
        request: Request,
    },
    RelayResult {
        relay: RelayId,
        result: Option<Result<Answer, Refusal>>,
    },
    AnnounceView {
        view: View,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Envelope {
    pub(super) to: ServerId,
    to_life: u32,
    pub(super) from: ServerId,
    from_life: u32,
    pub(super) message: Message,
}

#[derive(Debug, Clone)]
struct Conn {
    /// The server that dialed, as primary.
    from: ServerId,
    out: OutStream,
    accepted: InStream,
}

#[derive(Debug, Default)]
struct Host {
    core: Option<Core<Caller>>,
    life: u32,
    stopped: bool,
    /// Messages to a paused server stay unread.
    events: Vec<Event>,
}

pub(super) struct World {
    pub(super) now: Duration,
    hosts: [Host; 2],
    conns: Vec<Conn>,
    /// For each server, the last probe with dials to its isolation addresses, and when it began.
    pub(super) dials: [Option<(ProbeId, Duration)>; 2],
    pub(super) wire: VecDeque<Envelope>,
    pub(super) replies: BTreeMap<u32, Result<Answer, Refusal>>,
    next_token: u32,
    next_accepted: u64,
    limits: Limits,
    ttl: Duration,
    is_cut: bool,
}

impl World {
    pub(super) fn new() -> Self {
        Self {
            now: Duration::ZERO,
            hosts: [Host::default(), Host::default()],
            conns: Vec::new(),
            dials: [None; 2],
            wire: VecDeque::new(),
            replies: BTreeMap::new(),
            next_token: 0,
            next_accepted: 0,
            limits: Limits::default(),
            ttl: Duration::from_mins(10),
            is_cut: false,
        }
    }

    pub(super) fn with_limits(mut self, limits: Limits) -> Self {
        self.limits = limits;
        self
    }

    /// Sets the limits of servers that start from now on.
    pub(super) const fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
    }

    pub(super) fn with_time_to_live(mut self, ttl: Duration) -> Self {
        self.ttl = ttl;
        self
    }

    /// Forms a pair, with A as primary.
    pub(super) fn whole(mut self) -> Self {
        self.start(ServerId::A);
        self.start(ServerId::B);
        self.run(PEER_TIMEOUT);
        self.assert_whole(ServerId::A);
        self
    }

    /// What a server reports that has the usual timeout.
    pub(super) fn says(state: PeerState) -> PeerInfo {
        PeerInfo {
            state,
            peer_timeout: PEER_TIMEOUT,
            highest: OpNumber(0),
            dropped: None,
            served: None,
            limits: Limits::default().into(),
        }
    }

    pub(super) fn start(&mut self, server: ServerId) {
        self.start_with(server, false);
    }

    pub(super) fn start_with(&mut self, server: ServerId, alone: bool) {
        self.start_as(server, alone, PEER_TIMEOUT);
    }

    pub(super) fn start_as(&mut self, server: ServerId, alone: bool, peer_timeout: Duration) {
        let timing = Timing {
            peer_timeout,
            feed_timeout: FEED_TIMEOUT,
            session_time_to_live: self.ttl,
            ..Timing::default()
        };
        let settings = Settings::new(server, alone, timing, self.limits, 1_000);
        let host = &mut self.hosts[server.index()];
        assert!(host.core.is_none(), "{server} runs already");
        host.life += 1;
        host.stopped = false;
        host.core = Some(Core::new(settings, Now(self.now)));
        self.input(server, Input::Wake);
    }

    /// Sends a message of the test's own in the name of a server.
    pub(super) fn send_from(&mut self, server: ServerId, message: Message) {
        let life = self.hosts[server.index()].life;
        self.send(server, life, message);
    }

    fn push(&mut self, to: ServerId, from: ServerId, from_life: u32, message: Message) {
        let to_life = self.hosts[to.index()].life;
        self.wire.push_back(Envelope {
            to,
            to_life,
            from,
            from_life,
            message,
        });
    }

    fn send(&mut self, from: ServerId, life: u32, message: Message) {
        self.push(from.peer(), from, life, message);
    }

    pub(super) fn core(&self, server: ServerId) -> &Core<Caller> {
        self.hosts[server.index()].core.as_ref().expect("it runs")
    }

    pub(super) fn core_mut(&mut self, server: ServerId) -> &mut Core<Caller> {
        self.hosts[server.index()].core.as_mut().expect("it runs")
    }

    /// Sets the wall clock of a server.
    pub(super) fn tell_time(&mut self, server: ServerId, seconds: u64) {
        self.core_mut(server).tell_time(UnixTime(seconds));
    }

    pub(super) fn status(&self, server: ServerId) -> ServerStatus {
        self.core(server).status(Now(self.now))
    }

    pub(super) fn role(&self, server: ServerId) -> RoleName {
        self.status(server).role
    }

    pub(super) fn view(&self, server: ServerId) -> Option<View> {
        self.status(server).view
    }

    pub(super) fn events(&self, server: ServerId) -> &[Event] {
        &self.hosts[server.index()].events
    }

    pub(super) fn machine(&self, server: ServerId) -> &Machine {
        let machine = self.core(server).machine();
        machine.unwrap_or_else(|| panic!("{server} has no state"))
    }

    pub(super) fn is_held(&self, server: ServerId, lock: &str) -> bool {
        self.machine(server).is_held(&name(lock))
    }

    pub(super) fn assert_whole(&self, primary: ServerId) {
        let here = self.core(primary).status(Now(self.now));
        let there = self.core(primary.peer()).status(Now(self.now));
        assert_eq!(
            (here.role, there.role),
            (RoleName::Primary, RoleName::Backup)
        );
        assert_eq!(here.view, there.view);
        assert!(here.in_sync && there.in_sync, "{here:?} {there:?}");
        assert_eq!((here.op, here.digest), (there.op, there.digest));
    }

    /// Passes an input to a server, and carries out the effects.
    pub(super) fn input(&mut self, server: ServerId, input: Input<Caller>) {
        self.step(server, input, None);
    }

    fn step(&mut self, server: ServerId, input: Input<Caller>, pending: Option<&Envelope>) {
        let now = Now(self.now);
        let host = &mut self.hosts[server.index()];
        let Some(core) = &mut host.core else { return };
        let only_ticks = matches!(input, Input::Wake) && now < core.next_timeout();
        let mut effects = invariants::step(core, self.now, input);
        assert!(
            !only_ticks || effects.iter().all(leaves_the_peer_alone),
            "the driver reads what has arrived only before a verdict is due: {effects:?}"
        );
        effects.extend(invariants::flush(core, self.now));
        for effect in effects {
            self.perform(server, effect, pending);
        }
    }

    fn perform(&mut self, me: ServerId, effect: Effect<Caller>, pending: Option<&Envelope>) {
        let life = self.hosts[me.index()].life;
        match effect {
            Effect::Reply(reply) => self.reply(me, &reply),
            Effect::FrameAnswer(answer) => {
                let Some(Message::Frame { conn, number, .. }) =
                    pending.map(|pending| &pending.message)
                else {
                    panic!("an answer without a frame");
                };
                let conn = *conn;
                let number = *number;
                self.send(
                    me,
                    life,
                    Message::FrameAnswer {
                        conn,
                        number,
                        answer,
                    },
                );
            }
            Effect::ProbeAnswer(peer) => {
                let pending = pending.map(|pending| &pending.message);
                let Some(Message::Probe { probe, .. } | Message::Dismiss { probe, .. }) = pending
                else {
                    panic!("an answer without a question");
                };
                let probe = *probe;
                let result = ProbeResult::Answered(peer);
                self.send(me, life, Message::ProbeResult { probe, result });
            }
            Effect::OpenStream {
                stream,
                number,
                frame,
                ..
            } => self.open(me, stream, number, frame),
            Effect::Send {
                stream,
                number,
                frame,
            } => {
                if let Some(conn) = self.conn_of(me, stream) {
                    self.send(
                        me,
                        life,
                        Message::Frame {
                            conn,
                            number,
                            frame,
                        },
                    );
                }
            }
            Effect::CloseOutStream(stream) => {
                if let Some(conn) = self.conn_of(me, stream) {
                    self.send(me, life, Message::Closed { conn });
                }
            }
            Effect::CloseInStream(stream) => {
                let conn = self.conns.iter().position(|conn| conn.accepted == stream);
                if let Some(conn) = conn {
                    // The server reads no further frames from a connection that it has closed.
                    self.wire.retain(|envelope| match envelope.message {
                        Message::Frame { conn: on, .. } => on != conn || envelope.to != me,
                        _ => true,
                    });
                    self.send(me, life, Message::Closed { conn });
                }
            }
            Effect::Probe { probe, prober, .. } => {
                self.question(me, probe, Message::Probe { probe, prober });
            }
            Effect::Dismiss { probe, view } => {
                self.question(me, probe, Message::Dismiss { probe, view });
            }
            Effect::AnnounceView { view } => self.send(me, life, Message::AnnounceView { view }),
            Effect::Relay { relay, request } => {
                if self.is_running(me.peer()) {
                    self.send(me, life, Message::Relay { relay, request });
                } else {
                    let result = None;
                    self.push(me, me.peer(), 0, Message::RelayResult { relay, result });
                }
            }
            Effect::DialIsolationAddresses { probe, pause } => {
                self.dials[me.index()] = Some((probe, self.now + pause));
            }
            Effect::AbandonRelays | Effect::Dispose(_) => {}
            Effect::Event(event) => self.hosts[me.index()].events.push(event),
        }
    }

    /// Accepts a connection from the peer, for messages that follow.
    pub(super) fn accept(&mut self) -> InStream {
        self.next_accepted += 1;
        InStream(self.next_accepted)
    }

    /// Asks a server to step down on `stream`, and ignores its answer.
    pub(super) fn dismiss(&mut self, server: ServerId, stream: InStream, view: View) {
        let now = Now(self.now);
        let core = self.hosts[server.index()].core.as_mut().expect("it runs");
        let mut effects = Vec::new();
        core.step(now, Input::Dismissed { stream, view }, &mut effects);
        effects.retain(|effect| !matches!(effect, Effect::ProbeAnswer(_)));
        for effect in effects {
            self.perform(server, effect, None);
        }
    }

    fn question(&mut self, me: ServerId, probe: ProbeId, request: Message) {
        if self.is_running(me.peer()) {
            let life = self.hosts[me.index()].life;
            return self.send(me, life, request);
        }
        let result = ProbeResult::Refused;
        self.push(me, me.peer(), 0, Message::ProbeResult { probe, result });
    }

    fn is_running(&self, server: ServerId) -> bool {
        self.hosts[server.index()].core.is_some()
    }

    fn open(&mut self, me: ServerId, stream: OutStream, number: FrameNumber, frame: Frame) {
        let life = self.hosts[me.index()].life;
        self.next_accepted += 1;
        let conn = self.conns.len();
        self.conns.push(Conn {
            from: me,
            out: OutStream(stream.0 + u64::from(life) * 1_000_000),
            accepted: InStream(self.next_accepted),
        });
        if self.is_running(me.peer()) {
            self.send(
                me,
                life,
                Message::Frame {
                    conn,
                    number,
                    frame,
                },
            );
        } else {
            self.push(me, me.peer(), 0, Message::Closed { conn });
        }
    }

    fn conn_of(&self, me: ServerId, stream: OutStream) -> Option<usize> {
        let life = u64::from(self.hosts[me.index()].life);
        let out = OutStream(stream.0 + life * 1_000_000);
        self.conns
            .iter()
            .position(|conn| conn.from == me && conn.out == out)
    }

    /// The dialer's number of the stream, if its current process dialed it.
    fn out_stream(&self, me: ServerId, conn: usize) -> Option<OutStream> {
        let base = u64::from(self.hosts[me.index()].life) * 1_000_000;
        let conn = &self.conns[conn];
        let ours = conn.from == me && conn.out.0 >= base;
        ours.then(|| OutStream(conn.out.0 - base))
    }

    fn reply(&mut self, me: ServerId, reply: &Reply<Caller>) {
        match reply.to {
            Caller::Client(token) => {
                let before = self.replies.insert(token, reply.result.clone());
                assert_eq!(before, None, "answered twice");
            }
            Caller::Server { life, relay } => {
                let from_life = self.hosts[me.index()].life;
                let result = Some(reply.result.clone());
                self.wire.push_back(Envelope {
                    to: me.peer(),
                    to_life: life,
                    from: me,
                    from_life,
                    message: Message::RelayResult { relay, result },
                });
            }
        }
    }

    /// Delivers a message, unless its receiver has halted or is paused. In the latter case the
    /// message stays unread.
    pub(super) fn deliver(&mut self, envelope: Envelope) {
        let to = envelope.to;
        let host = &self.hosts[to.index()];
        if host.core.is_none() || host.life != envelope.to_life {
            return;
        }
        if host.stopped {
            return self.wire.push_back(envelope);
        }
        let input = match envelope.message.clone() {
            Message::Frame { conn, frame, .. } => Input::Frame {
                stream: self.conns[conn].accepted,
                frame,
            },
            Message::FrameAnswer {
                conn,
                number,
                answer,
            } => {
                let Some(stream) = self.out_stream(to, conn) else {
                    return;
                };
                Input::FrameAnswered {
                    stream,
                    frame: number,
                    answer,
                }
            }
            Message::Closed { conn } => match self.out_stream(to, conn) {
                Some(stream) => Input::OutStreamClosed { stream },
                None if self.conns[conn].from != to => Input::InStreamClosed {
                    stream: self.conns[conn].accepted,
                },
                None => return,
            },
            Message::Probe { prober, .. } => {
                self.next_accepted += 1;
                Input::Probe {
                    stream: InStream(self.next_accepted),
                    prober,
                }
            }
            Message::Dismiss { view, .. } => {
                self.next_accepted += 1;
                Input::Dismissed {
                    stream: InStream(self.next_accepted),
                    view,
                }
            }
            Message::ProbeResult { probe, result } => Input::Probed { probe, result },
            Message::Relay { relay, request } => Input::Request {
                to: Caller::Server {
                    life: envelope.from_life,
                    relay,
                },
                via: Via::Peer,
                arrival: Arrival::UNKNOWN,
                request,
            },
            Message::RelayResult { relay, result } => Input::Relayed { relay, result },
            Message::AnnounceView { view } => Input::ViewAnnounced { view },
        };
        self.step(to, input, Some(&envelope));
    }

    /// Removes the matching messages from the network, in order.
    pub(super) fn take(&mut self, fits: impl Fn(&Envelope) -> bool) -> Vec<Envelope> {
        let (taken, left) = self.wire.drain(..).partition(|envelope| fits(envelope));
        self.wire = left;
        taken.into()
    }

    /// Delivers all messages, and those that follow from them.
    pub(super) fn run_to_rest(&mut self) {
        self.run_to_rest_but(|_| false);
    }

    /// Like [`Self::run_to_rest`], but holds back the matching messages.
    pub(super) fn run_to_rest_but(&mut self, held: impl Fn(&Envelope) -> bool) {
        for _ in 0..10_000 {
            let next = self
                .wire
                .iter()
                .position(|it| !self.is_cut && !held(it) && !self.hosts[it.to.index()].stopped);
            let Some(next) = next else { return };
            let envelope = self.wire.remove(next).expect("it is there");
            self.deliver(envelope);
        }
        panic!("the servers talk without end");
    }

    /// Lets time pass, and delivers each message at once.
    pub(super) fn run(&mut self, span: Duration) {
        self.run_but(span, |_| false);
    }

    /// Like [`Self::run`], but holds back the matching messages.
    pub(super) fn run_but(&mut self, span: Duration, held: impl Fn(&Envelope) -> bool) {
        let end = self.now + span;
        self.run_to_rest_but(&held);
        let mut wakes_at_once = 0;
        loop {
            let due = ServerId::BOTH
                .into_iter()
                .filter(|server| !self.hosts[server.index()].stopped)
                .filter_map(|server| {
                    Some((
                        self.hosts[server.index()].core.as_ref()?.next_wake(),
                        server,
                    ))
                })
                .min();
            let Some((wake, server)) = due.filter(|(wake, _)| wake.0 <= end) else {
                self.now = end;
                return;
            };
            if wake.0 > self.now {
                wakes_at_once = 0;
            }
            wakes_at_once += 1;
            assert!(wakes_at_once < 1_000, "{server} wakes without end");
            self.now = self.now.max(wake.0);
            self.input(server, Input::Wake);
            self.run_to_rest_but(&held);
        }
    }
}

/// Whether an effect accuses the other server of nothing. Being unconfirmed concerns the server
/// itself.
fn leaves_the_peer_alone(effect: &Effect<Caller>) -> bool {
    !matches!(
        effect,
        Effect::Probe { .. } | Effect::CloseInStream(_) | Effect::CloseOutStream(_)
    )
}
