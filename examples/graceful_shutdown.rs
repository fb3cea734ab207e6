//! A replica of an hourly job that finishes its run before it exits on SIGTERM.
//!
//! Each line of its input is a Unix time, and stands for a tick of a scheduler. The job asks a
//! service for the hour's report, and waits until that replies `done`. With `lockd dev` running,
//! play that service in another terminal:
//!
//! ```text
//! nc -klU reports.sock
//! date +%s | cargo run --locked --example graceful_shutdown reports.sock
//! ```
//!
//! To run a command under a lock, use `lockc run`, which also ends the command's processes.

use std::error::Error;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{env, io, thread};

use lockservice::clerk::OnceGuard;
use lockservice::{Clerk, ClerkBuilder, Once};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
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

/// A lost lock drops this future, but does not recall its request. So the request has the token.
async fn report(job: &OnceGuard) -> Result<(), Box<dyn Error + Send + Sync>> {
    let socket = env::args().nth(1).ok_or("expected the service's socket")?;
    let period = job.period().ok_or("the job has no period")?;
    let mut service = UnixStream::connect(socket).await?;
    let request = format!("{period} {}\n", job.token());
    service.write_all(request.as_bytes()).await?;
    let reply = BufReader::new(service).lines().next_line().await?;
    match reply.as_deref() {
        Some("done") => Ok(()),
        other => Err(format!("expected `done`, but the service replied {other:?}").into()),
    }
}
