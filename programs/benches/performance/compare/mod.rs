//! Compares `try_acquire` and `release` with the same in Redis, in etcd and in another release.
//!
//! The systems take turns within each round, and ratios are taken per round, so that a slow minute
//! of the machine affects both sides.

mod load;
mod rivals;

use std::path::PathBuf;
use std::time::Duration;

use self::load::{Figures, Load, Span};
use self::rivals::Rival;
use crate::deployment::{Deployment, Engine, Plan};
use crate::{Common, name, spread};

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Tasks per connection, and connections, such as 64x1
    #[arg(long, value_delimiter = ',')]
    #[arg(default_value = "1x1,1x8,1x64,64x1,256x1")]
    load: Vec<Load>,
    /// What to compare with; without a value, nothing
    #[arg(long, value_delimiter = ',', num_args = 0..)]
    #[arg(default_value = "redis,redis-wait,etcd")]
    against: Vec<Opponent>,
    /// Also compare with the lockd and lockc in this directory
    #[arg(long, value_name = "DIR")]
    baseline: Option<PathBuf>,
    /// How long to measure in each round, after a warm-up of a third of that
    #[arg(long, value_parser = humantime::parse_duration, default_value = "750ms")]
    duration: Duration,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Opponent {
    /// One Redis server, against the pair
    Redis,
    /// Redis with a replica and WAIT 1, against the pair
    RedisWait,
    /// Three members of etcd, against the cluster
    Etcd,
    /// The same engine with TLS
    Tls,
}

enum System {
    Ours(Box<Deployment>),
    Rival(Rival),
}

impl System {
    async fn ours(plan: Plan) -> Self {
        Self::Ours(Box::new(plan.start().await))
    }

    async fn run(&self, load: Load, span: Span) -> Figures {
        match self {
            Self::Rival(rival) => span.run(rival.clients(load, span), rival.pids()).await,
            Self::Ours(deployment) => {
                let mut lockc = deployment.lockc(&deployment.leader_first().await);
                lockc.args(["bench", "--owned", "--json"]).args([
                    format!("--clerks={}", load.connections),
                    format!("--in-flight={}", load.tasks),
                    format!("--warm-up={}ms", span.warm_up.as_millis()),
                    format!("--duration={}ms", span.measured.as_millis()),
                ]);
                span.run(lockc, deployment.pids()).await
            }
        }
    }
}

pub(crate) async fn measure(common: &Common, options: &Options) {
    let span = Span {
        warm_up: options.duration / 3,
        measured: options.duration,
    };
    for engine in &common.engine {
        let systems = start(*engine, options).await;
        println!(
            "| load | system | calls/s | p50, us | p99, us | server CPU per call, us \
             | client CPU per call, us | throughput of the {} to it |\n{}|",
            name(engine),
            "|---".repeat(8),
        );
        for &load in options.load.iter().take(common.scale(usize::MAX, 1)) {
            let mut rounds = vec![Vec::new(); systems.len()];
            let mut order: Vec<_> = (0..systems.len()).collect();
            for _ in 0..common.runs(3) {
                for &index in &order {
                    rounds[index].push(systems[index].1.run(load, span).await);
                }
                order.reverse();
            }
            for ((name, _), theirs) in systems.iter().zip(&rounds) {
                println!("| {load} | {name} | {} |", cells(&rounds[0], theirs));
            }
        }
    }
}

/// Starts the engine, which comes first, and what it is compared with.
async fn start(engine: Engine, options: &Options) -> Vec<(String, System)> {
    let mut systems = vec![(name(&engine), System::ours(Plan::new(engine)).await)];
    for opponent in &options.against {
        let started = match (opponent, engine) {
            (Opponent::Redis, Engine::Pair) => Rival::redis(0).await.map(System::Rival),
            (Opponent::RedisWait, Engine::Pair) => Rival::redis(1).await.map(System::Rival),
            (Opponent::Etcd, Engine::Cluster) => Rival::etcd().await.map(System::Rival),
            (Opponent::Tls, _) => {
                let mut plan = Plan::new(engine);
                plan.has_tls = true;
                Ok(System::ours(plan).await)
            }
            _ => continue,
        };
        match started {
            Ok(system) => systems.push((name(opponent), system)),
            Err(why) => println!("not compared with {}: {why}", name(opponent)),
        }
    }
    if let Some(programs) = &options.baseline {
        let mut plan = Plan::new(engine);
        plan.programs.clone_from(programs);
        systems.push(("baseline".to_owned(), System::ours(plan).await));
    }
    systems
}

/// The medians of `theirs`, and the ratio of throughputs with its range.
fn cells(ours: &[Figures], theirs: &[Figures]) -> String {
    let median = |figure: fn(&Figures) -> f64| spread(theirs.iter().map(figure))[1];
    let rounds = ours.iter().zip(theirs);
    let [min, ratio, max] = spread(rounds.map(|(a, b)| a.calls_per_second / b.calls_per_second));
    format!(
        "{:.0} | {:.0} | {:.0} | {:.1} | {:.1} | {ratio:.2} ({min:.2} to {max:.2})",
        median(|it| it.calls_per_second),
        median(|it| it.p50_us),
        median(|it| it.p99_us),
        median(|it| it.server_cpu_us),
        median(|it| it.client_cpu_us),
    )
}
