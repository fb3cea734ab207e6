//! The handle by which `lockc run` controls the watchdog.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe::{Receiver, Sender};
use tokio::time::{Instant, timeout_at};

use super::watch::{ENDS, READY};
use super::{PROGRAM, UnixSession, WatchdogCommand};
use crate::platform;

/// A watchdog. Dropping the handle kills and reaps it: the group must be gone by then.
#[derive(Debug)]
pub(in crate::lockc::run) struct Watchdog {
    pid: Pid,
    commands: Sender,
    reports: Receiver,
    /// The bytes of the reports that were read, and not returned yet.
    unread: Vec<u8>,
}

/// What a watchdog reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::lockc::run) enum Report {
    /// The deadline is near, and the group was asked to end.
    Ends,
    /// The job has started this session, which the watchdog is about to end.
    Session(UnixSession),
    /// The watchdog is gone.
    Gone,
}

impl Watchdog {
    /// Starts a watchdog, and waits until it is ready, up to the `deadline`.
    pub(in crate::lockc::run) async fn start(
        grace: Duration,
        deadline: Instant,
    ) -> io::Result<Self> {
        let child = Command::new(platform::this_program()?)
            .arg0(PROGRAM)
            .arg(humantime::format_duration(grace).to_string())
            .env_clear()
            .envs(platform::environment())
            // The watchdog runs in `/`, so that it does not keep a file system from being
            // unmounted.
            .current_dir("/")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()?;
        let pid = Pid::from_child(&child);
        let Child { stdin, stdout, .. } = child;
        let (Some(commands), Some(reports)) = (stdin, stdout) else {
            return Err(io::ErrorKind::BrokenPipe.into());
        };
        let mut watchdog = Self {
            pid,
            commands: Sender::from_owned_fd(OwnedFd::from(commands))?,
            reports: Receiver::from_owned_fd(OwnedFd::from(reports))?,
            unread: Vec::new(),
        };
        match timeout_at(deadline, watchdog.read_line()).await?? {
            line if line == READY => Ok(watchdog),
            _ => Err(io::ErrorKind::InvalidData.into()),
        }
    }

    /// Sends a command. It arrives even if this process is killed right after.
    pub(in crate::lockc::run) fn tell(&self, command: WatchdogCommand) {
        // Errors are ignored. A full pipe means that the watchdog is not running. A broken pipe
        // means that the watchdog is gone, which `report` returns. The write bypasses Tokio,
        // because the runtime may not have polled the pipe yet.
        let _ = rustix::io::write(&self.commands, format!("{command}\n").as_bytes());
    }

    /// Waits for its next report.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub(in crate::lockc::run) async fn report(&mut self) -> Report {
        while let Ok(line) = self.read_line().await {
            if let Some(report) = parse(&line) {
                return report;
            }
        }
        Report::Gone
    }

    /// Returns the reports that have arrived, except that the watchdog is gone.
    pub(in crate::lockc::run) fn pending_reports(&mut self) -> Vec<Report> {
        let mut bytes = [0; 4_096];
        // The read bypasses Tokio: if this process was stopped, the runtime has not polled the pipe
        // since.
        while let Ok(length @ 1..) = rustix::io::read(&self.reports, &mut bytes) {
            self.unread.extend(&bytes[..length]);
        }
        let lines = std::iter::from_fn(|| self.take_line());
        lines.filter_map(|line| parse(&line)).collect()
    }

    async fn read_line(&mut self) -> io::Result<String> {
        loop {
            if let Some(line) = self.take_line() {
                return Ok(line);
            }
            if self.reports.read_buf(&mut self.unread).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }

    fn take_line(&mut self) -> Option<String> {
        let end = self.unread.iter().position(|byte| *byte == b'\n')?;
        let line = self.unread.drain(..=end).take(end);
        Some(line.map(char::from).collect())
    }
}

fn parse(line: &str) -> Option<Report> {
    match line {
        ENDS => Some(Report::Ends),
        session => UnixSession::parse(session).map(Report::Session),
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        let ended = WaitIdOptions::EXITED;
        // Once the watchdog has been reaped, its process id may belong to another process. So the
        // signal is sent only if the id still belongs to a child of this process.
        let peek = ended | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        if waitid(WaitId::Pid(self.pid), peek).is_ok() {
            let _ = kill_process(self.pid, Signal::KILL);
            let _ = waitid(WaitId::Pid(self.pid), ended);
        }
    }
}
