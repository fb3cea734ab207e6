//! The role machine of one server of the pair: a pure function `step(now, input) -> effects`.
//!
//! It has no clock, IO, randomness or tasks. Its shell, the driver, passes in each event and the
//! time, and carries out the effects. So the code that runs is also the code that tests explore,
//! replay and simulate. Comments mark where each of the rules M1 to M12 of `docs/protocol.md` is
//! kept.
//!
//! A *replication stream* is a connection on which a primary sends frames to the other server. The
//! primary dials it and calls it [`OutStream`]; the receiver accepts it and calls it [`InStream`].

mod dismissal;
mod event;
mod failure_detector;
mod io;
mod limits;
mod overview;
mod passage;
mod primary;
mod receiver;
mod relays;
mod replication_queue;
mod retire;
mod sender;
mod suspicion;
#[cfg(test)]
mod tests;
mod transitions;
mod waiting;

pub use event::{Event, FailureCause, StepDownReason, Suspicion};
pub use io::{
    Effect, FrameNumber, InStream, Input, OutStream, ProbeId, ProbeResult, RelayId, Reply, Settings,
};

use self::failure_detector::FailureDetector;
use self::primary::Primary;
use self::receiver::{Backup, MinimumStream, Starting};
use self::relays::RelayTable;
use self::retire::Retired;
use super::protocol::Dropped;
use crate::engine::{EngineStatus, Now, QuotaTable, Via};
use crate::service::{Obstacle, StateLimits};
use crate::types::{OpNumber, UnixTime, View};

/// The role machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Core<T> {
    /// The limits in it are the smaller ones of the two servers.
    settings: Settings,
    /// How large this server's state may become.
    limits: StateLimits,
    /// The same for the peer; assumed equal until the peer names its own.
    peer_limits: StateLimits,
    role: Role<T>,
    detector: FailureDetector,
    /// Why this server cannot pair with the server at the peer's address.
    obstacle: Option<Obstacle>,
    minimum_stream: MinimumStream,
    relays: RelayTable<T>,
    /// The server was asked to stop.
    retiring: bool,
    next_stream: OutStream,
    next_frame: FrameNumber,
    /// The highest number that this server may have given to a command or a grant, in an earlier
    /// state. Earlier processes of this server gave only numbers below this one's start time.
    highest: OpNumber,
    /// What it did alone before it stepped down; kept until it has a state again.
    dropped: Option<Dropped>,
    /// The view of the peer's last loss that was reported.
    peer_dropped: Option<View>,
    /// The wall clock, used only for [`Command::Clock`](crate::machine::Command::Clock).
    clock: UnixTime,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Role<T> {
    Starting(Starting),
    Primary(Box<Primary<T>>),
    Backup(Backup),
    Retired(Retired),
}

impl<T> Core<T> {
    /// Creates the core of a server that has just started.
    #[must_use]
    pub fn new(settings: Settings, now: Now) -> Self {
        let limits = settings.limits.into();
        Self {
            limits,
            peer_limits: limits,
            role: Role::Starting(Starting::new()),
            detector: FailureDetector::new(settings.peer_timeout, now),
            obstacle: None,
            minimum_stream: MinimumStream::new(),
            relays: RelayTable::new(),
            retiring: false,
            dropped: None,
            peer_dropped: None,
            next_stream: OutStream(0),
            next_frame: FrameNumber(0),
            highest: OpNumber(settings.wall_clock(now).0.saturating_sub(1)),
            clock: UnixTime(0),
            settings,
        }
    }

    /// Sets the wall clock, which is only shown to people. Decisions depend on `now` alone.
    pub const fn tell_time(&mut self, clock: UnixTime) {
        self.clock = clock;
    }

    /// Replaces the quotas of all identities.
    pub fn set_quotas(&mut self, quotas: QuotaTable) {
        self.settings.quotas = quotas;
    }

    /// Processes one input, and adds what the shell must do to `effects`.
    ///
    /// When no more input is ready, the shell calls [`Self::flush`].
    pub fn step(&mut self, now: Now, input: Input<T>, effects: &mut Vec<Effect<T>>) {
        self.check_clock(now, effects);
        match input {
            Input::Wake => self.wake(now, effects),
            Input::Request { to, via, request } => self.request(now, to, via, request, effects),
            Input::Probe { stream, prober } => self.answer_probe(now, stream, prober, effects),
            Input::Frame { stream, frame } => {
                let answer = self.frame(now, stream, frame, effects);
                effects.push(Effect::FrameAnswer(answer));
            }
            Input::InStreamClosed { stream } => self.in_stream_closed(now, stream, effects),
            Input::FrameAnswered {
                stream,
                frame,
                answer,
            } => self.frame_answered(now, stream, frame, answer, effects),
            Input::OutStreamClosed { stream } => self.out_stream_closed(now, stream, effects),
            Input::Probed { probe, result } => self.probed(now, probe, result, effects),
            Input::Relayed { relay, result } => self.relayed(now, relay, result, effects),
            Input::ViewAnnounced { view } => self.view_announced(now, view, effects),
            Input::Dismissed { stream, view } => self.dismissed(now, stream, view, effects),
            Input::End => {
                self.retiring = true;
                self.checkpoint(now);
            }
        }
    }
}
