//! A running program, with its stdin and outputs.

use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::io::{
    AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader,
};
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};
use tokio::time::timeout;

/// Longer than any step takes, even on a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_mins(1);

/// Killed when dropped.
pub(crate) struct Program {
    pub(crate) child: Child,
    stdin: Option<ChildStdin>,
    stdout: BufReader<ChildStdout>,
    pub(crate) stderr: BufReader<ChildStderr>,
}

impl Program {
    pub(crate) fn start(mut command: Command) -> Self {
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .expect("it starts");
        Self {
            stdin: child.stdin.take(),
            stdout: BufReader::new(child.stdout.take().expect("a pipe")),
            stderr: BufReader::new(child.stderr.take().expect("a pipe")),
            child,
        }
    }

    pub(crate) async fn tell(&mut self, line: &str) {
        let stdin = self.stdin.as_mut().expect("it is open");
        let line = format!("{line}\n");
        stdin.write_all(line.as_bytes()).await.expect("it listens");
    }

    /// Closes its stdin.
    pub(crate) fn close_stdin(&mut self) {
        self.stdin = None;
    }

    /// Returns the next line of stdout.
    pub(crate) async fn line(&mut self) -> String {
        next_line(&mut self.stdout).await
    }

    /// Returns the rest of stdout and stderr, when both have ended.
    pub(crate) async fn rest(&mut self) -> (String, String) {
        let mut out = String::new();
        let mut err = String::new();
        let read = async {
            self.stdout.read_to_string(&mut out).await.expect("text");
            self.stderr.read_to_string(&mut err).await.expect("text");
        };
        timeout(TIMEOUT, read).await.expect("it ends in time");
        (out, err)
    }

    pub(crate) fn pid(&self) -> Pid {
        let id = self.child.id().expect("it runs");
        Pid::from_raw(id.try_into().expect("a number")).expect("not zero")
    }

    pub(crate) fn send(&self, signal: Signal) {
        kill_process(self.pid(), signal).expect("it can be signalled");
    }

    /// Waits until it has ended.
    pub(crate) async fn exited(&mut self) -> ExitStatus {
        let status = timeout(TIMEOUT, self.child.wait()).await;
        status.expect("it ends in time").expect("it is ours")
    }

    /// Writes a line to its stdin, and returns the answer.
    pub(crate) async fn answer(&mut self, line: &str) -> String {
        self.tell(line).await;
        self.line().await
    }

    /// Returns the next line of stderr.
    pub(crate) async fn complaint(&mut self) -> String {
        next_line(&mut self.stderr).await
    }

    /// Closes its stdin, and waits until it ends.
    pub(crate) async fn ended(mut self) -> Ended {
        self.close_stdin();
        let (stdout, stderr) = self.rest().await;
        Ended {
            code: self.exited().await.code(),
            stdout,
            stderr,
        }
    }
}

/// The result of a program.
#[derive(Debug)]
pub(crate) struct Ended {
    pub(crate) code: Option<i32>,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Ended {
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// Returns the words of each line of stdout.
    pub(crate) fn words(&self) -> Vec<Vec<&str>> {
        let lines = self.stdout.lines();
        lines
            .map(|line| line.split_whitespace().collect())
            .collect()
    }
}

/// Returns the next line of a stream that has not ended.
pub(crate) async fn next_line(stream: &mut (impl AsyncBufRead + Unpin)) -> String {
    let mut line = String::new();
    let read = timeout(TIMEOUT, stream.read_line(&mut line)).await;
    let length = read.expect("it speaks in time").expect("it is text");
    assert!(length > 0, "it has ended");
    line.truncate(line.trim_end().len());
    line
}
