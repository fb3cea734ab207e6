//! Measures how well a hot lock is used, by `acquire` and by `Clerk::mutex`.

use std::hint::spin_loop;
use std::thread;
use std::time::{Duration, Instant};

use futures::future::join_all;
use lockservice::{Clerk, ClerkBuilder, CohortMutex};
use tokio::runtime::Builder;

use crate::deployment::Plan;
use crate::{Common, name};

/// The number of clerks. Each has its own thread and runtime, as a process would.
const CLERKS: usize = 4;

const TASKS_PER_CLERK: usize = 16;

/// The time that the clerks get to connect.
const LEAD_TIME: Duration = Duration::from_millis(300);

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// How long each holder computes
    #[arg(long, value_delimiter = ',', value_parser = lockservice::internals::settings::span)]
    #[arg(default_value = "0s,200us,1ms")]
    work: Vec<Duration>,
}

#[derive(Debug, Clone, Copy)]
struct Load {
    has_mutex: bool,
    work: Duration,
    begin: Instant,
    end: Instant,
}

/// What some tasks have done until the end of the load.
#[derive(Debug, Clone, Copy, Default)]
struct Tally {
    turns: u32,
    longest_wait: Duration,
}

impl Tally {
    fn add(self, other: Self) -> Self {
        Self {
            turns: self.turns + other.turns,
            longest_wait: self.longest_wait.max(other.longest_wait),
        }
    }
}

pub(crate) async fn measure(common: &Common, options: &Options) {
    let time = common.scale(Duration::from_secs(3), Duration::from_millis(300));
    println!(
        "| engine | work | by | turns/s | in use | longest wait, ms | smallest share |\n{}|",
        "|---".repeat(7)
    );
    for engine in &common.engine {
        let deployment = Plan::new(*engine).start().await;
        let builder = deployment.builder().await;
        for &work in options.work.iter().take(common.scale(usize::MAX, 1)) {
            for (by, has_mutex) in [("acquire", false), ("mutex", true)] {
                let begin = Instant::now() + LEAD_TIME;
                let load = Load {
                    has_mutex,
                    work,
                    begin,
                    end: begin + time,
                };
                let tallies = thread::scope(|scope| {
                    let clerks = [(); CLERKS].map(|()| scope.spawn(|| run(builder.clone(), load)));
                    clerks.map(|it| it.join().expect("no call fails"))
                });
                let all = tallies.into_iter().fold(Tally::default(), Tally::add);
                let least = tallies.iter().map(|it| it.turns).min().unwrap_or_default();
                println!(
                    "| {} | {work:?} | {by} | {:.0} | {:.0} % | {:.0} | {:.0} % |",
                    name(engine),
                    f64::from(all.turns) / time.as_secs_f64(),
                    100.0 * (work * all.turns).div_duration_f64(time),
                    all.longest_wait.as_secs_f64() * 1e3,
                    100.0 * f64::from(least) / f64::from(all.turns),
                );
            }
        }
    }
}

fn run(builder: ClerkBuilder, load: Load) -> Tally {
    let runtime = Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(async {
        let clerk = builder.connect().await.expect("servers that answer");
        let mutex = clerk.mutex("hot").expect("a name");
        tokio::time::sleep_until(load.begin.into()).await;
        let spawn = |_| tokio::spawn(take_turns(clerk.clone(), mutex.clone(), load));
        let tallies = join_all((0..TASKS_PER_CLERK).map(spawn)).await.into_iter();
        clerk.close().await;
        let tallies = tallies.map(|it| it.expect("no call fails"));
        tallies.fold(Tally::default(), Tally::add)
    })
}

async fn take_turns(clerk: Clerk, mutex: CohortMutex, load: Load) -> Tally {
    let mut tally = Tally::default();
    while Instant::now() < load.end {
        let asked = Instant::now();
        let released = if load.has_mutex {
            let guard = mutex.lock().await.expect("a grant");
            tally = tally.add(work(asked, load));
            guard.release().await
        } else {
            let guard = clerk.acquire("hot").await.expect("a grant");
            tally = tally.add(work(asked, load));
            guard.release().await
        };
        released.expect("it is still held");
    }
    tally
}

fn work(asked: Instant, load: Load) -> Tally {
    let granted = Instant::now();
    while granted.elapsed() < load.work {
        spin_loop();
    }
    Tally {
        turns: u32::from(granted + load.work <= load.end),
        longest_wait: granted - asked,
    }
}
