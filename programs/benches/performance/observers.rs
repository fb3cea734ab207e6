//! Measures how soon observers learn of a grant, and what watching and listing cost.

use std::time::{Duration, Instant};

use lockservice::testkit::Direction;
use lockservice::{Clerk, Token};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::calls::fill;
use crate::deployment::{Deployment, Plan};
use crate::process::CpuMeter;
use crate::{Common, TIMEOUT, name, spread};

const LOCK: &str = "service/leader";
const PREFIX: &str = "service/";
const WATCHERS: usize = 20;
const ROUND_TRIP: Duration = Duration::from_millis(50);

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// What to measure
    #[arg(long, value_delimiter = ',', default_value = "grant,idle,list")]
    only: Vec<Figure>,
    /// How many observe one lock in `grant` [default: 1,000]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    observers: Option<u32>,
    /// How many other locks are held in `idle` and `list` [default: 1,000,000]
    #[arg(long)]
    locks: Option<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Figure {
    Grant,
    Idle,
    List,
}

pub(crate) async fn measure(common: &Common, options: &Options) {
    lockservice::internals::descriptors::raise_limit();
    let wants = |figure| options.only.contains(&figure);
    let (observers, locks) = common.scale((1_000, 1_000_000), (10, 1_000));
    let observers = options.observers.unwrap_or(observers);
    let locks = options.locks.unwrap_or(locks);
    for engine in &common.engine {
        let mut plan = Plan::new(*engine);
        let engine = name(engine);
        if wants(Figure::Grant) {
            let deployment = plan.clone().start().await;
            let [_, lone, _] = grants(&deployment, 0, common.runs(200)).await;
            for (count, runs) in [(1, 200), (observers, 11)] {
                let [_, median, max] = grants(&deployment, count, common.runs(runs)).await;
                println!(
                    "{engine}, {count} observing: all know of a grant after {median:.3} ms (at \
                     most {max:.3}), {:.2} x a lone call of {lone:.3} ms",
                    median / lone
                );
            }
        }
        if wants(Figure::Idle) || wants(Figure::List) {
            plan.has_proxies = true;
            let deployment = plan.start().await;
            let clerk = deployment.clerk().await;
            fill(&clerk, locks, 16).await;
            clerk.lock(LOCK).await.expect("an answer");
            if wants(Figure::List) {
                let took = distant_list(&deployment, &clerk).await;
                println!("{engine}, {locks} locks, {ROUND_TRIP:?} apart: ls takes {took:.2?}");
            }
            if wants(Figure::Idle) {
                let span = Duration::from_millis(common.scale(4_000, 100));
                for watchers in [0, WATCHERS] {
                    let percent = 100.0 * idle_cores(&deployment, watchers, span).await;
                    println!("{engine}, {locks} locks, {watchers} watchers: {percent:.1} % CPU");
                }
            }
        }
    }
}

/// Returns the [`spread`] of the milliseconds from an `acquire` until the last observer knows of
/// it. Without observers, until its reply.
async fn grants(deployment: &Deployment, observers: u32, runs: u32) -> [f64; 3] {
    let holder = deployment.clerk().await;
    let builder = deployment.builder().await;
    let (tell, mut seen) = mpsc::channel(observers as usize + 1);
    let mut tasks = JoinSet::new();
    for _ in 0..observers {
        let clerk = builder.clone().connect().await.expect("a server");
        tasks.spawn(observe(clerk, tell.clone()));
    }
    let mut all_see = async |expected| {
        let mut last = None;
        for _ in 0..observers {
            let state = timeout(TIMEOUT, seen.recv()).await.ok().flatten();
            let (token, at) = state.expect("every observer is told");
            assert_eq!(token, expected);
            last = Some(at);
        }
        last
    };
    let mut millis = Vec::new();
    for _ in 0..runs {
        all_see(None).await;
        // The pause lets the observers' next requests reach the server. In real use, those requests
        // arrive long before the next change.
        sleep(Duration::from_micros(1_000 + 50 * u64::from(observers))).await;
        let asked = Instant::now();
        let guard = holder.acquire(LOCK).await.expect("a grant");
        let granted = Instant::now();
        let known = all_see(Some(guard.token())).await.unwrap_or(granted);
        millis.push((known - asked).as_secs_f64() * 1e3);
        guard.release().await.expect("it is still held");
    }
    spread(millis)
}

async fn observe(clerk: Clerk, tell: mpsc::Sender<(Option<Token>, Instant)>) {
    let mut states = clerk.observe(LOCK);
    while let Some(holders) = states.next().await {
        let token = holders.expect("contact").first().and_then(|it| it.token);
        let told = tell.send((token, Instant::now())).await;
        told.expect("the receiver outlives this task");
    }
}

/// Returns how many cores the leader uses while nothing changes.
async fn idle_cores(deployment: &Deployment, watchers: usize, span: Duration) -> f64 {
    let mut tasks = JoinSet::new();
    for _ in 0..watchers {
        let mut watch = deployment.clerk().await.watch(PREFIX);
        watch.event().await.expect("the lock that is held");
        tasks.spawn(async move { watch.event().await });
    }
    let cpu = CpuMeter::start([deployment.pids()[deployment.leader().await.0]]);
    sleep(span).await;
    assert!(tasks.try_join_next().is_none(), "nothing changes");
    cpu.cores()
}

async fn distant_list(deployment: &Deployment, clerk: &Clerk) -> Duration {
    let set_delay = |delay| {
        for proxy in &deployment.proxies {
            proxy.delay(Direction::Requests, delay);
            proxy.delay(Direction::Replies, delay);
        }
    };
    set_delay(ROUND_TRIP / 2);
    let begun = Instant::now();
    assert_eq!(clerk.list(PREFIX).await.expect("a listing").len(), 1);
    let took = begun.elapsed();
    set_delay(Duration::ZERO);
    took
}
