//! `lockc run`: runs a command while it holds a lock, and never without it.
//!
//! ```text
//! lockc run ----- commands, at last EOF ----> watchdog
//!     |                                         :
//!     | its child                               : SIGTERM, SIGKILL, in time
//!     v                                         v
//! the command, leader of a process group with all that it starts
//! ```
//! `lockc run` or its watchdog may be killed, stopped, or hang: the other one ends the command
//! before the lease can end. Processes that leave the command's group are not covered.

mod acquire;
mod group;
mod launch;
mod left;
mod options;
mod process;
mod signals;
mod supervise;
mod terminal;
mod waiting;
mod watchdog;

use std::env;
use std::fs;
use std::io;
use std::process::ExitCode;
use std::time::Duration;

use rustix::process::Signal;
use tokio::time::Instant;

pub(super) use self::options::{GRACE_IN_LEASE, RunOptions};
pub(super) use self::signals::note_ignored as note_ignored_signals;

use self::acquire::{acquire, held_around};
use self::options::{GraceError, NoNameError, Terms};
use self::signals::{Signals, stop_job};
use self::supervise::{Cut, Ended, supervise};
use crate::cluster::Cluster;
use crate::death::SignalDeath;
use crate::environment::parse;
use crate::exit::{self, Exit, complain};
use crate::lockc::lazy_client::Failure;
use crate::lockc::nesting;
use crate::lockc::session_name::session_name;
use crate::output::stderr;
use crate::platform;
use lockservice::clerk::{Clerk, ReleaseError};
use lockservice::types::{LockName, SessionId};

/// Runs the watchdog or a command, if a `lockc run` has started this program for that.
pub(super) fn help() -> Option<ExitCode> {
    match env::args_os().next()?.to_str()? {
        watchdog::PROGRAM => Some(exit::main("lockc", parse, watchdog::watch)),
        launch::PROGRAM => Some(exit::main("lockc", parse, launch::become_command)),
        _ => None,
    }
}

/// Why a command did not run, or was ended early.
#[derive(Debug, thiserror::Error)]
enum Unfinished {
    #[error(transparent)]
    Grace(#[from] GraceError),
    #[error(transparent)]
    NoName(#[from] NoNameError),
    #[error("--weight {weight} must not exceed --permits {permits}")]
    Overweight { weight: u32, permits: u32 },
    #[error(transparent)]
    NoLock(#[from] Failure),
    #[error("not run: the lock was granted, but --at-least was not confirmed: {0}")]
    NotRetained(Failure),
    #[error("{name} is held around this command, by session {holder}: it would wait for itself")]
    WaitsForItself { name: LockName, holder: SessionId },
    #[error("lockc run needs /proc, which is not mounted here")]
    NoProc,
    #[error("cannot supervise the command: {0}")]
    System(#[from] io::Error),
    #[error("the command was ended: {0}")]
    CutShort(#[from] Cut),
    #[error("the lock was lost while the command ran: {0}")]
    Lost(ReleaseError),
}

impl Unfinished {
    const fn exit(&self) -> Exit {
        match self {
            Self::Grace(_)
            | Self::NoName(_)
            | Self::Overweight { .. }
            | Self::WaitsForItself { .. } => Exit::Usage,
            Self::NoLock(failure) | Self::NotRetained(failure) => failure.exit(),
            Self::NoProc | Self::System(_) | Self::CutShort(Cut::NoWatchdog(_)) => Exit::Internal,
            Self::CutShort(_) | Self::Lost(_) => Exit::Lost,
        }
    }
}

/// Runs a command under a lock, and ends as the command does.
pub(super) async fn run(cluster: &Cluster, timeout: Duration, options: RunOptions) -> Exit {
    match connect_and_run(cluster, timeout, &options).await {
        Ok(exit) => exit,
        Err(unfinished) => {
            complain("lockc", &unfinished);
            unfinished.exit()
        }
    }
}

async fn connect_and_run(
    cluster: &Cluster,
    timeout: Duration,
    options: &RunOptions,
) -> Result<Exit, Unfinished> {
    options.check_name(env::args_os())?;
    let terms = options.terms()?;
    let (weight, permits) = (options.weight(), options.mode().most_holders());
    if weight > permits {
        return Err(Unfinished::Overweight { weight, permits });
    }
    if fs::symlink_metadata(platform::this_program()?).is_err() {
        return Err(Unfinished::NoProc);
    }
    let mut signals = Signals::catch()?;
    let begun = Instant::now();
    let mut builder = cluster
        .clerk()
        .timeout(timeout)
        .lease(terms.lease)
        .name(session_name(cluster, &options.command[0]));
    if let Some(outer) = options.outer() {
        builder = builder.inside(outer);
    }
    // It needs no session but the one with the lease.
    let clerk = builder.connect_lazily().map_err(Failure::from)?;
    let exit = acquire_and_run(&clerk, &mut signals, terms, options, begun).await;
    clerk.close().await;
    exit
}

async fn acquire_and_run(
    clerk: &Clerk,
    signals: &mut Signals,
    terms: Terms,
    options: &RunOptions,
    begun: Instant,
) -> Result<Exit, Unfinished> {
    let acquired = tokio::select! {
        biased;
        exit = interruption(signals) => return Ok(exit),
        acquired = acquire(clerk, options, begun) => acquired.map_err(Failure::from)?,
        never = waiting::tell(clerk, &options.name) => match never {},
        holder = held_around(clerk, options) => return Err(Unfinished::WaitsForItself {
            name: options.name.clone(),
            holder,
        }),
    };
    let Some(guard) = acquired else {
        return Ok(refuse(clerk, options).await);
    };
    if let Some(time) = options.at_least {
        tokio::select! {
            biased;
            exit = interruption(signals) => return Ok(exit),
            kept = guard.retain(time) => kept.map_err(|it| Unfinished::NotRetained(it.into()))?,
        }
    }
    // Clear the line about the wait before the command writes to the terminal.
    stderr::finish();
    let environment = [
        (nesting::NAME, guard.name().to_string()),
        ("LOCK_TOKEN", guard.token().to_string()),
        (nesting::SESSION, guard.session().to_string()),
    ];
    let Ended {
        exit,
        cut_short,
        left,
    } = supervise(&options.command, &environment, &guard, signals, terms).await?;
    if !left.is_empty() {
        complain("lockc", &left);
    }
    if let Some(cut) = cut_short {
        return Err(cut.into());
    }
    let released = tokio::select! {
        biased;
        exit = interruption(signals) => return Ok(exit),
        released = guard.release() => released,
    };
    judge(released)?;
    Ok(exit)
}

/// Reports that the lock was not granted, unless that is no failure.
async fn refuse(clerk: &Clerk, options: &RunOptions) -> Exit {
    let code = options.conflict_exit_code();
    if code != 0 {
        let is_chosen = options.conflict_exit_code.is_some();
        let refusal = waiting::refusal(clerk, &options.name, code, is_chosen).await;
        complain("lockc", &refusal);
    }
    Exit::Code(code)
}

/// Checks that the lock was held until the command ended.
fn judge(released: Result<(), ReleaseError>) -> Result<(), Unfinished> {
    match released {
        Ok(()) => Ok(()),
        // It may have been lost while the command ran.
        Err(error) if !error.was_held() => Err(Unfinished::Lost(error)),
        Err(error) => {
            complain("lockc", &format!("cannot release the lock: {error}"));
            Ok(())
        }
    }
}

/// Waits for a signal that would end the program if it were not caught.
async fn interruption(signals: &mut Signals) -> Exit {
    loop {
        match signals.next().await {
            Signal::TSTP => {
                stop_job(Signal::STOP);
            }
            Signal::CONT | Signal::WINCH => {}
            signal => return Exit::Signal(SignalDeath::of_this_process(signal.as_raw())),
        }
    }
}
