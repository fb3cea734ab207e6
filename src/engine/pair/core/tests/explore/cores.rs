//! Every state of a single server, stored once, with the result of each input, computed once. The
//! real [`Core`] runs for each.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher as _, Hash};
use std::rc::Rc;
use std::time::Duration;

use foldhash::quality::FixedState;

use super::names::InUse;
use super::network::PeerRequest;
use crate::config::{Limits, Timing};
use crate::engine::pair::core::primary::ReplicationMode;
use crate::engine::pair::core::{
    Core, DIAL_ROUNDS, Effect, Event, FrameNumber, InStream, Input, Now, ProbeId, Reply, Role,
    Settings,
};
use crate::engine::pair::protocol::{Frame, FrameAnswer, PeerInfo};
use crate::service::{Answer, Refusal, Request, Revision, ServerStatus};
use crate::types::{OpNumber, ServerId, SessionId, Token, View};

/// The time of every stored core.
pub(super) const NOW: Now = Now(Duration::from_secs(10));
const PEER_TIMEOUT: Duration = Duration::from_millis(800);

/// Longer than any time that passes for a running server, so that only [`Drive::Stalled`] dismisses
/// a backup.
const FEED_TIMEOUT: Duration = Duration::from_secs(8);

/// Longer than any time that passes for a running server, so that only [`Drive::LeaseEnds`] ends a
/// lease. Shorter than the longest pause, so that exploration notices a server that counts its own
/// pause against its clients.
pub(super) const LEASE: Duration = Duration::from_secs(3);

/// Shorter than the shortest step, so that only [`Drive::RetentionEnds`] ends a retention, and does
/// so at once.
pub(super) const RETENTION: Duration = Duration::from_secs(1);

/// The receiver of an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Caller {
    /// A client's attempt at a server.
    Client(Attempt),
    /// The other server, which relays an attempt.
    Relay(Attempt),
    /// Nobody, because the request was a late copy.
    Nobody,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Attempt {
    pub(super) client: u8,
    pub(super) step: u8,
    pub(super) at: ServerId,
    /// The number of earlier attempts whose connection broke.
    pub(super) nth: u8,
}

pub(super) type Servant = Core<Caller>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct CoreId(u32);

/// How late a server's clock tick is when it wakes from a pause.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Late {
    /// Not late.
    No,
    /// More than a quarter of `peer_timeout`: a probe in progress is void.
    Voids,
    /// More than a half: the server is unconfirmed.
    Unconfirmed,
    /// Several times `peer_timeout`: all its timers have expired too.
    Long,
}

/// A server's own link while its peer is silent, as its isolation address shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Link {
    Up,
    Down,
    /// It fails after the first round of dials.
    Failing,
    /// It returns after the first round of dials, but ARP does not find the peer yet.
    Returning,
}

impl Link {
    const fn answers(self, is_first_round: bool) -> bool {
        match self {
            Self::Up => true,
            Self::Down => false,
            Self::Failing => is_first_round,
            Self::Returning => !is_first_round,
        }
    }
}

/// The input of a server, or the time that passes for it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Drive {
    Input(Late, Input<Caller>),
    /// The time between two heartbeats passes.
    Beat,
    /// Enough time passes to probe a quiet peer.
    Quiet,
    /// More than a `peer_timeout` of silence passes, or as much as has an effect.
    Timeout(Link),
    /// The frame in flight was not acknowledged for a `peer_timeout`. No time passes; the same
    /// holds for the variants below.
    Overdue,
    /// Nothing was acknowledged for a whole `feed_timeout`.
    Stalled,
    /// A session was silent for its whole lease. Other events of that time have happened already,
    /// so its last renewal is moved back instead of the clock forward.
    LeaseEnds(SessionId),
    /// The retention of a lock ends.
    RetentionEnds(Token),
    /// The poll of a session has waited for a quarter of its lease.
    PollEnds(SessionId),
}

/// An effect, with canonical numbers.
#[derive(Debug, Clone)]
pub(super) enum NamedEffect {
    Reply(Caller, Result<Answer, Refusal>),
    FrameAnswer(FrameAnswer),
    ProbeAnswer(PeerInfo),
    OpenStream(FrameNumber, Rc<Frame>),
    Send(FrameNumber, Rc<Frame>),
    CloseOutStream,
    /// The stream's number before the step.
    CloseInStream(InStream),
    Probe(PeerRequest),
    AnnounceView(View),
    Relay(Caller, Rc<Request>),
    Event(Event),
}

/// The result of a step.
#[derive(Debug)]
pub(super) struct Moved {
    pub(super) core: CoreId,
    pub(super) effects: Vec<NamedEffect>,
    /// How to renumber what is in flight.
    pub(super) names: InUse,
}

#[derive(Debug, Default)]
pub(super) struct Cores {
    kept: Vec<(Servant, ServerStatus)>,
    ids: HashMap<u64, CoreId, FixedState>,
    moved: HashMap<(CoreId, Drive, OpNumber), Rc<Moved>, FixedState>,
    judged: RefCell<HashSet<u64, FixedState>>,
}

impl Cores {
    /// The number of states of a single server, and of runs of the core.
    pub(super) fn counts(&self) -> (usize, usize) {
        (self.kept.len(), self.moved.len())
    }

    /// Returns a server that has just started.
    pub(super) fn start(
        &mut self,
        me: ServerId,
        has_isolation_address: bool,
        started_at: u64,
    ) -> CoreId {
        let timing = Timing {
            peer_timeout: PEER_TIMEOUT,
            feed_timeout: FEED_TIMEOUT,
            session_time_to_live: Duration::from_hours(1_000_000),
            ..Timing::default()
        };
        let settings = Settings {
            has_isolation_address,
            ..Settings::new(me, false, timing, Limits::default(), started_at)
        };
        let mut core = Core::new(settings, NOW);
        core.settings.started_at = 0;
        InUse::of(&mut core).rename(&mut core, NOW);
        self.keep(core)
    }

    /// Whether this input is new for this core.
    pub(super) fn is_new(&self, what: &impl Hash) -> bool {
        let hash = FixedState::default().hash_one(what);
        self.judged.borrow_mut().insert(hash)
    }

    fn keep(&mut self, core: Servant) -> CoreId {
        let hash = FixedState::default().hash_one(format!("{core:?}"));
        let next = CoreId(u32::try_from(self.kept.len()).expect("few cores"));
        *self.ids.entry(hash).or_insert_with(|| {
            let status = core.status(NOW);
            self.kept.push((core, status));
            next
        })
    }

    pub(super) fn core(&self, id: CoreId) -> &Servant {
        &self.kept[id.0 as usize].0
    }

    pub(super) fn status(&self, id: CoreId) -> &ServerStatus {
        &self.kept[id.0 as usize].1
    }

    /// Steps a core. `base` is the first op number of a pair that it might form now.
    pub(super) fn drive(&mut self, id: CoreId, drive: Drive, base: OpNumber) -> Rc<Moved> {
        let key = (id, drive, base);
        if let Some(moved) = self.moved.get(&key) {
            return moved.clone();
        }
        let (_, drive, _) = key.clone();
        let mut core = self.core(id).clone();
        let mut effects = Vec::new();
        let now = drive_core(&mut core, drive, base, &mut effects);
        let names = InUse::of(&mut core);
        let effects = effects.into_iter();
        let effects = effects
            .filter_map(|effect| named_effect(effect, &names, &core))
            .collect();
        names.rename(&mut core, now);
        let core = self.keep(core);
        let moved = Rc::new(Moved {
            core,
            effects,
            names,
        });
        self.moved.insert(key, moved.clone());
        moved
    }
}

fn drive_core(
    core: &mut Servant,
    drive: Drive,
    base: OpNumber,
    effects: &mut Vec<Effect<Caller>>,
) -> Now {
    let beat = core.detector.heartbeat_interval();
    let quiet = core.detector.quiet();
    if let Role::Primary(primary) = &mut core.role {
        match drive {
            Drive::LeaseEnds(session) => primary.leader.end_lease(session, NOW),
            Drive::RetentionEnds(token) => primary.leader.end_retention(token, NOW),
            Drive::PollEnds(session) => primary.leader.end_poll(session, NOW),
            Drive::Overdue | Drive::Stalled => {
                if let Some((queue, _)) = primary.queue_and_machine() {
                    queue.delay(NOW, PEER_TIMEOUT);
                }
                if drive == Drive::Stalled {
                    primary.black_hole.stall(NOW, FEED_TIMEOUT);
                }
            }
            _ => {}
        }
    }
    let mut dials = Dials::during(&drive);
    let mut step = |now: Now, input| {
        dials.answer(core);
        let running = u64::try_from(now.0.as_micros()).expect("not long");
        core.settings.started_at = base.0 - running;
        core.step(now, input, effects);
        core.flush(now, effects);
        core.settings.started_at = 0;
        let something = effects
            .iter()
            .any(|effect| matches!(effect, Effect::Event(_)));
        (core.next_wake(), something)
    };
    match drive {
        Drive::Input(late, input) => {
            let now = NOW.after(lateness(late));
            step(now, input);
            now
        }
        Drive::LeaseEnds(_)
        | Drive::PollEnds(_)
        | Drive::RetentionEnds(_)
        | Drive::Overdue
        | Drive::Stalled => {
            step(NOW, Input::Wake);
            NOW
        }
        Drive::Beat => {
            let now = NOW.after(beat);
            step(now, Input::Wake);
            now
        }
        Drive::Quiet => {
            let now = NOW.after(quiet);
            step(now, Input::Wake);
            now
        }
        Drive::Timeout(_) => {
            let mut now = NOW;
            let mut wake = NOW.after(TICK);
            while now < NOW.after(PEER_TIMEOUT * 9 / 4) {
                now = wake.max(now.after(Duration::from_millis(1)));
                let (next, something) = step(now, Input::Wake);
                if something {
                    break;
                }
                wake = next;
            }
            now
        }
    }
}

/// Answers the dials to the isolation address during a timeout.
struct Dials {
    link: Link,
    first_probe: Option<ProbeId>,
}

impl Dials {
    const fn during(drive: &Drive) -> Self {
        let link = match drive {
            Drive::Timeout(link) => *link,
            _ => Link::Down,
        };
        Self {
            link,
            first_probe: None,
        }
    }

    fn answer(&mut self, core: &mut Servant) {
        let Some((probe, begun)) = core.detector.current_probe() else {
            return;
        };
        let is_first = *self.first_probe.get_or_insert(probe) == probe;
        for round in (0..DIAL_ROUNDS).filter(|it| self.link.answers(is_first && *it == 0)) {
            core.dial_answered(begun, probe, round);
        }
    }
}

/// The longest time between two inputs of a running server.
const TICK: Duration = PEER_TIMEOUT.checked_div(8).expect("not by zero");

fn lateness(late: Late) -> Duration {
    match late {
        Late::No => Duration::ZERO,
        Late::Voids => TICK + PEER_TIMEOUT * 3 / 8,
        Late::Unconfirmed => TICK + PEER_TIMEOUT * 5 / 8,
        Late::Long => PEER_TIMEOUT * 4,
    }
}

fn named_effect(effect: Effect<Caller>, names: &InUse, core: &Servant) -> Option<NamedEffect> {
    let unknown = FrameNumber(u64::MAX);
    Some(match effect {
        Effect::Reply(Reply { to, result }) => NamedEffect::Reply(to, result),
        Effect::FrameAnswer(answer) => NamedEffect::FrameAnswer(answer),
        Effect::ProbeAnswer(info) => NamedEffect::ProbeAnswer(info),
        Effect::OpenStream { number, frame, .. } => {
            NamedEffect::OpenStream(names.frame(number).unwrap_or(unknown), Rc::new(frame))
        }
        Effect::Send { number, frame, .. } => {
            NamedEffect::Send(names.frame(number).unwrap_or(unknown), Rc::new(frame))
        }
        Effect::CloseOutStream(_) => NamedEffect::CloseOutStream,
        Effect::CloseInStream(stream) => NamedEffect::CloseInStream(stream),
        Effect::Probe { prober, .. } => NamedEffect::Probe(PeerRequest::Who(prober)),
        Effect::Dismiss { view, .. } => NamedEffect::Probe(PeerRequest::StepDown(view)),
        Effect::AnnounceView { view } => NamedEffect::AnnounceView(view),
        Effect::Relay { relay, request } => {
            let (_, caller) = core.relays.callers().find(|(id, _)| *id == relay)?;
            NamedEffect::Relay(*caller, Rc::new(request))
        }
        Effect::AbandonRelays | Effect::Dispose(_) | Effect::DialIsolationAddresses { .. } => {
            return None;
        }
        Effect::Event(event) => NamedEffect::Event(event),
    })
}

/// What the exploration reads from a core.
pub(super) trait Inspect {
    fn is_starting(&self) -> bool;
    fn is_retired(&self) -> bool;
    /// Whether a frame with a payload is in flight.
    fn has_payload_under_way(&self) -> bool;
    /// Whether an answer waits for the backup.
    fn holds_answers(&self) -> bool;
    fn is_probing(&self) -> bool;
    fn is_primary(&self) -> bool;
    /// Whether it is a primary where the lease of this session may end.
    fn leases(&self, session: SessionId) -> bool;
    /// The retained locks, if it is a primary.
    fn retentions(&self) -> Vec<Token>;
    /// The revision in the poll of this session, if it is a primary where one waits.
    fn lets_wait(&self, session: SessionId) -> Option<Revision>;
}

impl Inspect for Servant {
    fn is_starting(&self) -> bool {
        matches!(self.role, Role::Starting(_))
    }

    fn is_retired(&self) -> bool {
        matches!(self.role, Role::Retired(_))
    }

    fn has_payload_under_way(&self) -> bool {
        let Role::Primary(primary) = &self.role else {
            return false;
        };
        let mut queue = primary.queue().into_iter();
        queue.any(|queue| queue.overdue_at(Duration::ZERO).is_some())
    }

    fn holds_answers(&self) -> bool {
        let Role::Primary(primary) = &self.role else {
            return false;
        };
        matches!(&primary.mode, ReplicationMode::Replicated { waiting, .. } if !waiting.is_empty())
    }

    fn is_primary(&self) -> bool {
        matches!(self.role, Role::Primary(_))
    }

    fn leases(&self, session: SessionId) -> bool {
        matches!(&self.role, Role::Primary(primary) if primary.leader.knows_lease(session))
    }

    fn retentions(&self) -> Vec<Token> {
        match &self.role {
            Role::Primary(primary) => primary.leader.retained_tokens().collect(),
            _ => Vec::new(),
        }
    }

    fn lets_wait(&self, session: SessionId) -> Option<Revision> {
        match &self.role {
            Role::Primary(primary) => primary.leader.revision_of_poll(session),
            Role::Starting(_) | Role::Backup(_) | Role::Retired(_) => None,
        }
    }

    fn is_probing(&self) -> bool {
        self.detector.is_probing()
    }
}
