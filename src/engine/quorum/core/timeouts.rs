//! The timeouts of consensus, all derived from the election timeout. None of them affects safety.

use std::time::Duration;

use crate::config::{DIAL_TIMEOUT, Timing};

/// The timeouts of one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::engine::quorum) struct Timeouts {
    /// How long a leader may be silent before its followers stand for election.
    pub election: Duration,
    /// The interval of heartbeats.
    pub heartbeat: Duration,
    /// The pause between two probes of a connection.
    pub probe: Duration,
    /// The longest pause before a member that is down is dialed again.
    pub redial: Duration,
    /// How long a status counts a leader or a follower as present. Heartbeats can be a round trip
    /// and two syncs apart.
    pub contact: Duration,
    /// How long a dial may take, and a connection be without a reply. With TLS a dial takes up to
    /// four round trips.
    pub reply: Duration,
    /// How long a write may take before the disk counts as stalled. There is no hurry: a leader
    /// commits by the disks of its followers meanwhile.
    pub stall: Duration,
    /// How long another server may take to accept a new connection, and reply on it.
    pub reach: Duration,
    /// How long a membership change may take, which needs several round trips and syncs.
    pub change: Duration,
}

impl Timeouts {
    pub(in crate::engine::quorum) fn new(timing: &Timing) -> Self {
        let (least, most) = Timing::ELECTION_TIMEOUTS.into_inner();
        let election = timing.election_timeout.clamp(least, most);
        let reply = (election * 3).max(DIAL_TIMEOUT);
        Self {
            election,
            heartbeat: election / 10,
            probe: election / 2,
            redial: election / 5,
            contact: election * 3 / 2,
            reply,
            stall: election * 3,
            reach: reply * 2,
            change: reply * 4,
        }
    }
}
