//! The latencies that a member measures, and whether its timeouts fit them.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::config::MAX_ELECTION_TIMEOUT;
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
            "{what} takes {}ms, more than half the election timeout of {:?}: {}",
            latency.as_millis(),
            self.election_timeout,
            advice(latency),
        ))
    }
}

/// Advises an election timeout of three times `latency`, as far as a member accepts one.
fn advice(latency: Duration) -> String {
    if latency > MAX_ELECTION_TIMEOUT / 2 {
        return "that is too slow for any --election-timeout".to_owned();
    }
    let timeout = (3 * latency).min(MAX_ELECTION_TIMEOUT);
    let seconds = timeout.as_secs_f64().ceil();
    format!("if that is normal, set --election-timeout to {seconds}s on all members")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warning(election_timeout_secs: u64, sync_millis: u64) -> Option<String> {
        let timing = MemberTiming {
            election_timeout: Duration::from_secs(election_timeout_secs),
            sync_latency: Some(Duration::from_millis(sync_millis)),
            disk_stalled: false,
            peers: Vec::new(),
        };
        timing.warning()
    }

    #[test]
    fn the_advised_election_timeout_is_one_that_a_member_accepts() {
        assert_eq!(warning(1, 500), None);
        for (timeout, sync, advice) in [
            (1, 600, "set --election-timeout to 2s"),
            (10, 25_000, "set --election-timeout to 60s"),
            (60, 31_000, "too slow for any --election-timeout"),
        ] {
            let warning = warning(timeout, sync).expect("the sync is slow");
            assert!(warning.contains(advice), "{warning}");
        }
    }
}
