//! `lockc torture`: loads the servers, and checks that every answer is right.
//!
//! It works in rounds of a second. Each is checked with what is known from those before it, and
//! then dropped, so its memory does not grow with its duration.

mod background_checker;
mod counters;
mod options;
mod owners;
mod report;
mod workers;
mod workload;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::future::join;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::background_checker::BackgroundChecker;
use self::counters::Counters;
pub(super) use self::options::TortureOptions;
use self::owners::Owners;
use self::report::{Report, Verdict};
use self::workers::Workers;
use self::workload::Workload;
use super::latency::in_micros;
use super::lazy_client::Failure;
use super::{exit_after, print_either};
use crate::cluster::Cluster;
use crate::exit::{Exit, complain};
use crate::progress::Progress;
use crate::signals::StopSignals;
use lockservice::internals::checker::rounds::ViolationReport;
use lockservice::types::NameError;

/// Why the answers could not be checked.
#[derive(Debug, thiserror::Error)]
enum TortureError {
    #[error(transparent)]
    Name(#[from] NameError),
    #[error(transparent)]
    Connect(#[from] Failure),
}

impl TortureError {
    const fn exit(&self) -> Exit {
        match self {
            Self::Name(_) => Exit::Usage,
            Self::Connect(failure) => failure.exit(),
        }
    }
}

/// Loads the servers, checks the answers, and prints the result. The first signal ends it early,
/// the second one ends the process at once.
pub(super) async fn run(cluster: &Cluster, timeout: Duration, options: TortureOptions) -> Exit {
    let stop = CancellationToken::new();
    let finished = async {
        match torture(cluster, timeout, &options, &stop).await {
            Ok(report) => print_result(&report, options.json).await,
            Err(failure) => {
                complain("lockc", &failure);
                failure.exit()
            }
        }
    };
    tokio::select! {
        exit = finished => exit,
        () = signalled_twice(&stop) => Exit::Internal,
    }
}

async fn print_result(report: &Report, json: bool) -> Exit {
    if report.not_freed > 0 {
        let locks = report.not_freed;
        let prefix = &report.prefix;
        complain(
            "lockc",
            &format!("{locks} locks under {prefix} may still be held"),
        );
    }
    let printed = print_either(json, || report.json(), || report.text());
    exit_after(printed.await, report.verdict.exit())
}

/// Cancels `stop` at the first signal, and returns at the second.
async fn signalled_twice(stop: &CancellationToken) {
    match StopSignals::catch_with_hang_up() {
        Ok(mut signals) => {
            signals.next().await;
            stop.cancel();
            signals.next().await;
        }
        // If the signals cannot be caught, their default action ends the program.
        Err(_) => std::future::pending().await,
    }
}

async fn torture(
    cluster: &Cluster,
    timeout: Duration,
    options: &TortureOptions,
    stop: &CancellationToken,
) -> Result<Report, TortureError> {
    let seed = options.seed.unwrap_or_else(random_seed);
    let locks = Workload::new(&options.prefix, options.locks)?;
    let workers = Workers::connect(cluster, timeout, options, seed);
    let mut workers = workers.await.map_err(Failure::from)?;
    let owned = locks.owned.clone();
    let owners = Owners::connect(cluster, timeout, options, owned, seed);
    let mut owners = owners.await.map_err(Failure::from)?;
    let clerks = workers.clerks();
    let mut counters = Counters::new();
    let done = CancellationToken::new();
    let working = async {
        let outcome = work(&mut workers, &locks, options.duration, stop, &mut counters).await;
        done.cancel();
        outcome
    };
    let (outcome, ()) = join(working, owners.work(&done)).await;
    let owned = owners.count.take();
    owners.leave().await;

    let (history, not_freed) = workers.free(&locks).await;
    let violation = match outcome {
        Ok(mut checker) => match checker.check(history).await {
            Ok(()) => checker.finish().await.err(),
            Err(violation) => Some(violation),
        },
        Err(violation) => Some(violation),
    };
    workers.leave().await;
    Ok(Report {
        verdict: verdict(violation.is_some() || owned.wrong.is_some(), &counters),
        history: violation
            .as_deref()
            .and_then(|violation| write_history(violation, &options.history)),
        violation: violation
            .map(|violation| violation.violation.to_string())
            .or_else(|| {
                owned
                    .wrong
                    .map(|(name, wrong)| format!("{name:?} was {wrong}"))
            }),
        clerks,
        in_flight: options.in_flight,
        locks: locks.all().count(),
        owners: options.owners,
        granted: owned.granted,
        lost: owned.lost,
        broken: owned.broken,
        not_granted: owned.failed,
        prefix: locks.prefix,
        seed,
        seconds: counters.worked.as_secs_f64(),
        answered: counters.answered(),
        calls_per_second: counters.calls_per_second(),
        latency_us: counters.latencies.summary(),
        longest_gap_us: in_micros(counters.longest_gap),
        failed: counters.failed,
        not_freed,
    })
}

/// Runs rounds until the time is over, or an answer was wrong.
async fn work(
    workers: &mut Workers,
    locks: &Workload,
    duration: Duration,
    stop: &CancellationToken,
    counters: &mut Counters,
) -> Result<BackgroundChecker, Box<ViolationReport>> {
    let progress = Progress::new("torture", duration);
    let mut checker = BackgroundChecker::new();
    let begun = Instant::now();
    while begun.elapsed() < duration && !stop.is_cancelled() {
        let round = workers.round(locks, begun + duration, stop, counters).await;
        checker.check(round).await?;
        progress.show(begun.elapsed(), remark(counters));
    }
    Ok(checker)
}

fn remark(counters: &Counters) -> String {
    let failed: u64 = counters.failed.values().sum();
    let rate = counters.calls_per_second();
    format!("{rate} calls/s, {failed} failed, no violation")
}

fn verdict(is_wrong: bool, counters: &Counters) -> Verdict {
    if is_wrong {
        Verdict::Violated
    } else if counters.answered() > 0 {
        Verdict::Clean
    } else if counters.failed.keys().eq(&["denied"]) {
        Verdict::Denied
    } else {
        Verdict::Unanswered
    }
}

/// Writes the calls that show the violation. Returns none if it cannot.
fn write_history(violation: &ViolationReport, file: &Path) -> Option<PathBuf> {
    match fs::write(file, violation.to_string()) {
        Ok(()) => Some(file.to_owned()),
        Err(error) => {
            let file = file.display();
            complain(
                "lockc",
                &format!("cannot write the history to {file}: {error}"),
            );
            None
        }
    }
}

/// The upper bound of a random seed. Not every JSON parser reads larger numbers exactly.
const LARGEST_SEED: u64 = 1 << 53;

fn random_seed() -> u64 {
    fastrand::u64(..LARGEST_SEED)
}
