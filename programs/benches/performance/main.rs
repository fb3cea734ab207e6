//! Measures, on real processes, the figures of `docs/performance.md`.
//!
//! `cargo bench --bench performance` measures everything but clusters, in about ten minutes; `--
//! loads`, `-- clusters` and so on measure a part. The figures go to `target/performance/`, from
//! which `-- publish` makes the tables and pictures of the documentation.

#[path = "../../../benches/reference/mod.rs"]
mod reference;

mod calls;
mod certificates;
mod child;
mod clerks;
mod clusters;
mod comparison;
mod etcd;
mod failover;
mod handover;
mod held;
mod idle;
mod load;
mod loads;
mod monitoring;
mod owned;
mod ownership;
mod process_cluster;
mod process_pair;
mod publish;
mod restart;
mod results;
mod tenants;
mod tls;
mod usage;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Parser, Subcommand};

use self::child::Child;
use self::loads::LoadOptions;
use self::results::Results;

/// Measures how quickly a pair answers, and what it costs.
#[derive(Debug, Parser)]
struct Cli {
    #[command(subcommand)]
    part: Option<Part>,
    /// How often to measure everything but failovers
    #[arg(long, global = true, value_name = "N")]
    runs: Option<usize>,
    /// How long to measure each load, after a warm-up of half a second
    #[arg(long, global = true, value_name = "S")]
    seconds: Option<f64>,
    /// Only check that everything works
    #[arg(long, global = true)]
    test: bool,
    // `cargo bench` passes this to every bench.
    #[arg(long, global = true, hide = true)]
    bench: bool,
}

#[derive(Debug, Clone, Subcommand)]
enum Part {
    /// Throughput, latency and CPU time, beside the references
    Loads(LoadOptions),
    /// What a million held locks cost
    Held,
    /// The memory of owned locks and of waiters
    Owned,
    /// Owned calls relative to unowned ones
    Ownership,
    /// Calls with TLS relative to those without
    Tls,
    /// What an identity costs another while it exceeds its quota
    Tenants,
    /// Calls to a pair whose metrics are read, relative to one without
    Monitoring,
    /// How a restarted server rejoins while a million locks are held
    Restart,
    /// What idle clerks cost
    Clerks,
    /// What an idle pair costs
    Idle,
    /// How long a released lock takes to reach the next waiter
    Handover,
    /// How long a failover takes
    Failover,
    /// A cluster beside etcd, and beside the disk
    Clusters,
    /// Make the tables and pictures of the documentation from what was measured
    Publish,
    #[command(subcommand, hide = true)]
    Child(Child),
}

/// Everything that is measured by default.
const ALL_PARTS: [Part; 12] = [
    Part::Loads(LoadOptions::all()),
    Part::Held,
    Part::Owned,
    Part::Ownership,
    Part::Tls,
    Part::Tenants,
    Part::Monitoring,
    Part::Restart,
    Part::Clerks,
    Part::Idle,
    Part::Handover,
    Part::Failover,
];

/// How much to measure, and where to keep it.
#[derive(Clone)]
struct Scale {
    results: Results,
    /// Where the documents are.
    source: PathBuf,
    /// Where the published documents go.
    sink: PathBuf,
    runs: usize,
    warm_up: Duration,
    seconds: f64,
    locks: u64,
    /// How much log a member misses.
    missed_bytes: u64,
    owned: u64,
    waiters: u64,
    clerks: usize,
    /// How often the noisy identity makes ten calls.
    noise: Duration,
    idle: Duration,
    kills: usize,
    ends: usize,
    stops: usize,
}

impl Scale {
    fn whole() -> Self {
        let target = Path::new(env!("CARGO_TARGET_TMPDIR")).parent();
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        Self {
            results: Results::new(target.expect("a target folder").join("performance")),
            sink: source.clone(),
            source,
            runs: 5,
            warm_up: Duration::from_millis(500),
            seconds: 1.0,
            locks: 1_000_000,
            missed_bytes: 1 << 30,
            owned: 100_000,
            waiters: 10_000,
            clerks: 5_000,
            noise: Duration::from_millis(2),
            idle: Duration::from_secs(10),
            kills: 40,
            ends: 40,
            stops: 5,
        }
    }

    /// Enough to check that everything works.
    fn small() -> Self {
        let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("performance");
        Self {
            results: Results::new(folder.clone()),
            sink: folder,
            runs: 1,
            warm_up: Duration::from_millis(10),
            seconds: 0.03,
            locks: 5_000,
            missed_bytes: 1 << 20,
            owned: 1_000,
            waiters: 300,
            clerks: 50,
            noise: Duration::from_millis(100),
            idle: Duration::from_millis(200),
            kills: 1,
            ends: 1,
            stops: 0,
            ..Self::whole()
        }
    }

    fn duration(&self) -> Duration {
        Duration::from_secs_f64(self.seconds)
    }
}

fn main() {
    let cli = Cli::parse();
    let usual = if cli.test {
        Scale::small()
    } else {
        Scale::whole()
    };
    let scale = Scale {
        runs: cli.runs.unwrap_or(usual.runs),
        seconds: cli.seconds.unwrap_or(usual.seconds),
        ..usual
    };
    match cli.part {
        Some(Part::Child(child)) => child::run(child),
        Some(part) => run_part(&scale, part),
        None => {
            for part in ALL_PARTS {
                run_part(&scale, part);
            }
            if cli.test {
                run_part(&scale, Part::Clusters);
                run_part(&scale, Part::Publish);
            }
        }
    }
}

fn run_part(scale: &Scale, part: Part) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    runtime.block_on(async {
        match part {
            Part::Loads(options) => loads::measure(scale, &options).await,
            Part::Held => held::measure(scale).await,
            Part::Owned => owned::measure(scale).await,
            Part::Ownership => ownership::measure(scale).await,
            Part::Tls => tls::measure(scale).await,
            Part::Tenants => tenants::measure(scale).await,
            Part::Monitoring => monitoring::measure(scale).await,
            Part::Restart => restart::measure(scale).await,
            Part::Clerks => clerks::measure(scale).await,
            Part::Idle => idle::measure(scale).await,
            Part::Handover => handover::measure(scale).await,
            Part::Failover => failover::measure(scale).await,
            Part::Clusters => clusters::measure(scale).await,
            Part::Publish => publish::publish(&scale.results, &scale.source, &scale.sink),
            Part::Child(_) => unreachable!("it was taken care of"),
        }
    });
}
