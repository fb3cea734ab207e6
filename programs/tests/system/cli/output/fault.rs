//! Faults of an output, and programs whose output has one.

use std::fs::File;
use std::io::{PipeReader, Write as _, pipe};
use std::process::Stdio;
use std::time::Duration;

use rustix::io::ioctl_fionbio;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, ChildStdin, Command};
use tokio::time::timeout;

/// Longer than any step takes, even on a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_mins(1);

/// The error of a write with [`Fault::Full`].
pub(crate) const FULL: &str = if cfg!(target_os = "linux") {
    "No space left on device (os error 28)"
} else {
    "Bad file descriptor (os error 9)"
};

/// What is wrong with an output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    Closed,
    /// A full disk. Only Linux has a device for that; elsewhere, the output is open for reading.
    Full,
    /// A pipe that is full, and that nobody reads.
    Blocked,
    ReaderGone,
}

impl Fault {
    pub(crate) const ALL: [Self; 4] = [Self::Closed, Self::Full, Self::Blocked, Self::ReaderGone];
}

/// The output that has the fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Which {
    Stdout,
    Stderr,
}

/// An output with a fault, and the other end of its pipe.
pub(crate) struct Output {
    pub(crate) stdio: Stdio,
    pub(crate) reader: Option<PipeReader>,
}

impl Output {
    pub(crate) fn new(fault: Fault) -> Self {
        let (reader, mut writer) = pipe().expect("a pipe");
        match fault {
            // The shell that starts the program closes this descriptor.
            Fault::Closed => Self {
                stdio: Stdio::null(),
                reader: None,
            },
            Fault::Full => Self {
                stdio: if cfg!(target_os = "linux") {
                    File::options().write(true).open("/dev/full")
                } else {
                    File::open("/dev/null")
                }
                .expect("there is one")
                .into(),
                reader: None,
            },
            Fault::Blocked => {
                ioctl_fionbio(&writer, true).expect("it is a pipe");
                while writer.write(&[b'.'; 512]).is_ok() {}
                ioctl_fionbio(&writer, false).expect("it is a pipe");
                Self {
                    stdio: writer.into(),
                    reader: Some(reader),
                }
            }
            Fault::ReaderGone => Self {
                stdio: writer.into(),
                reader: None,
            },
        }
    }
}

/// A program that has an output with a fault. It is killed when this is dropped.
pub(crate) struct Faulty {
    pub(crate) child: Child,
    /// Open until this is dropped.
    pub(crate) stdin: ChildStdin,
    pub(crate) reader: Option<PipeReader>,
}

impl Faulty {
    /// Starts `program` with the fault on one output, and with `other` as its other output.
    pub(crate) fn start(
        program: &str,
        args: &[&str],
        servers: &str,
        (which, fault): (Which, Fault),
        other: Stdio,
    ) -> Self {
        let script = match (fault, which) {
            (Fault::Closed, Which::Stdout) => "exec \"$0\" \"$@\" >&-",
            (Fault::Closed, Which::Stderr) => "exec \"$0\" \"$@\" 2>&-",
            _ => "exec \"$0\" \"$@\"",
        };
        let mut command = Command::new("sh");
        command.args(["-c", script, program]).args(args);
        command.env_clear().env("LOCK_SERVERS", servers);
        command.stdin(Stdio::piped()).kill_on_drop(true);
        let Output { stdio, reader } = Output::new(fault);
        match which {
            Which::Stdout => command.stdout(stdio).stderr(other),
            Which::Stderr => command.stderr(stdio).stdout(other),
        };
        let mut child = command.spawn().expect("there is a shell");
        Self {
            stdin: child.stdin.take().expect("a pipe"),
            child,
            reader,
        }
    }

    pub(crate) fn send(&self, signal: Signal) {
        let id = self.child.id().expect("it runs");
        let pid = Pid::from_raw(id.try_into().expect("a number")).expect("not zero");
        kill_process(pid, signal).expect("it can be signalled");
    }

    /// Returns the first line of stdout, and closes the reader.
    pub(crate) async fn first_line(&mut self) -> String {
        let stdout = self.child.stdout.take().expect("a pipe");
        let line = timeout(TIMEOUT, BufReader::new(stdout).lines().next_line()).await;
        let line = line.expect("it answers in time").expect("it is text");
        line.expect("a line")
    }

    /// Waits for its exit code.
    pub(crate) async fn code(&mut self) -> Option<i32> {
        let status = timeout(TIMEOUT, self.child.wait()).await;
        let status = status.expect("it ends in time").expect("it is ours");
        status.code()
    }

    /// Closes its stdin. Returns its exit code, and what it wrote to the other output.
    pub(crate) async fn ended(self) -> (Option<i32>, String) {
        drop(self.stdin);
        let output = timeout(TIMEOUT, self.child.wait_with_output()).await;
        let output = output.expect("it ends in time").expect("it is ours");
        let written = [output.stdout, output.stderr].concat();
        let written = String::from_utf8(written).expect("it is text");
        (output.status.code(), written)
    }
}
