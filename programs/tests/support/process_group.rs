//! A driver of the contract's table or of the stress test, with all the processes that it starts.

use std::env::vars_os;
use std::ffi::OsStr;
use std::io;
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

pub type OutputLines = Lines<BufReader<ChildStdout>>;

/// Returns a command that inherits none of the user's `LOCK_` variables.
pub fn clean_command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in vars_os().filter(|it| it.0.as_encoded_bytes().starts_with(b"LOCK_")) {
        command.env_remove(name);
    }
    command
}

/// A process group, which is killed when this is dropped.
pub struct ProcessGroup {
    pub leader: Child,
}

impl ProcessGroup {
    /// Starts `command` in a new group, with pipes for its input and output.
    pub fn spawn(command: &mut Command) -> io::Result<(Self, ChildStdin, OutputLines)> {
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut leader = command.process_group(0).spawn()?;
        let stdin = leader.stdin.take().expect("a pipe");
        let stdout = leader.stdout.take().expect("a pipe");
        Ok((Self { leader }, stdin, BufReader::new(stdout).lines()))
    }

    /// Does nothing once the leader has been reaped, as its id may belong to another group by then.
    pub fn signal(&self, signal: Signal) {
        let id = self.leader.id();
        if let Some(group) = id.and_then(|id| Pid::from_raw(id.cast_signed())) {
            let _ = kill_process_group(group, signal);
        }
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
    }
}
