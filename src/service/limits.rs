//! The limits on a server's state, their usage, and mismatches between two servers.

use std::fmt;

use serde::{Deserialize, Serialize};

const MEBIBYTE: u64 = 1024 * 1024;

/// How large the state of a server may become. Either server of a pair may have to keep all of it,
/// so the smaller limits of the two apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct StateLimits {
    /// Sessions.
    pub clients: u64,
    /// Held locks and queue entries.
    pub locks: u64,
    /// The memory of the process, in bytes; none if there is no limit.
    pub memory: Option<u64>,
}

/// What counts against the limits of a server, in the units of those limits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LimitUsage {
    /// Sessions. Each 256 bytes of their names and addresses count as one more.
    pub clients: u64,
    /// Held locks, queue entries and retentions. An owned lock counts as two.
    pub locks: u64,
    /// Calls in flight.
    pub calls: u64,
}

/// The limits of two servers, where they differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DifferentLimits {
    /// Of the server that reports this.
    pub ours: StateLimits,
    /// Of the other one.
    pub theirs: StateLimits,
}

impl DifferentLimits {
    /// Names the options that differ, with the value at each of the two `places`.
    #[must_use]
    pub fn options(&self, places: [&str; 2]) -> String {
        let Self { ours, theirs } = self;
        let [here, there] = places;
        let options = [
            (
                "--max-clients",
                [ours, theirs].map(|it| it.clients.to_string()),
            ),
            ("--max-locks", [ours, theirs].map(|it| it.locks.to_string())),
            ("--max-memory", [ours, theirs].map(|it| size(it.memory))),
        ];
        let differing = options.iter().filter(|(_, [ours, theirs])| ours != theirs);
        let told: Vec<_> = differing
            .map(|(option, [ours, theirs])| {
                format!("{option} is {ours} {here} and {theirs} {there}")
            })
            .collect();
        told.join(", ")
    }
}

impl fmt::Display for DifferentLimits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the limits of the two servers differ, and the smaller ones apply: {}. \
             Start both servers with the same",
            self.options(["here", "there"])
        )
    }
}

fn size(memory: Option<u64>) -> String {
    match memory {
        None => "none".to_owned(),
        Some(bytes) if bytes % MEBIBYTE == 0 => format!("{}MiB", bytes / MEBIBYTE),
        Some(bytes) => format!("{bytes}B"),
    }
}
