//! Compares calls and handovers with those of other systems, and of another release.
//!
//! The systems take turns within each round, so that a slow minute of the machine affects both
//! sides. The floor is the control: its work never changes, so if its rounds differ, the machine is
//! too noisy for ratios.

mod chart;
mod limits;
mod load;
mod rivals;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use self::chart::Bar;
use self::load::{Figures, Load, Span};
use self::rivals::{Rival, build_rust_clients};
use crate::deployment::{Deployment, Engine, Plan};
use crate::{Common, name, spread};

/// The most by which the fastest round of the floor may exceed the slowest, at any load.
const MAX_SPREAD: f64 = 1.5;

/// The minimum length of a round. Shorter rounds mostly measure the host's scheduler.
const SHORTEST_ROUND: Duration = Duration::from_secs(2);

/// How long ZooKeeper runs each of three loads before it is measured.
const JVM_WARM_UP: Duration = Duration::from_secs(20);

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Tasks per connection, and connections, such as 64x1; or waiters for one lock, such as 16w
    #[arg(long, value_delimiter = ',')]
    #[arg(default_value = "1x1,16w,2w,1x8,1x64,64x1,256x1")]
    load: Vec<Load>,
    /// What to compare with, beside the floor; without a value, nothing
    #[arg(long, value_delimiter = ',', num_args = 0..)]
    #[arg(default_value = "redis,redis-wait,postgres,etcd,zookeeper")]
    against: Vec<Opponent>,
    /// Measure the lockd and lockc in this directory. Those that `cargo bench` builds have the
    /// features of the tests, such as Tokio's pausable clock
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
    /// Also compare with the lockd and lockc in this directory
    #[arg(long, value_name = "DIR")]
    baseline: Option<PathBuf>,
    /// Draw the throughput into this SVG file, unless the run is too noisy for ratios
    #[arg(long, value_name = "FILE")]
    chart: Option<PathBuf>,
    /// How long to measure in each round, after a warm-up of a third of that
    #[arg(long, value_parser = round, default_value = "2s")]
    duration: Duration,
}

impl Options {
    fn plan(&self, engine: Engine) -> Plan {
        let mut plan = Plan::new(engine);
        if let Some(programs) = &self.programs {
            plan.programs.clone_from(programs);
        }
        plan
    }
}

fn round(text: &str) -> Result<Duration, &'static str> {
    let duration = lockservice::internals::settings::span(text).ok();
    let duration = duration.filter(|it| *it >= SHORTEST_ROUND);
    duration.ok_or("expected a duration of at least 2s")
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Opponent {
    /// One Redis server, against the pair
    Redis,
    /// Redis with a replica and WAIT 1, against the pair
    RedisWait,
    /// The advisory locks of one PostgreSQL server, against the pair
    Postgres,
    /// Three members of etcd, against the cluster
    Etcd,
    /// Three servers of ZooKeeper, against the cluster
    Zookeeper,
    /// The same engine with TLS
    Tls,
    /// The pair with `--busy-poll 500us`
    Polling,
}

enum System {
    Ours(Box<Deployment>),
    Rival(Rival),
}

impl System {
    async fn ours(plan: Plan) -> Self {
        Self::Ours(Box::new(plan.start().await))
    }

    fn takes(&self, load: Load) -> bool {
        !matches!(self, Self::Rival(rival) if !rival.takes(load))
    }

    async fn run(&self, load: Load, span: Span) -> Figures {
        match self {
            Self::Rival(rival) => span.run(rival.clients(load, span), || rival.pids()).await,
            Self::Ours(deployment) => {
                let mut lockc = deployment.lockc(&deployment.leader_first().await);
                lockc.args(["bench", "--owned", "--json"]).args([
                    format!("--clerks={}", load.connections),
                    format!("--in-flight={}", load.tasks),
                    format!("--warm-up={}ms", span.warm_up.as_millis()),
                    format!("--duration={}ms", span.measured.as_millis()),
                ]);
                lockc.args(load.is_contended.then_some("--contended"));
                span.run(lockc, || deployment.pids()).await
            }
        }
    }
}

pub(crate) async fn measure(common: &Common, options: &Options) {
    let measured = common.scale(options.duration, Duration::from_millis(500));
    let warm_up = measured / 3;
    let span = Span { warm_up, measured };
    let clients = build_rust_clients(common.test);
    let floor = System::Rival(Rival::floor(&clients).await);
    let mut ratios = Vec::new();
    let mut bars = Vec::new();
    let mut noise = 1.0_f64;
    for engine in &common.engine {
        let systems = start(*engine, common, options, &clients).await;
        println!(
            "| load | system | calls/s | p50, us | p99, us | longest, us \
             | server CPU per call, us | client CPU per call, us |\n{}|",
            "|---".repeat(8),
        );
        for &load in options.load.iter().take(common.scale(usize::MAX, 2)) {
            // If the floor does not support the load, it runs the load 1x1 instead, and serves only
            // as the control for noise.
            let control = Some(load).filter(|it| floor.takes(*it));
            let mut turns: Vec<_> = systems
                .iter()
                .map(|(name, it)| (&name[..], it, load))
                .collect();
            turns.retain(|(_, system, _)| system.takes(load));
            turns.push(("floor", &floor, control.unwrap_or(Load::calls(1, 1))));
            let mut rounds = vec![Vec::new(); turns.len()];
            let mut order: Vec<_> = (0..turns.len()).collect();
            for _ in 0..common.runs(3) {
                for &index in &order {
                    let (_, system, load) = turns[index];
                    rounds[index].push(system.run(load, span).await);
                }
                order.reverse();
            }
            let of_floor = rounds.last().into_iter().flatten();
            let [slowest, _, fastest] = spread(of_floor.map(|it| it.calls_per_second));
            noise = noise.max(fastest / slowest);
            let compared = turns.len() - usize::from(control.is_none());
            for (index, (other, ..)) in turns.iter().enumerate().take(compared) {
                println!("| {load} | {other} | {} |", medians(&rounds[index]));
                if !matches!(*other, "floor" | "baseline") {
                    bars.push(Bar {
                        load,
                        system: (*other).to_owned(),
                        is_ours: index == 0,
                        per_second: median_rate(&rounds[index]),
                    });
                }
                if index > 0 {
                    let ours = name(engine);
                    let ratio = ratio(&rounds[0], &rounds[index]);
                    ratios.push(format!("| {load} | {ours} to {other} | {ratio} |"));
                }
            }
        }
        limits::measure(common, &systems, measured).await;
        for (_, system) in systems {
            if let System::Rival(rival) = system {
                rival.stop().await;
            }
        }
    }
    println!("the floor's rounds differ by a factor of up to {noise:.2}");
    if noise > MAX_SPREAD {
        println!("NOISE: that is above {MAX_SPREAD}, so this run gives no ratios");
    } else if common.runs(3) < 3 {
        println!("fewer than three rounds cannot show noise, so this run gives no ratios");
    } else {
        println!("| load | throughput | of medians | lowest | highest |\n|---|---|---|---|---|");
        println!("{}", ratios.join("\n"));
        if let Some(file) = &options.chart {
            fs::write(file, chart::draw(&options.load, &bars)).expect("the chart is written");
        }
    }
}

/// Starts the engine, which comes first, and what it is compared with.
async fn start(
    engine: Engine,
    common: &Common,
    options: &Options,
    clients: &Path,
) -> Vec<(String, System)> {
    let mut systems = vec![(name(&engine), System::ours(options.plan(engine)).await)];
    for opponent in &options.against {
        let started = match (opponent, engine) {
            (Opponent::Redis, Engine::Pair) => Rival::redis(clients, 0).await.map(System::Rival),
            (Opponent::RedisWait, Engine::Pair) => {
                Rival::redis(clients, 1).await.map(System::Rival)
            }
            (Opponent::Postgres, Engine::Pair) => Rival::postgres(clients).await.map(System::Rival),
            (Opponent::Polling, Engine::Pair) => {
                let mut plan = options.plan(engine);
                plan.options.push("--busy-poll=500us".to_owned());
                Ok(System::ours(plan).await)
            }
            (Opponent::Etcd, Engine::Cluster) => Rival::etcd().await.map(System::Rival),
            (Opponent::Zookeeper, Engine::Cluster) => {
                let warm_up = common.scale(JVM_WARM_UP, Duration::from_millis(100));
                Rival::zookeeper(clients, warm_up).await.map(System::Rival)
            }
            (Opponent::Tls, _) => {
                let mut plan = options.plan(engine);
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
        let mut plan = options.plan(engine);
        plan.programs.clone_from(programs);
        systems.push(("baseline".to_owned(), System::ours(plan).await));
    }
    systems
}

fn medians(rounds: &[Figures]) -> String {
    let median = |figure: fn(&Figures) -> f64| spread(rounds.iter().map(figure))[1];
    format!(
        "{:.0} | {:.0} | {:.0} | {:.0} | {:.1} | {:.1}",
        median(|it| it.calls_per_second),
        median(|it| it.p50_us),
        median(|it| it.p99_us),
        median(|it| it.max_us),
        median(|it| it.server_cpu_us),
        median(|it| it.client_cpu_us),
    )
}

fn median_rate(rounds: &[Figures]) -> f64 {
    spread(rounds.iter().map(|it| it.calls_per_second))[1]
}

/// The ratio of the median throughputs, and the lowest and the highest ratio of a round.
fn ratio(ours: &[Figures], theirs: &[Figures]) -> String {
    let rounds = ours.iter().zip(theirs);
    let [min, _, max] = spread(rounds.map(|(a, b)| a.calls_per_second / b.calls_per_second));
    format!(
        "{:.2} | {min:.2} | {max:.2}",
        median_rate(ours) / median_rate(theirs)
    )
}
