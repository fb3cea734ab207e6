//! Measures what many locks cost: memory, disk writes, and the time that a restart takes.

use std::path::PathBuf;
use std::time::Instant;

use futures::{StreamExt as _, TryStreamExt as _, stream};

use crate::calls::{IN_FLIGHT, fill};
use crate::deployment::{Engine, Plan};
use crate::process::{resident_bytes, written_bytes};
use crate::{Common, name};

const SHORT_NAME_BYTES: usize = 16;

/// The length of a long lock name. With long names, few calls create a large state.
const LONG_NAME_BYTES: usize = 1_000;

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// What to measure
    #[arg(long, value_delimiter = ',', default_value = "memory,disk")]
    only: Vec<Figure>,
    /// How many locks to take [default: 1,000,000 for memory, 600,000 for disk]
    #[arg(long)]
    locks: Option<usize>,
    /// Use the lockd and lockc in this directory
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Figure {
    Memory,
    Disk,
}

pub(crate) async fn measure(common: &Common, options: &Options) {
    let locks = |full| options.locks.unwrap_or_else(|| common.scale(full, 1_000));
    for &engine in &common.engine {
        let mut plan = Plan::new(engine);
        plan.programs = options.programs.clone().unwrap_or(plan.programs);
        if options.only.contains(&Figure::Memory) {
            unowned(plan.clone(), locks(1_000_000)).await;
            owned(plan.clone(), locks(1_000_000) / 10).await;
        }
        if options.only.contains(&Figure::Disk) && engine == Engine::Cluster {
            disk(plan, locks(600_000)).await;
        }
    }
}

async fn unowned(plan: Plan, locks: usize) {
    let engine = name(&plan.engine);
    let mut deployment = plan.start().await;
    let clerk = deployment.clerk().await;
    let pids = deployment.pids();
    let (leader, _) = deployment.leader().await;
    let before = resident_bytes(pids[leader]);
    fill(&clerk, locks, SHORT_NAME_BYTES).await;
    let each = (resident_bytes(pids[leader]) - before) / locks as f64;
    let begun = Instant::now();
    deployment.restart((leader + 1) % pids.len()).await;
    println!(
        "{engine}, {locks} unowned locks: {each:.0} bytes each at the leader; a restarted server \
         has caught up after {:.2?}",
        begun.elapsed()
    );
}

async fn owned(plan: Plan, locks: usize) {
    let engine = name(&plan.engine);
    let deployment = plan.start().await;
    let clerk = deployment.clerk().await;
    let leader = deployment.pids()[deployment.leader().await.0];
    let before = resident_bytes(leader);
    let acquire = async |number| clerk.acquire(&format!("{number:0SHORT_NAME_BYTES$}")).await;
    let calls = stream::iter(0..locks).map(acquire);
    let guards = calls.buffer_unordered(IN_FLIGHT).try_collect::<Vec<_>>();
    let guards = guards.await.expect("grants");
    let each = (resident_bytes(leader) - before) / guards.len() as f64;
    println!("{engine}, {locks} owned locks: {each:.0} bytes each at the leader");
    clerk.close().await;
}

async fn disk(plan: Plan, locks: usize) {
    let deployment = plan.start().await;
    let begun = Instant::now();
    fill(&deployment.clerk().await, locks, LONG_NAME_BYTES).await;
    let pids = deployment.pids().into_iter();
    let written: Vec<_> = pids.map(|pid| written_bytes(pid) / 1e6).collect();
    println!(
        "cluster, a state that grows to {:.0} MB of names in {:.1?}: the members wrote \
         {written:.0?} MB",
        (locks * LONG_NAME_BYTES) as f64 / 1e6,
        begun.elapsed(),
    );
}
