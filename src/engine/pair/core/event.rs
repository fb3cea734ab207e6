//! The events that the core reports to the log: each change of role or view, with its reason.

use std::fmt;
use std::time::Duration;

use super::opening::OPENING_WAIT;
use crate::config::SMALL_SEGMENT_BYTES;
use crate::engine::leader::LeaderEvent;
use crate::engine::pair::protocol::Dropped;
use crate::service::{DifferentLimits, Obstacle};
use crate::types::{Digest, OpNumber, View};

/// Why the peer counts as dead.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum FailureCause {
    /// Nobody listens at the peer's address.
    Refused,
    /// The peer is starting, so it has lost its state.
    Restarted,
    /// The peer did not answer a probe for a whole `peer_timeout`.
    Silent,
    /// The peer's op number does not fit this server's log.
    Diverged,
    /// The peer was asked to stop, and has given up its role.
    Retired,
    /// The peer acknowledged nothing, and has stepped down on request.
    Dismissed,
}

impl fmt::Display for FailureCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Refused => "the peer's host refused the connection",
            Self::Restarted => "the peer was restarted and has lost its state",
            Self::Silent => "the peer did not answer a probe for a whole peer timeout",
            Self::Diverged => "the peer's log does not match this server's",
            Self::Dismissed => "replication stalled, and the peer stepped down on request",
            Self::Retired => "the peer is shutting down and has handed over",
        })
    }
}

/// Why a server gives up its role and its state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum StepDownReason {
    /// The peer has a higher view.
    HigherView(View),
    /// This server was frozen, so the peer may have taken over, and the peer is dead.
    Unconfirmed(FailureCause),
    /// This server acknowledged nothing, so the primary asked it to step down.
    Dismissed,
    /// This server's state differs from the primary's.
    Diverged {
        op: OpNumber,
        theirs: Digest,
        ours: Digest,
    },
}

impl fmt::Display for StepDownReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Dismissed => f.write_str("the primary cannot replicate to this server"),
            Self::HigherView(view) => write!(f, "the peer has the higher view {view}"),
            Self::Unconfirmed(cause) => write!(
                f,
                "this server was frozen, the peer may have taken over meanwhile, and now {cause}"
            ),
            Self::Diverged { op, theirs, ours } => write!(
                f,
                "its state differs from the primary's at op {op}: digest {ours} here, {theirs} \
                 there"
            ),
        }
    }
}

/// Why a sync was broken off.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum SyncFailure {
    Closed,
    Silent,
    Unacknowledged,
    Overflow,
    BadFrame,
    Superseded,
    Stopping,
}

impl fmt::Display for SyncFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Closed => "its connection ended",
            Self::Silent => "nothing came from the peer for a whole peer timeout",
            Self::Unacknowledged => "a frame was not acknowledged for a whole peer timeout",
            Self::Overflow => "more commands waited for it than fit into its queue",
            Self::BadFrame => "a frame did not fit the state that had arrived",
            Self::Superseded => "the peer has begun anew",
            Self::Stopping => "this server is shutting down",
        })
    }
}

/// An event that an operator may want to know about.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Event {
    /// Both servers were starting; this one is primary of a new pair, with an empty lock table.
    Formed { view: View },
    /// This server was started with `--alone`, and no peer answered.
    FormedStandalone { view: View },
    /// This server has an empty state, and opens no session until old holders have stopped.
    AwaitsOldHolders,
    /// This server became backup of the view.
    BecameBackup { view: View, op: OpNumber },
    /// A backup became a standalone primary.
    TookOver {
        view: View,
        op: OpNumber,
        cause: FailureCause,
    },
    /// A primary lost its backup and continues alone.
    WentStandalone { view: View, cause: FailureCause },
    /// This server gave up its role and its state, and waits to be synced.
    SteppedDown {
        view: View,
        reason: StepDownReason,
        /// What is lost with its state, if it was a standalone primary.
        dropped: Option<Dropped>,
    },
    /// Both servers had continued alone, and this one makes a higher view to keep its state. `ours`
    /// and `theirs` are the requests that each has served meanwhile.
    Prevailed { view: View, ours: u64, theirs: u64 },
    /// A split brain has ended, and the peer has dropped what it did alone.
    PeerDropped { dropped: Dropped },
    /// This server was asked to stop, and gave up its role and its state to its peer.
    Retired { view: Option<View> },
    /// This server was asked to stop, and dropped the only copy of these locks.
    RetiredAlone { locks: u64 },
    /// This server was asked to stop while it was cut off, so its peer may not have these locks.
    RetiredCutOff { locks: u64 },
    /// This server has retired, but its peer has not responded, and may not have these locks.
    RetiredUnheard { locks: u64 },
    /// The peer has retired at the same time, so it has not taken these locks over.
    BothRetired { locks: u64 },
    /// A standalone primary starts to send a snapshot to the peer.
    SyncBegan { op: OpNumber },
    /// A starting server begins to receive a snapshot.
    Receiving,
    /// The snapshot transfer failed. The primary will try again.
    SyncBroken { cause: SyncFailure },
    /// The peer has nearly caught up, and becomes backup of a new view.
    BackupJoining { view: View },
    /// The pair is whole again.
    BackupJoined { view: View },
    /// The stream to the peer may be broken, so this server probes the peer.
    Suspect { reason: Suspicion },
    /// A payload of `bytes` was not acknowledged for a whole `peer_timeout`, while the peer
    /// answered probes. That may be an MTU black hole, so frames are small from now on.
    FrameLost { bytes: usize },
    /// A frame as large as the lost frame was acknowledged.
    FramePassed { bytes: usize },
    /// The backup answers probes but acknowledges nothing, so it is asked to step down.
    Dismissing { view: View, stalled: Duration },
    /// The peer answered as expected, and replication continues.
    Resumed,
    /// This server was frozen for so long that the peer may have replaced it.
    Unconfirmed {
        /// How late its clock tick was.
        late: Duration,
    },
    /// This server is unconfirmed and its peer is silent, so it keeps its state and serves nobody.
    Stranded,
    /// Neither the peer nor an isolation address answers, so this server does not fail over.
    CutOff,
    /// This server cannot pair with the server at the peer's address. Reported once.
    Obstructed { obstacle: Obstacle },
    /// The two servers have different limits on their state. Reported once.
    LimitsDiffer(DifferentLimits),
    /// An event of the leader logic.
    Leader(LeaderEvent),
}

/// Why this server probes its peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Suspicion {
    /// The connection of the replication stream ended.
    StreamClosed,
    /// The connection of a relayed request failed.
    RelayFailed,
    /// The peer sent a probe that does not fit the role this server expects of it.
    UnexpectedProbe,
    /// A frame did not fit the stream.
    BadFrame,
    /// A frame was not acknowledged for too long.
    Unacknowledged,
    /// This server was frozen.
    Unconfirmed,
}

impl fmt::Display for Suspicion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::StreamClosed => "its connection ended",
            Self::RelayFailed => "a relayed request failed in transit",
            Self::UnexpectedProbe => "the peer's view is not the expected one",
            Self::BadFrame => "a frame was out of sequence",
            Self::Unacknowledged => "a frame was not acknowledged",
            Self::Unconfirmed => "this server was frozen",
        })
    }
}

fn stepped_down(
    f: &mut fmt::Formatter<'_>,
    view: View,
    reason: StepDownReason,
    dropped: Option<Dropped>,
) -> fmt::Result {
    write!(f, "stepped down from view {view}, state dropped: {reason}")?;
    dropped.iter().try_for_each(|dropped| {
        write!(
            f,
            ". Both servers had gone on without the other, and what this one did is lost: {dropped}"
        )
    })
}

fn peer_dropped(f: &mut fmt::Formatter<'_>, dropped: &Dropped) -> fmt::Result {
    let Dropped { view, .. } = dropped;
    write!(
        f,
        "both servers had gone on without the other, and what the peer did in view {view} is lost: \
         {dropped}"
    )
}

fn only_copy_dropped(f: &mut fmt::Formatter<'_>, why: &str, locks: u64) -> fmt::Result {
    write!(
        f,
        "shutting down with the only copy of the state, as {why}: locks and records of jobs \
         that end now: {locks}"
    )
}

/// Blames the size of packets only if the frame needs more than a segment that every path carries.
fn frame_lost(f: &mut fmt::Formatter<'_>, bytes: usize) -> fmt::Result {
    let packets = if bytes > SMALL_SEGMENT_BYTES as usize {
        "large packets"
    } else {
        "packets"
    };
    write!(
        f,
        "a frame of {bytes} bytes was not acknowledged, though the peer answers: {packets} seem to \
         get lost between the servers; frames are small from now on"
    )
}

impl fmt::Display for Event {
    #[expect(clippy::too_many_lines, reason = "it has one arm for each event")]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Formed { view } => write!(
                f,
                "primary of view {view}: both servers were starting, the lock table is empty"
            ),
            Self::FormedStandalone { view } => write!(
                f,
                "primary of view {view}, standalone, as --alone allows: no peer answered, the lock \
                 table is empty"
            ),
            Self::AwaitsOldHolders => write!(
                f,
                "the pair has started empty, and opens no session for {OPENING_WAIT:?}, so that \
                 any holder from before can notice and stop"
            ),
            Self::BecameBackup { view, op } => write!(f, "backup of view {view} at op {op}"),
            Self::TookOver { view, op, cause } => {
                write!(
                    f,
                    "took over as primary of view {view}, standalone, at op {op}: {cause}"
                )
            }
            Self::WentStandalone { view, cause } => {
                write!(f, "primary of view {view}, standalone: {cause}")
            }
            Self::SteppedDown {
                view,
                reason,
                dropped,
            } => stepped_down(f, *view, *reason, *dropped),
            Self::Prevailed { view, ours, theirs } => write!(
                f,
                "primary of view {view}, standalone: the peer is back, and this server keeps its \
                 state; requests served meanwhile: {ours} here, {theirs} there"
            ),
            Self::PeerDropped { dropped } => peer_dropped(f, dropped),
            Self::Retired { view: Some(view) } => {
                write!(f, "handed over for shutdown: gave up view {view}")
            }
            Self::Retired { view: None } => {
                f.write_str("shutting down; there is nothing to hand over")
            }
            Self::RetiredAlone { locks } => only_copy_dropped(f, "the peer is away", *locks),
            Self::RetiredCutOff { locks } => write!(
                f,
                "shutting down while cut off: this server may have had the only copy of the state; \
                 locks and records of jobs that end if the peer is gone: {locks}"
            ),
            Self::RetiredUnheard { locks } => write!(
                f,
                "the peer has not confirmed the handover: this server may have had the only copy \
                 of the state; locks and records of jobs that end unless the peer serves: {locks}"
            ),
            Self::BothRetired { locks } => only_copy_dropped(f, "the peer stops too", *locks),
            Self::SyncBegan { op } => write!(f, "syncing the peer from op {op}"),
            Self::Receiving => f.write_str("the sync begins: receiving the state from the peer"),
            Self::SyncBroken { cause } => write!(f, "the sync was broken off: {cause}"),
            Self::BackupJoining { view } => {
                write!(
                    f,
                    "primary of view {view}: the peer has caught up and joins as backup"
                )
            }
            Self::BackupJoined { view } => {
                write!(f, "the pair is whole: the peer is backup of view {view}")
            }
            Self::Suspect { reason } => {
                write!(f, "the connection to the peer may be broken: {reason}")
            }
            Self::FrameLost { bytes } => frame_lost(f, *bytes),
            Self::FramePassed { bytes } => {
                write!(
                    f,
                    "a frame of {bytes} bytes has passed: frames may be large again"
                )
            }
            Self::Dismissing { view, stalled } => write!(
                f,
                "the backup of view {view} answers, but nothing got through to it for {stalled:?}: \
                 asking it to step down"
            ),
            Self::Resumed => f.write_str("the peer answered: replication continues"),
            Self::Unconfirmed { late } => write!(
                f,
                "this server was not running for {late:?}: it is unconfirmed until its peer has \
                 answered"
            ),
            Self::Stranded => f.write_str(
                "this server was frozen, and its peer does not answer: it keeps its state, and \
                 serves no client until the peer answers. If the peer hangs, resume it: \
                 stopping either server can lose both copies of the state",
            ),
            Self::CutOff => f.write_str(
                "this server is cut off: neither its peer nor an isolation address answers, so it \
                 serves no client until one of them does",
            ),
            Self::Obstructed { obstacle } => {
                write!(f, "cannot pair with the peer: {obstacle}")
            }
            Self::LimitsDiffer(limits) => limits.fmt(f),
            Self::Leader(event) => event.fmt(f),
        }
    }
}

impl From<LeaderEvent> for Event {
    fn from(event: LeaderEvent) -> Self {
        Self::Leader(event)
    }
}
