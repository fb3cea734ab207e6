//! Measures the figures of `docs/performance.md` on real processes. Linux only.
//!
//! `cargo bench --bench performance -- PART` measures one part, and prints each result as it comes.
//! With `--test`, it only checks at a small scale that the part works.

mod calls;
mod compare;
mod deployment;
mod failover;
mod fleet;
mod jobs;
mod mutex;
mod observers;
mod process;
mod state;
mod sweep;

use std::time::{Duration, Instant};

use clap::{Args, Parser, Subcommand};

use self::deployment::Engine;

/// The longest wait for anything.
const TIMEOUT: Duration = Duration::from_mins(2);

/// What is measured if no part is named.
const PARTS: &[&str] = &[
    "compare",
    "mutex",
    "failover",
    "state",
    "fleet",
    "observers",
    "jobs",
    "sweep",
];

/// Measures lockservice on real processes.
#[derive(Debug, Parser)]
struct Cli {
    #[command(subcommand)]
    part: Option<Part>,
    #[command(flatten)]
    common: Common,
    // `cargo bench` passes `--bench` to every benchmark.
    #[arg(long, global = true, hide = true)]
    bench: bool,
}

#[derive(Debug, Args)]
struct Common {
    /// The engines to measure
    #[arg(long, global = true, value_delimiter = ',')]
    #[arg(default_value = "pair,cluster")]
    engine: Vec<Engine>,
    /// How often to repeat a comparison or a failover
    #[arg(long, global = true, value_parser = clap::value_parser!(u32).range(1..))]
    runs: Option<u32>,
    /// Only check at a small scale that everything works
    #[arg(long, global = true)]
    test: bool,
}

impl Common {
    const fn scale<T: Copy>(&self, full: T, small: T) -> T {
        if self.test { small } else { full }
    }

    fn runs(&self, full: u32) -> u32 {
        self.runs.unwrap_or_else(|| self.scale(full, 1))
    }
}

#[derive(Debug, Subcommand)]
enum Part {
    /// Throughput, latency and CPU time against other systems and another release
    Compare(compare::Options),
    /// How well many tasks use one lock, with and without handing it over locally
    Mutex(mutex::Options),
    /// How long one client waits when the leader fails
    Failover(failover::Options),
    /// Memory, disk writes and restart time with many locks
    State(state::Options),
    /// Thousands of holders through failovers, overload and mass expiry
    Fleet(fleet::Options),
    /// How soon observers learn of a grant, and what watching and listing cost
    Observers(observers::Options),
    /// How long the commands of `lockc jobs` take with many records
    Jobs(jobs::Options),
    /// Each feature through each interface, at growing sizes; prints what is out of line
    Sweep(sweep::Options),
    #[command(hide = true)]
    Holders,
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let Cli { part, common, .. } = Cli::parse();
    match part {
        Some(Part::Compare(options)) => compare::measure(&common, &options).await,
        Some(Part::Mutex(options)) => mutex::measure(&common, &options).await,
        Some(Part::Failover(options)) => failover::measure(&common, &options).await,
        Some(Part::State(options)) => state::measure(&common, &options).await,
        Some(Part::Fleet(options)) => fleet::measure(&common, &options).await,
        Some(Part::Observers(options)) => observers::measure(&common, &options).await,
        Some(Part::Jobs(options)) => jobs::measure(&common, &options).await,
        Some(Part::Sweep(options)) => sweep::measure(&common, &options).await,
        Some(Part::Holders) => fleet::holders::serve().await,
        None => {
            for part in PARTS {
                let mut command = process::command(process::this_program());
                process::run(command.args(std::env::args_os().skip(1)).arg(part));
            }
        }
    }
}

/// Waits until `find` returns something. It asks seldom, so that servers hardly notice.
async fn wait_for<T>(what: &str, mut find: impl AsyncFnMut() -> Option<T>) -> T {
    let begun = Instant::now();
    loop {
        if let Some(found) = find().await {
            return found;
        }
        assert!(begun.elapsed() < TIMEOUT, "timed out waiting for {what}");
        tokio::time::sleep(Duration::from_millis(25)).await;
    }
}

/// The minimum, median and maximum.
fn spread(values: impl IntoIterator<Item = f64>) -> [f64; 3] {
    let mut values: Vec<_> = values.into_iter().collect();
    values.sort_by(f64::total_cmp);
    let last = values.len() - 1;
    let median = values[last / 2].midpoint(values[last.div_ceil(2)]);
    [values[0], median, values[last]]
}

/// How a value is spelled on the command line.
fn name(value: &impl clap::ValueEnum) -> String {
    let value = value.to_possible_value().expect("none is skipped");
    value.get_name().to_owned()
}
