//! Finds processes that have escaped the command's process group and outlive the command.
//!
//! `lockc run` does not wait for them: a daemon would hold the lock forever. So the lock does not
//! cover them, and `lockc run` prints a warning.

use std::fmt;

use rustix::process::{Pid, WaitOptions, getpid, wait};

use super::process::{self, Process};
use super::watchdog;

/// Processes that continue without the lock. Their parents have ended, so they are children of this
/// process.
#[derive(Debug)]
pub(super) struct LeftBehind(Vec<(Pid, Process)>);

impl LeftBehind {
    /// Finds the processes, once the command's group is gone. Reaps those that have exited.
    pub(super) fn find() -> Self {
        let is_any_left = loop {
            match wait(WaitOptions::NOHANG) {
                Ok(Some(_)) => {}
                Ok(None) => break true,
                Err(_) => break false,
            }
        };
        let this = Some(getpid());
        let is_one = |process: &Process| {
            process.parent == this && !process.is_zombie && process.name != watchdog::PROGRAM
        };
        let found = is_any_left.then(process::list).into_iter().flatten();
        Self(found.filter(|(_, process)| is_one(process)).collect())
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Display for LeftBehind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("left running without the lock, in a session or process group of its own: ")?;
        process::names(&self.0).fmt(f)
    }
}
