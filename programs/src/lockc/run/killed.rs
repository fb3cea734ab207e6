//! Names the processes that outlived their command, and were killed at the end of the grace period.
//!
//! Listing them before the kill would delay it, and the watchdog may kill them first. But
//! `lockc run` adopts them as their parents die, so it learns of each when it reaps the zombie.
//! A nested run is killed after its command, and may reap that itself, which then goes unnamed.

use std::fmt;
use std::time::Duration;

use rustix::process::Pid;

use super::process::{self, Process};

/// The processes that did not exit in time, and what would let them finish.
#[derive(Debug)]
pub(super) struct Killed {
    pub(super) processes: Vec<(Pid, Process)>,
    pub(super) grace: Duration,
}

impl fmt::Display for Killed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = process::names(&self.processes);
        let grace = humantime::format_duration(self.grace);
        write!(
            f,
            "killed {names}, which outlived the command by the grace period of {grace}; start the \
             work with `exec`, or set a longer --grace (at most half of --lease)"
        )
    }
}
