//! Notices Ctrl-C while a job has the terminal.
//!
//! The terminal then signals only the job's process group, and a job that handles SIGINT may exit
//! with 0 halfway. So an idle child stands in that group, and dies of the signal.

use std::io;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Child, Command, ExitCode, Stdio};

use nix::sys::signal::{SigSet, Signal as KeySignal};
use rustix::process::{Pid, Signal};

use super::group::Group;
use crate::platform;

/// The name of this program as a sentinel.
pub(super) const PROGRAM: &str = "lock-sentinel";

/// A sentinel. It exits by itself when this is dropped.
#[derive(Debug)]
pub(super) struct Sentinel(Child);

impl Sentinel {
    pub(super) fn start(group: Group) -> io::Result<Self> {
        let mut command = Command::new(platform::this_program()?);
        command.arg0(PROGRAM).env_clear().stdin(Stdio::piped());
        command.stdout(Stdio::null()).stderr(Stdio::null());
        command.process_group(group.leader().as_raw_pid());
        command.spawn().map(Self)
    }

    pub(super) fn pid(&self) -> Pid {
        Pid::from_child(&self.0)
    }

    /// Ends a sentinel that was not reaped, and returns whether it had got SIGINT. The signal that
    /// comes first decides how a process dies, even if it has not run since.
    pub(super) fn was_interrupted(mut self) -> bool {
        let status = self.0.kill().and_then(|()| self.0.wait());
        status.is_ok_and(|it| it.signal() == Some(Signal::INT.as_raw()))
    }
}

/// Runs a sentinel, until SIGINT or the end of its stdin.
pub(super) fn stand() -> ExitCode {
    let mut others = SigSet::all();
    others.remove(KeySignal::SIGINT);
    let _ = others.thread_block();
    platform::set_process_name(c"lock-sentinel");
    let _ = io::copy(&mut io::stdin(), &mut io::sink());
    ExitCode::SUCCESS
}
