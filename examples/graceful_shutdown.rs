//! A replica of an hourly job that finishes its run before it exits on SIGTERM.
//!
//! Each line of its input is a Unix time, and stands for a tick of a scheduler. Its argument is the
//! job: a shell command, which gets the period as `$1`. With `lockd dev` in another terminal:
//!
//! ```text
//! date +%s | cargo run --locked --example graceful_shutdown 'sleep 10; echo "reported $1"'
//! ```
//!
//! The job runs in a process group of its own, which is killed when the job ends or loses its lock.
//! So it cannot read the terminal, and a command that leaves the group, as `timeout` does, runs on.
//! `lockc run` handles both.

use std::error::Error;
use std::process::Stdio;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{env, io, thread};

use lockservice::clerk::OnceGuard;
use lockservice::{Clerk, ClerkBuilder, Once};
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc::{Receiver, channel};

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn main() -> Result<(), Box<dyn Error>> {
    let clerk = ClerkBuilder::from_env()?.connect_lazily()?;
    serve(clerk, ticks()).await
}

async fn serve(clerk: Clerk, mut ticks: Receiver<SystemTime>) -> Result<(), Box<dyn Error>> {
    let mut sigterm = signal(SignalKind::terminate())?;
    let hourly = clerk.once_per("reports/hourly", Duration::from_hours(1));
    let hourly = hourly.timeout(Duration::from_mins(50));
    loop {
        let wait = async { Some(hourly.clone().at(ticks.recv().await?).begin().await) };
        let begun = tokio::select! {
            biased;
            _ = sigterm.recv() => None, // also a signal that came during the last run
            begun = wait => begun,
        };
        match begun {
            None => break,
            Some(Err(error)) => eprintln!("not run: {error}"),
            Some(Ok(Once::Done)) => {}
            Some(Ok(Once::Due(job))) => match job.with_guard(report).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => eprintln!("failed: {error}"),
                Err(error) => eprintln!("not recorded: {error}"),
            },
        }
    }
    clerk.close().await;
    Ok(())
}

/// Reads on a thread of its own, because a pending read of Tokio's `stdin` would block the exit.
fn ticks() -> Receiver<SystemTime> {
    let (sender, ticks) = channel(1);
    thread::spawn(move || {
        let lines = io::stdin().lines();
        let mut times = lines.map_while(|line| line.ok()?.parse().ok());
        times.try_for_each(|time| sender.blocking_send(UNIX_EPOCH + Duration::from_secs(time)))
    });
    ticks
}

async fn report(job: &OnceGuard) -> Result<(), Box<dyn Error + Send + Sync>> {
    let script = env::args().nth(1).ok_or("expected a shell command")?;
    let watchdog = start_watchdog()?;
    let group = watchdog.id().ok_or("the watchdog has ended")?;
    let mut shell = Command::new("sh");
    shell.process_group(group.try_into()?).stdin(Stdio::null());
    shell.args(["-c", &script, "report"]);
    shell.args(job.period().map(|period| period.to_string()));
    let status = shell.status().await?;
    if !status.success() {
        return Err(format!("the job has failed with {status}").into());
    }
    Ok(())
}

/// Starts a process group, whose leader kills it when the returned child is dropped or this process
/// dies: both close the leader's input. `kill_on_drop` would end a shell, but not its commands.
fn start_watchdog() -> io::Result<Child> {
    let mut shell = Command::new("sh");
    shell.args(["-c", "read -r line; kill -KILL 0"]);
    shell.process_group(0).stdin(Stdio::piped()).spawn()
}
