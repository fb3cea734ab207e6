//! The settings, inputs and effects of the core.

use std::time::Duration;

use super::Event;
use crate::config::{Limits, Timing};
use crate::engine::pair::protocol::{Frame, FrameAnswer, PeerInfo};
use crate::engine::{Now, QuotaTable, Via};
use crate::service::{Answer, Obstacle, PeerVersion, Refusal, Request};
use crate::types::{OpNumber, ServerId, View};

/// A replication stream that this server dialed. The core numbers them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OutStream(pub u64);

/// A connection from the peer that this server accepted, numbered in the order of acceptance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct InStream(pub u64);

/// A frame that this server sent. Numbers increase across streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FrameNumber(pub u64);

/// A probe of the peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProbeId(pub u64);

/// A request on its way to the primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RelayId(pub u64);

/// The settings of a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Which server of the pair this is.
    pub me: ServerId,
    /// Whether this server may form a view alone when no peer answers (`--alone`).
    pub standalone: bool,
    /// See [`Timing::peer_timeout`].
    pub peer_timeout: Duration,
    /// See [`Timing::feed_timeout`].
    pub feed_timeout: Duration,
    /// See [`Timing::session_time_to_live`].
    pub session_time_to_live: Duration,
    /// The limits on the state and the load.
    pub limits: Limits,
    /// What each identity may use of the state.
    pub quotas: QuotaTable,
    /// The version of the last connection with the peer; `None` if they have never met.
    pub peer_version: Option<PeerVersion>,
    /// The wall clock at the start, in microseconds since 1970. The op numbers of a new pair start
    /// at the wall clock, and a server that joins is given only tokens above its start time. So all
    /// are higher than any that were given before.
    pub started_at: u64,
    /// The random part of the [`ClusterId`](crate::types::ClusterId) of a new pair.
    pub cluster_seed: u64,
}

impl Settings {
    /// Returns the settings of server `me`, with a cluster seed of 0.
    #[must_use]
    pub fn new(me: ServerId, alone: bool, timing: Timing, limits: Limits, started_at: u64) -> Self {
        Self {
            me,
            standalone: alone,
            peer_timeout: timing.peer_timeout,
            feed_timeout: timing.feed_timeout,
            session_time_to_live: timing.session_time_to_live,
            limits,
            quotas: QuotaTable::default(),
            peer_version: None,
            started_at,
            cluster_seed: 0,
        }
    }

    /// Returns the wall clock as an op number, unaffected by clock changes since the start.
    pub(super) fn wall_clock(&self, now: Now) -> OpNumber {
        let running = u64::try_from(now.0.as_micros()).unwrap_or(u64::MAX);
        OpNumber(self.started_at.saturating_add(running))
    }
}

/// An event. `T` is where the driver sends the answer to a request; the core only returns it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Input<T> {
    /// Time has passed. Due at [`Core::next_wake`](super::Core::next_wake).
    Wake,
    /// A client's request. [`Effect::Reply`] answers it, now or later.
    Request {
        /// Where the answer goes.
        to: T,
        /// Whether it came from a client or from the peer.
        via: Via,
        /// The request.
        request: Request,
    },
    /// The peer probes this server. [`Effect::ProbeAnswer`] answers it in the same step.
    Probe {
        /// The connection on which it came.
        stream: InStream,
        /// The peer's description of itself.
        prober: PeerInfo,
    },
    /// A frame from the peer. [`Effect::FrameAnswer`] answers it in the same step.
    Frame {
        /// The connection on which it came.
        stream: InStream,
        /// The frame.
        frame: Frame,
    },
    /// A connection from the peer ended.
    InStreamClosed {
        /// The stream.
        stream: InStream,
    },
    /// The answer to a frame that this server sent.
    FrameAnswered {
        /// Its stream.
        stream: OutStream,
        /// Its number.
        frame: FrameNumber,
        /// The answer.
        answer: FrameAnswer,
    },
    /// A stream that this server dialed has ended, or did not open.
    OutStreamClosed {
        /// The stream.
        stream: OutStream,
    },
    /// A probe ended.
    Probed {
        /// Its number.
        probe: ProbeId,
        /// Its result.
        result: ProbeResult,
    },
    /// A relayed request ended.
    Relayed {
        /// Its number.
        relay: RelayId,
        /// The primary's answer; `None` if the connection failed.
        result: Option<Result<Answer, Refusal>>,
    },
    /// The peer announces a higher view.
    ViewAnnounced {
        /// That view.
        view: View,
    },
    /// The primary asks this server, its backup, to step down. [`Effect::ProbeAnswer`] answers in
    /// the same step.
    Dismissed {
        /// The connection on which it came.
        stream: InStream,
        /// The peer's view.
        view: View,
    },
    /// The server is asked to stop. It first hands over to its peer, and is done when
    /// [`Core::has_handed_over`](super::Core::has_handed_over) returns true.
    End,
}

/// The result of a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ProbeResult {
    /// The peer answered.
    Answered(PeerInfo),
    /// Nobody listens at the peer's address.
    Refused,
    /// The connection broke before the answer.
    Broken,
    /// Another server answered, or one that this server cannot pair with.
    Obstructed(Obstacle),
}

/// An answer to a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reply<T> {
    /// Where it goes.
    pub to: T,
    /// The answer.
    pub result: Result<Answer, Refusal>,
}

/// What the driver must do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect<T> {
    /// Answer a client.
    Reply(Reply<T>),
    /// Answer the frame of this step.
    FrameAnswer(FrameAnswer),
    /// Answer the probe of this step.
    ProbeAnswer(PeerInfo),
    /// Dial the peer and send the opening frame.
    OpenStream {
        /// The new stream.
        stream: OutStream,
        /// The number of the opening frame.
        number: FrameNumber,
        /// The opening frame.
        frame: Frame,
        /// Whether to use a small TCP segment size, because of an MTU black hole.
        small_segments: bool,
    },
    /// Send a frame on the replication stream: forwarded commands, a heartbeat, or part of a sync.
    Send {
        /// Its stream.
        stream: OutStream,
        /// Its number.
        number: FrameNumber,
        /// The frame.
        frame: Frame,
    },
    /// Close a stream that this server dialed.
    CloseOutStream(OutStream),
    /// Close a connection that this server accepted.
    CloseInStream(InStream),
    /// Open a new connection to the peer and probe it.
    Probe {
        /// The number of the probe.
        probe: ProbeId,
        /// How long to wait first.
        pause: Duration,
        /// This server's description of itself.
        prober: PeerInfo,
    },
    /// Open a new connection to the peer and ask it to step down as backup of `view`. The answer is
    /// an [`Input::Probed`].
    Dismiss {
        /// The number of the probe that this counts as.
        probe: ProbeId,
        /// This server's view.
        view: View,
    },
    /// Tell the peer that this server has a higher view.
    AnnounceView {
        /// That view.
        view: View,
    },
    /// Relay a client's request to the primary.
    Relay {
        /// The number of the relay.
        relay: RelayId,
        /// The request.
        request: Request,
    },
    /// Drop all relayed requests that are in flight: the peer is no longer primary.
    AbandonRelays,
    /// Log an event.
    Event(Event),
}
