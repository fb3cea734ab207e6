//! A way that runs a command under its lock: `lockc run`, `lock.sh` and the recipes.
//!
//! The command is this program, as the [work](crate::child). It takes its orders on a socket, whose
//! end shows that it has exited, whatever became of its parents.

use std::env::current_exe;
use std::fs;
use std::future::pending;
use std::os::unix::fs::symlink;
use std::process::ExitStatus;
use std::time::Duration;

use lockservice_test_support::wait::{Verdict, ensure};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::{UnixListener, UnixStream};

use super::{Launcher, Link};
use crate::child::{ROLE, SOCKET, WORK};
use crate::protocol::{Order, Report};
use crate::recipes;

/// The connection of the work, while that runs.
#[derive(Default)]
struct Work(Option<Lines<BufReader<UnixStream>>>);

/// Runs the script until both it and its work have exited.
pub(super) async fn attempt(
    shell: &str,
    script: &str,
    limit: Option<Duration>,
    launcher: &Launcher,
    link: &mut Link,
) -> Verdict<Report> {
    let listener = install(launcher)?;
    let mut command = launcher.command(shell);
    command.args(["-c", script]).env(ROLE, WORK);
    // The limit is rounded up to whole seconds, which every way of locking accepts.
    command.envs(limit.map(|it| ("CONTRACT_WAIT", it.as_millis().div_ceil(1_000).to_string())));
    let mut process = launcher.spawn(&mut command)?;
    let mut work = Work::default();
    let mut status: Option<ExitStatus> = None;
    let mut has_begun = false;
    loop {
        if let (Some(status), None) = (status, &work.0) {
            let report = report_of(status, has_begun, launcher);
            let is_lost_with_1 = report == Report::Lost && status.code() == Some(1);
            ensure!(
                !is_lost_with_1 || script.contains("lockc release"),
                "expected the exit code 75 for a loss, found 1"
            );
            return Ok(if process.is_terminated {
                Report::Cancelled
            } else {
                report
            });
        }
        tokio::select! {
            biased;
            accepted = listener.accept() => {
                work = Work(Some(BufReader::new(accepted?.0).lines()));
                has_begun = true;
            }
            report = work.report() => match report {
                // The work delays its exit only if the test itself has sent SIGTERM. Otherwise the
                // work is told to stop at once.
                Report::Running if !process.is_terminated => work.tell(Order::Release).await,
                report => link.say(report),
            },
            exited = process.exited(), if status.is_none() => status = Some(exited?),
            order = link.order() => match order {
                Order::Terminate | Order::Kill => process.signal(order),
                Order::Check if work.0.is_none() => link.say(Report::Idle),
                _ => work.tell(order).await,
            },
        }
    }
}

/// Creates the commands that scripts run, and the socket.
fn install(launcher: &Launcher) -> Verdict<UnixListener> {
    let socket = launcher.path().join(SOCKET);
    if fs::remove_file(&socket).is_err() {
        for name in recipes::WORK.into_iter().chain([recipes::STEP, WORK]) {
            symlink(current_exe()?, launcher.path().join(name))?;
        }
    }
    Ok(UnixListener::bind(socket)?)
}

/// Translates the exit code of `lockc`, or of a script around it, into a report.
pub(super) fn report_of(status: ExitStatus, has_begun: bool, launcher: &Launcher) -> Report {
    let why = || format!("{status}: {}", launcher.stderr());
    match (status.code(), has_begun) {
        (Some(0), true) => Report::Released,
        (Some(1 | 75), true) => Report::Lost,
        // After a loss, `lock.sh` ends its command by a signal, and exits with the command's
        // status.
        (Some(128..), true) if launcher.stderr().contains("the lock was lost") => Report::Lost,
        (Some(69), _) => Report::Unavailable(why()),
        // `lock.sh` exits with 1 for all its own failures, so only stderr tells them apart.
        (Some(1), false) => match launcher.stderr().rsplit_once("lock.sh: ") {
            Some((_, why)) if why.starts_with("no server") => Report::Unavailable(why.to_owned()),
            Some((_, why)) if !why.contains("\"held\"") => Report::Failed(why.to_owned()),
            _ => Report::Busy,
        },
        _ => Report::Failed(why()),
    }
}

impl Work {
    /// Returns `Idle` when the work exits, which answers a check that it has not read. Cancel safe.
    async fn report(&mut self) -> Report {
        let Some(lines) = &mut self.0 else {
            return pending().await;
        };
        if let Ok(Some(line)) = lines.next_line().await {
            return Report::parse(&line);
        }
        self.0 = None;
        Report::Idle
    }

    async fn tell(&mut self, order: Order) {
        if let Some(lines) = &mut self.0 {
            // The write fails if the work has exited, which the next read detects.
            let _ = lines
                .get_mut()
                .write_all(format!("{order}\n").as_bytes())
                .await;
        }
    }
}
