//! Compares a replicated lock with a plain call: throughput, latency and CPU time. Every
//! server is a process, and so are the clients of each load.
//!
//! Each run measures plain, tuned and pair one after the other, so that other work on the machine
//! affects all three.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use lockservice::testkit::{Process, Reserved, wait_until};
use lockservice::transport::{Addr, SystemNetwork};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tempfile::TempDir;

use super::load::{BETWEEN, Load, TABULATED};
use super::process_pair::{ProcessPair, Sockets};
use super::reference::Flavour;
use super::results::{Results, Spread, median};
use super::{Scale, child, usage};

const TIMEOUT: Duration = Duration::from_secs(20);

/// What to measure.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct LoadOptions {
    /// Measure only these loads, each written as `IN_FLIGHTxCLIENTS`
    #[arg(long, value_name = "LOAD", value_delimiter = ',')]
    only: Vec<Load>,
    /// The kind of socket
    #[arg(long, value_enum, default_value_t = Sockets::Tcp)]
    sockets: Sockets,
}

impl LoadOptions {
    /// Measures every load.
    pub(crate) const fn all() -> Self {
        Self {
            only: Vec::new(),
            sockets: Sockets::Tcp,
        }
    }

    fn loads(&self) -> Vec<Load> {
        if self.only.is_empty() {
            TABULATED.into_iter().chain(BETWEEN).collect()
        } else {
            self.only.clone()
        }
    }
}

/// What the clients measured, and the servers' CPU time.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Figures {
    pub(crate) calls_per_second: f64,
    pub(crate) p50_us: f64,
    pub(crate) p99_us: f64,
    pub(crate) p999_us: f64,
    pub(crate) server_cpu_us_per_call: f64,
}

impl Figures {
    pub(crate) fn new(seen: &child::Measurements, server_cpu_us: f64) -> Self {
        Self {
            calls_per_second: seen.calls_per_second,
            p50_us: seen.p50_us,
            p99_us: seen.p99_us,
            p999_us: seen.p999_us,
            server_cpu_us_per_call: server_cpu_us / seen.calls_with_warm_up,
        }
    }
}

/// One run of one load.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Run {
    pub(crate) plain: Figures,
    pub(crate) tuned: Figures,
    pub(crate) pair: Figures,
}

/// All runs of one load.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Measured {
    runs: Vec<Run>,
}

/// Picks a figure.
pub(crate) type Figure = fn(&Figures) -> f64;
/// Picks the figures of one server.
pub(crate) type Part = fn(&Run) -> &Figures;

/// The servers that are measured.
pub(crate) const PARTS: [(&str, Part); 3] = [
    ("plain", |run| &run.plain),
    ("tuned", |run| &run.tuned),
    ("pair", |run| &run.pair),
];

impl Measured {
    /// Returns `None` if the load was not measured.
    pub(crate) fn read(results: &Results, load: Load) -> Option<Self> {
        results.read(&name(load, Sockets::Tcp))
    }

    pub(crate) fn median(&self, part: Part, figure: Figure) -> f64 {
        median(self.runs.iter().map(|run| figure(part(run))))
    }

    /// Returns the ratios to plain within the runs.
    pub(crate) fn ratio(&self, part: Part, figure: Figure) -> Spread {
        let runs = self.runs.iter();
        Spread::of(runs.map(|run| figure(part(run)) / figure(&run.plain)))
    }
}

fn name(load: Load, sockets: Sockets) -> String {
    match sockets {
        Sockets::Tcp => format!("load-{load}"),
        Sockets::Unix => format!("load-{load}-unix"),
    }
}

pub(crate) async fn measure(scale: &Scale, options: &LoadOptions) {
    let subjects = Subjects::start(options.sockets).await;
    for load in options.loads() {
        let name = name(load, options.sockets);
        let mut measured = Measured::default();
        let runs = (0..scale.runs).map(|_| subjects.run(load, scale));
        measured.runs.extend(runs);
        report(load, &measured);
        scale.results.write(&name, &measured);
    }
}

fn report(load: Load, measured: &Measured) {
    let load = load.to_string();
    for (name, part) in PARTS {
        let of = |figure| measured.median(part, figure);
        println!(
            "{load:>6} {name:<6} {:>8.0} calls/s  p50 {:>7.1} us  p99 {:>8.1} us  \
             p99.9 {:>8.1} us  server CPU {:>6.2} us a call",
            of(|it| it.calls_per_second),
            of(|it| it.p50_us),
            of(|it| it.p99_us),
            of(|it| it.p999_us),
            of(|it| it.server_cpu_us_per_call),
        );
    }
    let of = |figure| measured.ratio(|run| &run.pair, figure).median;
    println!(
        "{load:>6} pair/plain: throughput {:.2}, p50 {:.2}, p99 {:.2}, CPU {:.2}",
        of(|it| it.calls_per_second),
        of(|it| it.p50_us),
        of(|it| it.p99_us),
        of(|it| it.server_cpu_us_per_call),
    );
}

/// A pair and both references.
struct Subjects {
    pair: ProcessPair,
    references: [Reference; 2],
    _directory: TempDir,
}

struct Reference {
    flavour: Flavour,
    process: Process,
    address: Reserved,
}

impl Subjects {
    async fn start(sockets: Sockets) -> Self {
        let directory = TempDir::new().expect("a directory");
        let subjects = Self {
            references: Flavour::BOTH.map(|flavour| Reference::start(flavour, sockets, &directory)),
            pair: ProcessPair::start(sockets).await,
            _directory: directory,
        };
        for reference in &subjects.references {
            reference.wait_ready().await;
        }
        subjects
    }

    fn run(&self, load: Load, scale: &Scale) -> Run {
        let [plain, tuned] = &self.references;
        Run {
            plain: plain.run(load, scale),
            tuned: tuned.run(load, scale),
            pair: run_pair(&self.pair, load, scale, &[]),
        }
    }
}

/// Loads the pair by `lockc bench`, with more `options`.
pub(crate) fn run_pair(pair: &ProcessPair, load: Load, scale: &Scale, options: &[&str]) -> Figures {
    run_lockc(&pair.lockc_options(), load, scale, options)
}

/// Loads the servers that `lockc` reaches with the options `reach`.
pub(crate) fn run_lockc(reach: &[String], load: Load, scale: &Scale, options: &[&str]) -> Figures {
    let mut lockc = Command::new(env!("CARGO_BIN_EXE_lockc"));
    lockc.args(reach).args(["bench", "--json"]);
    lockc.args(options);
    lockc.args(["--clerks", &load.clients.to_string()]);
    lockc.args(["--in-flight", &load.in_flight.to_string()]);
    lockc.args(["--warm-up", &format!("{}ms", scale.warm_up.as_millis())]);
    lockc.args(["--duration", &format!("{:.0}ms", scale.seconds * 1e3)]);
    let seen = output(&mut lockc);
    assert_eq!(seen["failed"], 0, "no call fails");
    let latency = |quantile| number(&seen["latency_us"][quantile]);
    Figures {
        calls_per_second: number(&seen["calls_per_second"]),
        p50_us: latency("p50"),
        p99_us: latency("p99"),
        p999_us: latency("p999"),
        server_cpu_us_per_call: number(&seen["server_cpu_us_per_call"]),
    }
}

impl Reference {
    fn start(flavour: Flavour, sockets: Sockets, directory: &TempDir) -> Self {
        let address = sockets.reserve(directory.path(), flavour.name());
        let arguments = child::serving(flavour, address.addr());
        let log = directory.path().join(format!("{}.log", flavour.name()));
        Self {
            flavour,
            process: Process::start(flavour.name(), &itself(), arguments, log).expect("it starts"),
            address,
        }
    }

    fn addr(&self) -> &Addr {
        self.address.addr()
    }

    async fn wait_ready(&self) {
        wait_until("a reference listens", TIMEOUT, async || {
            let network = SystemNetwork::default();
            let client = self.flavour.connect(&network, self.addr());
            client.await.is_ok()
        })
        .await;
    }

    fn run(&self, load: Load, scale: &Scale) -> Figures {
        let arguments = child::calling(self.flavour, self.addr(), load, scale);
        let mut clients = Command::new(itself());
        run_clients(clients.args(arguments), std::slice::from_ref(&self.process))
    }
}

/// Runs a program that loads `servers` and prints [`child::Measurements`].
pub(crate) fn run_clients(clients: &mut Command, servers: &[Process]) -> Figures {
    let cpu_micros = || -> f64 {
        let servers = servers.iter();
        servers.map(|it| usage::cpu_micros(it.id())).sum()
    };
    let before = cpu_micros();
    let seen = output(clients);
    let used = cpu_micros() - before;
    let seen = serde_json::from_value(seen).expect("what the clients saw");
    Figures::new(&seen, used)
}

fn itself() -> PathBuf {
    std::env::current_exe().expect("its own path")
}

fn output(command: &mut Command) -> Value {
    let output = command.output().expect("it runs");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {stderr}");
    serde_json::from_slice(&output.stdout).expect("it prints JSON")
}

fn number(value: &Value) -> f64 {
    value.as_f64().expect("a number")
}
