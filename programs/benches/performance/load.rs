//! The loads that clients put on a server.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// How many clients call, and how many calls each has in flight. Written as `IN_FLIGHTxCLIENTS`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Load {
    pub(crate) in_flight: usize,
    pub(crate) clients: usize,
}

pub(crate) const fn load(in_flight: usize, clients: usize) -> Load {
    Load { in_flight, clients }
}

/// The loads of the table.
pub(crate) const TABULATED: [Load; 6] = [
    load(1, 1),
    load(8, 1),
    load(64, 1),
    load(256, 1),
    load(1, 8),
    load(1, 64),
];

/// Loads between these, for the picture of latency against load.
pub(crate) const BETWEEN: [Load; 5] = [
    load(2, 1),
    load(4, 1),
    load(16, 1),
    load(32, 1),
    load(128, 1),
];

/// The loads of one client, from light to heavy.
pub(crate) fn one_client() -> Vec<Load> {
    let all = TABULATED.into_iter().chain(BETWEEN);
    let mut loads: Vec<_> = all.filter(|load| load.clients == 1).collect();
    loads.sort_by_key(|load| load.in_flight);
    loads
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}x{}", self.in_flight, self.clients)
    }
}

impl FromStr for Load {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parsed = text.split_once('x').and_then(|(in_flight, clients)| {
            Some(load(in_flight.parse().ok()?, clients.parse().ok()?))
        });
        parsed.ok_or_else(|| format!("`{text}` is not IN_FLIGHTxCLIENTS"))
    }
}
