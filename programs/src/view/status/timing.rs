//! The latencies that a member measures.

use std::collections::BTreeMap;

use serde::Serialize;

use lockservice::clerk::MemberTiming;

/// The rows of the table.
pub(super) const ROWS: [&str; 2] = ["round trips", "disk sync"];

/// Field names are a contract.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Timing {
    election_timeout_seconds: f64,
    /// By the id of each other member; none while it does not reply.
    round_trip_seconds: BTreeMap<String, Option<f64>>,
    sync_seconds: Option<f64>,
    disk_stalled: bool,
    pub(super) warning: Option<String>,
}

impl Timing {
    pub(super) fn new(timing: &MemberTiming) -> Self {
        let peers = timing.peers.iter().map(|peer| {
            let round_trip = peer.round_trip.map(|it| it.as_secs_f64());
            (peer.member.to_string(), round_trip)
        });
        Self {
            election_timeout_seconds: timing.election_timeout.as_secs_f64(),
            round_trip_seconds: peers.collect(),
            sync_seconds: timing.sync_latency.map(|it| it.as_secs_f64()),
            disk_stalled: timing.disk_stalled,
            warning: timing.warning(),
        }
    }

    /// In the order of [`ROWS`].
    pub(super) fn cells(timing: Option<&Self>) -> [String; ROWS.len()] {
        let round_trips = timing.iter().flat_map(|it| it.round_trip_seconds.values());
        let sync = match timing {
            Some(timing) if timing.disk_stalled => "stalled".to_owned(),
            _ => range(timing.iter().filter_map(|it| it.sync_seconds)),
        };
        [range(round_trips.flatten().copied()), sync]
    }
}

/// From the shortest to the longest, in milliseconds.
fn range(seconds: impl Iterator<Item = f64>) -> String {
    let all: Vec<_> = seconds.collect();
    let millis = |seconds: f64| format!("{:.*}", usize::from(seconds < 0.01), seconds * 1e3);
    let ends = [f64::min, f64::max].map(|end| all.iter().copied().reduce(end).map(millis));
    match ends {
        [Some(least), Some(most)] if least != most => format!("{least}-{most} ms"),
        [Some(only), _] => format!("{only} ms"),
        _ => "-".to_owned(),
    }
}
