//! How a run ended: a note that a holder sends with its release, for the history.
//!
//! No state and no answer depends on a note, so any hop may drop it. It has no text, because an
//! error's message may hold secrets.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::types::Seq;

/// How a job, or the command of `lockc run`, ended, as its client has reported it.
// A server of version 20 cannot read a new variant in a request, so one needs a new version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RunOutcome {
    /// The command exited with 0, or the job's success was recorded.
    Succeeded,
    /// The job returned an error or panicked, or its success was not recorded.
    Failed,
    /// The command exited with this code, which is not 0.
    ExitCode(u8),
    /// The command died of the signal with this number, which `lockc run` had not passed on.
    Signal(u8),
    /// The run reached its [`at_most`](crate::clerk::LockRequest::at_most) limit.
    AtMost,
    /// The run was cancelled, or its program was asked to stop.
    Stopped,
    /// The client took its lock for lost, as in an outage, and released it afterwards.
    Lost,
}

impl RunOutcome {
    /// Its name in JSON: `succeeded`, `failed`, `at_most`, `stopped` or `lost`. An exit code and a
    /// signal are `failed`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Succeeded => "succeeded",
            Self::Failed | Self::ExitCode(_) | Self::Signal(_) => "failed",
            Self::AtMost => "at_most",
            Self::Stopped => "stopped",
            Self::Lost => "lost",
        }
    }

    /// The exit code of a command that has failed with one.
    #[must_use]
    pub const fn exit_code(self) -> Option<u8> {
        if let Self::ExitCode(code) = self {
            return Some(code);
        }
        None
    }

    /// The number of the signal that a command has died of.
    #[must_use]
    pub const fn signal(self) -> Option<u8> {
        if let Self::Signal(signal) = self {
            return Some(signal);
        }
        None
    }
}

/// As [`RunOutcome::as_str`], or `exit 3`, or `signal 9`.
impl fmt::Display for RunOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.exit_code(), self.signal()) {
            (Some(code), _) => f.pad(&format!("exit {code}")),
            (_, Some(signal)) => f.pad(&format!("signal {signal}")),
            _ => f.pad(self.as_str()),
        }
    }
}

/// What a holder reports of its grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RunNote {
    /// How the work under the lock ended.
    pub outcome: RunOutcome,
    /// Whether that work was a job that runs once for a key or period.
    pub is_job: bool,
}

impl RunNote {
    /// The note of a job's run.
    #[must_use]
    pub const fn of_job(outcome: RunOutcome) -> Self {
        let is_job = true;
        Self { outcome, is_job }
    }
}

/// The notes of the grants that end with a session.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RunNotes {
    /// One note for all of them, as an HTTP client knows no numbers of calls.
    All(RunNote),
    /// By the calls that acquired.
    Each(BTreeMap<Seq, RunNote>),
}

impl RunNotes {
    /// The most bytes that a call's number and its note take on the wire.
    const ENTRY_BYTES: usize = 13;

    /// The most notes that a clerk sends. 256: they fit into a request.
    pub(crate) const MAX: usize = 256;

    /// The note for the grant of the call `acquired`.
    #[cfg(feature = "server")]
    pub(crate) fn of(&self, acquired: Seq) -> Option<RunNote> {
        match self {
            Self::All(note) => Some(*note),
            Self::Each(notes) => notes.get(&acquired).copied(),
        }
    }

    /// An upper bound of the size on the wire, in bytes.
    #[must_use]
    pub fn max_encoded_bytes(&self) -> usize {
        match self {
            Self::All(_) => Self::ENTRY_BYTES,
            Self::Each(notes) => Self::ENTRY_BYTES * (1 + notes.len()),
        }
    }
}
