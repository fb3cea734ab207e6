//! Sweeps each feature through each interface, and prints what is out of line.
//!
//! The other parts time the sizes that were tuned. This one looks for a cost that grows faster than
//! the job, so it compares each figure only with its neighbours in the same run.

mod backups;
mod client;
mod contention;
mod costs;
mod crowd;
mod events;
mod features;
mod http;
mod interface;
mod lines;
mod rust;
mod sizes;
mod stalls;

use std::path::PathBuf;
use std::time::Duration;

use self::features::Feature;
use self::interface::Interface;
use crate::deployment::{Deployment, Engine, Plan};
use crate::{Common, name};

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// What to sweep
    #[arg(long, value_delimiter = ',', default_value = "sizes,contention,events")]
    only: Vec<Sweep>,
    /// The interfaces to use
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "rust,lockc,python,node,http"
    )]
    interface: Vec<Interface>,
    /// The features of `sizes` [default: all]
    #[arg(long, value_delimiter = ',')]
    feature: Vec<Feature>,
    /// The numbers of items in `sizes` [default: three for each feature]
    #[arg(long, value_delimiter = ',')]
    items: Vec<usize>,
    /// The states of `events` [default: all]
    #[arg(long, value_delimiter = ',')]
    state: Vec<events::FullState>,
    /// The round trips between the servers in `events`
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "0s,20ms,100ms",
        value_parser = humantime::parse_duration
    )]
    round_trip: Vec<Duration>,
    /// An interpreter that has the Python package
    #[arg(long, value_name = "FILE", default_value = "python3")]
    python: PathBuf,
    /// Use the lockd and lockc in this directory
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Sweep {
    Sizes,
    Contention,
    Events,
}

/// The sweep of one engine.
struct Run<'a> {
    common: &'a Common,
    options: &'a Options,
    engine: Engine,
    /// The interfaces that are installed.
    interfaces: &'a [Interface],
    findings: &'a mut Vec<String>,
}

impl Run<'_> {
    async fn deploy(&self) -> Deployment {
        self.plan().start().await
    }

    fn plan(&self) -> Plan {
        let mut plan = Plan::new(self.engine);
        plan.programs = self.options.programs.clone().unwrap_or(plan.programs);
        plan.has_http = true;
        plan
    }

    /// Prints a figure, and notes each of its `flags`.
    fn report(&mut self, subject: &str, figure: &str, flags: impl IntoIterator<Item = String>) {
        let subject = format!("{}, {subject}", name(&self.engine));
        println!("{subject}: {figure}");
        let findings = flags.into_iter().map(|flag| format!("{subject}: {flag}"));
        self.findings.extend(findings);
    }
}

pub(crate) async fn measure(common: &Common, options: &Options) {
    lockservice::internals::descriptors::raise_limit();
    let mut interfaces = options.interface.clone();
    interfaces.retain(|interface| {
        let checked = lines::check_installed(*interface, options);
        let say = |why: &String| println!("not swept through {}: {why}", name(interface));
        checked.inspect_err(say).is_ok()
    });
    let mut findings = Vec::new();
    for &engine in &common.engine {
        let mut run = Run {
            common,
            options,
            engine,
            interfaces: &interfaces,
            findings: &mut findings,
        };
        for sweep in &options.only {
            match sweep {
                Sweep::Sizes => sizes::sweep(&mut run).await,
                Sweep::Contention => contention::sweep(&mut run).await,
                Sweep::Events => events::sweep(&mut run).await,
            }
        }
    }
    println!("\nOut of line: {}", findings.len());
    for finding in findings {
        println!("- {finding}");
    }
}
