//! `lockc bench`: measures how fast the servers answer, and the processor time that they use.

mod load;
mod options;
mod report;

use std::time::Duration;

use tokio::time::{Instant, sleep};
use uuid::Uuid;

use self::load::{Load, LoadCounters, Operations, Running};
pub(super) use self::options::BenchOptions;
use self::report::{Bench, ServerCost};
use super::lazy_client::Failure;
use super::{exit_after, print_either, reports};
use crate::cluster::Cluster;
use crate::exit::{Exit, complain};
use crate::progress::Progress;
use crate::text::counted;

/// How often the progress is shown.
const TICK: Duration = Duration::from_millis(250);

/// The warning beside the figures of a debug build.
const DEBUG_BUILD: &str = "these are figures of a debug build, which is about eight times slower \
     than a release build (cargo build --release)";

/// Measures, and prints the result.
pub(super) async fn run(cluster: &Cluster, timeout: Duration, options: &BenchOptions) -> Exit {
    let load = Load {
        operations: if options.contended {
            Operations::Contended
        } else if options.owned {
            Operations::Owned
        } else {
            Operations::Unowned
        },
        clerks: options.clerks,
        in_flight: options.in_flight,
        timeout,
    };
    let prefix = format!("lockc-bench/{}", Uuid::new_v4());
    let running = match load.begin(cluster, &prefix).await {
        Ok(running) => running,
        Err(error) => {
            let failure = Failure::from(error);
            complain("lockc", &failure);
            return failure.exit();
        }
    };
    watch("warming up", &running, options.warm_up).await;
    let before = reports(cluster, timeout).await;
    running.take_counters();
    let begun = Instant::now();
    watch("measuring", &running, options.duration).await;
    let elapsed = begun.elapsed();
    let counters = running.take_counters();
    let after = reports(cluster, timeout).await;
    running.end().await;

    let costs = ServerCost::between(&before, &after);
    print_result(
        &Bench::new(&load, elapsed, &counters, costs),
        &counters,
        options.json,
    )
    .await
}

async fn print_result(bench: &Bench, counters: &LoadCounters, json: bool) -> Exit {
    if let Some(failure) = &counters.last_failure {
        let failed = counted(counters.failed, "call");
        complain(
            "lockc",
            &format!("{failed} failed, the last one: {failure}"),
        );
    }
    if cfg!(debug_assertions) {
        complain("lockc", &DEBUG_BUILD);
    }
    let exit = match &counters.last_failure {
        _ if bench.is_answered() => Exit::Yes,
        Some(failure) => failure.exit(),
        None => Exit::Unavailable,
    };
    let printed = print_either(json, || bench.json(), || bench.text());
    exit_after(printed.await, exit)
}

/// Lets the load continue for `duration`, and shows its rate.
async fn watch(stage: &'static str, running: &Running, duration: Duration) {
    let progress = Progress::new(stage, duration);
    let begun = Instant::now();
    let left = |elapsed| duration.saturating_sub(elapsed);
    let mut elapsed = Duration::ZERO;
    while !left(elapsed).is_zero() {
        sleep(left(elapsed).min(TICK)).await;
        elapsed = begun.elapsed();
        let rate = running.answered() as f64 / elapsed.as_secs_f64();
        progress.show(elapsed, format!("{rate:.0} calls/s"));
    }
}
