//! The latencies that a member measures, and whether its timeouts fit them.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::types::MemberId;

/// The latencies of a member's disk and connections: each the median of the last five.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberTiming {
    /// Its election timeout.
    pub election_timeout: Duration,
    /// How long a write to its log takes until it is durable; `None` before the first.
    pub sync_latency: Option<Duration>,
    /// Whether a write has been pending for three election timeouts. The member neither leads nor
    /// votes until it returns.
    pub disk_stalled: bool,
    /// The other members.
    pub peers: Vec<PeerTiming>,
}

/// The connection from a member to another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PeerTiming {
    /// The other member.
    pub member: MemberId,
    /// The round-trip time; `None` while it does not reply.
    pub round_trip: Option<Duration>,
}

impl MemberTiming {
    /// Returns a warning if the disk has stalled, or a latency exceeds half the election timeout.
    #[must_use]
    pub fn warning(&self) -> Option<String> {
        if self.disk_stalled {
            let warning =
                "the disk has stalled: the member neither leads nor votes until it resumes";
            return Some(warning.to_owned());
        }
        let round_trips = self.peers.iter().map(|it| (it.round_trip, Some(it.member)));
        let (latency, peer) = round_trips.chain([(self.sync_latency, None)]).max()?;
        let latency = latency.filter(|latency| *latency > self.election_timeout / 2)?;
        let what = peer.map_or_else(
            || "a disk sync".to_owned(),
            |peer| format!("a round trip to member {peer}"),
        );
        Some(format!(
            "{what} takes {}ms, more than half the election timeout of {:?}: if that is normal, \
             set --election-timeout to {}s on all members",
            latency.as_millis(),
            self.election_timeout,
            (3.0 * latency.as_secs_f64()).ceil(),
        ))
    }
}
