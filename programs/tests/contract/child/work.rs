//! The command that a script runs under its lock.
//!
//! After SIGTERM it says `running`, and goes on until it is told to release. It always exits with
//! 0, so that only the way can report a loss. Work that hangs ignores SIGTERM.

use std::env::{args, current_exe};
use std::io::{self, BufRead as _};
use std::process::{Command, ExitCode, Stdio};

use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};

use super::{hangs, name};
use crate::protocol::{Order, Report};
use crate::{recipes, variable};

/// The file in the working directory at which the table listens.
pub(crate) const SOCKET: &str = "socket";

const NESTING: &str = "CONTRACT_NESTING";

/// The work runs under timeout(1), which makes a process group.
pub(crate) const IN_SUBGROUP: &str = "subgroup";

/// The work runs in a child, and the command exits without it.
pub(crate) const IN_BACKGROUND: &str = "background";

pub(super) fn run() -> ExitCode {
    let done = match variable(NESTING).as_deref() {
        _ if args().next().is_some_and(|it| it.ends_with(recipes::STEP)) => Ok(()),
        Some(IN_SUBGROUP) => in_subgroup(),
        Some(_) => in_background(),
        None => {
            let runtime = Builder::new_current_thread().enable_all().build();
            runtime.and_then(|runtime| runtime.block_on(work()))
        }
    };
    // An error means that the cell has ended.
    done.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

fn in_subgroup() -> io::Result<()> {
    let mut timeout = Command::new("timeout");
    timeout.arg("1h").arg(current_exe()?).env_remove(NESTING);
    timeout.status().map(drop)
}

fn in_background() -> io::Result<()> {
    let mut child = Command::new(current_exe()?);
    let child = child.env_remove(NESTING).stdout(Stdio::piped()).spawn()?;
    let mut stdout = io::BufReader::new(child.stdout.expect("a pipe"));
    stdout.read_line(&mut String::new()).map(drop)
}

async fn work() -> io::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let (orders, mut reports) = UnixStream::connect(SOCKET).await?.into_split();
    let mut orders = BufReader::new(orders).lines();
    let mut say = async |report| reports.write_all(format!("{report}\n").as_bytes()).await;
    say(Report::Held(
        variable("LOCK_TOKEN").and_then(|it| it.parse().ok()),
    ))
    .await?;
    // The empty line tells the parent in `in_background` that the work has begun.
    println!();
    let mut is_told = false;
    loop {
        let report = tokio::select! {
            biased;
            _ = terminate.recv(), if !is_told && !hangs() => Report::Running,
            line = orders.next_line() => match line?.as_deref().map(Order::parse) {
                Some(Order::Check) if is_told => Report::Idle,
                Some(Order::Check) => Report::Working,
                Some(Order::Again) => again().await?,
                _ => return Ok(()),
            },
        };
        is_told |= report == Report::Running;
        say(report).await?;
    }
}

async fn again() -> io::Result<Report> {
    let mut lockc = tokio::process::Command::new("lockc");
    let output = lockc.args(["run", &name(), "--", "true"]).output().await?;
    let said = String::from_utf8_lossy(&output.stderr).replace('\n', " ");
    Ok(if said.contains("wait for itself") {
        Report::Warned
    } else {
        Report::Failed(said)
    })
}
