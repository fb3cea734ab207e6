//! What the test and its drivers say to each other, as lines of JSON.
//!
//! A line on a driver's stdin is an array of [`Request`]s, which it starts in that order, all at
//! once. A line on its stdout is a [`Report`]. A driver draws nothing and judges nothing, and it
//! exits at the end of stdin. At an empty line, it ends as an ordinary program does, with all the
//! cleanup of its library.
//!
//! The *work* under a lock only waits. It asks its guard whether the lock is held when it begins,
//! every [`CHECK_INTERVAL`], and when it ends. Work on a thread stops if not. Async work goes on
//! until the library interrupts it, so that a missing notification shows.

use std::collections::BTreeMap;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

use crate::ways::Way;

/// The default lease, which all drivers use.
pub(crate) const LEASE: Duration = Duration::from_secs(10);

pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// A file in the drivers' directory. Once it is gone, all work ends at its next check.
pub(crate) const RUNNING: &str = "running";

/// A reading of `CLOCK_MONOTONIC`, which all processes share. Reports have it in microseconds.
pub(crate) type Time = Duration;

pub(crate) fn now() -> Time {
    let time = clock_gettime(ClockId::Monotonic);
    time.try_into().expect("the clock is not negative")
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) id: usize,
    pub(crate) way: Way,
    pub(crate) names: Vec<String>,
    pub(crate) shared: bool,
    /// The key of a job.
    pub(crate) key: String,
    /// The time limit of the wait.
    pub(crate) wait_ms: Option<u64>,
    /// When the caller is cancelled, whether it waits, works or releases.
    pub(crate) cancel_ms: Option<u64>,
    pub(crate) at_most_ms: Option<u64>,
    pub(crate) work_ms: u64,
    /// A file that replaces [`RUNNING`], for a batch and for work in Rust.
    pub(crate) running: Option<String>,
    pub(crate) conduct: Conduct,
}

impl Request {
    pub(crate) fn new(way: Way, name: &str, work_ms: u64) -> Self {
        Self {
            way,
            names: vec![name.to_owned()],
            work_ms,
            ..Self::default()
        }
    }
}

/// How the work behaves.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Conduct {
    #[default]
    Succeed,
    /// At its end, it panics, raises, throws or exits with an error.
    Panic,
    /// It blocks its thread, keeps the GIL, or ignores SIGTERM.
    Hang,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) id: usize,
    pub(crate) at: u64,
    pub(crate) event: Event,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Event {
    /// The driver calls the library next.
    Asked,
    /// The work begins, with these tokens by name. They are text, for JavaScript's sake.
    Began(BTreeMap<String, String>),
    /// The work has ended, and the lock is not released yet.
    Ended {
        /// The time just *before* the last check that found the lock held. No delay of the process
        /// can make that claim wrong.
        held: Option<u64>,
        /// Whether the last check found the lock lost.
        told: bool,
        /// Whether the work reached its end, and succeeded.
        succeeded: bool,
    },
    /// The library has returned.
    Finished(Outcome),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Outcome {
    Done,
    /// The job has succeeded before.
    Skipped,
    /// The time limit has ended the wait.
    Busy,
    /// The caller was cancelled, has panicked as requested, or has abandoned its generator.
    GaveUp,
    Lost(String),
    Unavailable(String),
    /// An error that no fault explains.
    Unexpected(String),
    /// The test has killed the driver.
    Killed,
}
