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
use super::{PROGRAM, WatchdogCommand};
use crate::platform;

/// A watchdog. Dropping the handle kills and reaps it: the group must be gone by then.
#[derive(Debug)]
pub(in crate::lockc::run) struct Watchdog {
    pid: Pid,
    commands: Sender,
    reports: Receiver,
}

/// What a watchdog reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::lockc::run) enum Report {
    /// The deadline is near, and the group was asked to end.
    Ends,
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
        };
        match timeout_at(deadline, watchdog.reports.read_u8()).await? {
            Ok(READY) => Ok(watchdog),
            Ok(_) => Err(io::ErrorKind::InvalidData.into()),
            Err(error) => Err(error),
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
    /// Safe: a report is one byte.
    pub(in crate::lockc::run) async fn report(&mut self) -> Report {
        loop {
            match self.reports.read_u8().await {
                Ok(ENDS) => return Report::Ends,
                Ok(_) => {}
                Err(_) => return Report::Gone,
            }
        }
    }

    /// Whether the watchdog has asked the group to end because the deadline was near.
    pub(in crate::lockc::run) fn has_ended_it(&self) -> bool {
        let mut reports = [0; 64];
        // The read bypasses Tokio: if this process was stopped, the runtime has not polled the pipe
        // since.
        let length = rustix::io::read(&self.reports, &mut reports).unwrap_or(0);
        reports[..length].contains(&ENDS)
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
