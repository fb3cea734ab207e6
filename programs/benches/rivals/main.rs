//! Takes and frees locks in another system, and prints what `lockc bench --json` would.
//!
//! Arguments: `SYSTEM ADDRESS CONNECTIONS TASKS WARM_UP SECONDS own|shared`. With `own`, each task
//! has a lock of its own, and every call counts. With `shared`, all wait for one lock, and every
//! grant counts. Like `lockc`, it runs on one thread.
//!
//! `floor-backup ADDRESS` and `floor-primary ADDRESS BACKUP` are the servers of the [`floor`].
//! `postgres-limits` is the load of [`limits`].

mod floor;
mod limits;
mod postgres;
mod redis;
mod zookeeper;

use std::error::Error;
use std::io;
use std::time::{Duration, Instant};

use tokio::task::{JoinSet, LocalSet};

type Fallible<T> = Result<T, Box<dyn Error>>;

/// A task's handle to its lock.
trait Lock: 'static {
    /// Waits until the lock is granted.
    async fn acquire(&mut self) -> Fallible<()>;
    async fn release(&mut self) -> Fallible<()>;
}

fn main() -> Fallible<()> {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let arguments: Vec<_> = arguments.iter().map(String::as_str).collect();
    let (system, address, load) = match arguments[..] {
        ["floor-backup", address] => return floor::backup(address),
        ["floor-primary", address, backup] => return floor::primary(address, backup),
        ["postgres-limits", address, ref numbers @ ..] => return limits::run(address, numbers),
        [system, address, connections, tasks, warm_up, seconds, locks] => {
            let load = Load {
                connections: connections.parse()?,
                tasks: tasks.parse()?,
                warm_up: Duration::from_secs_f64(warm_up.parse()?),
                measured: Duration::from_secs_f64(seconds.parse()?),
                is_contended: locks == "shared",
            };
            (system, address, load)
        }
        _ => return Err("expected SYSTEM ADDRESS CONNECTIONS TASKS WARM_UP SECONDS LOCKS".into()),
    };
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    LocalSet::new().block_on(&runtime.enable_all().build()?, async {
        match system {
            "floor" => load.run(floor::connect(address, load).await?).await,
            "postgres" => load.run(postgres::connect(address, load).await?).await,
            "redis" => load.run(redis::connect(address, load, 0).await?).await,
            "redis-wait" => load.run(redis::connect(address, load, 1).await?).await,
            "zookeeper" => load.run(zookeeper::connect(address, load).await?).await,
            _ => Err(format!("unknown system {system}").into()),
        }
    })
}

#[derive(Clone, Copy)]
struct Load {
    connections: u32,
    /// The number of tasks on each connection.
    tasks: u32,
    warm_up: Duration,
    measured: Duration,
    is_contended: bool,
}

impl Load {
    /// The number of the lock of a connection's task.
    const fn lock(self, connection: u32, task: u32) -> u32 {
        if self.is_contended {
            0
        } else {
            connection * self.tasks + task
        }
    }

    async fn run(self, locks: Vec<impl Lock>) -> Fallible<()> {
        let from = Instant::now() + self.warm_up;
        let mut running = JoinSet::new();
        for mut lock in locks {
            running.spawn_local(async move { (self.call(&mut lock, from).await, lock) });
        }
        let (measured, _connected): (Vec<_>, Vec<_>) = running.join_all().await.into_iter().unzip();
        self.report(measured.into_iter().collect::<Fallible<Vec<_>>>()?.concat());
        // The connections stay open until stdin is closed. PostgreSQL runs a process for each
        // connection, and the benchmark has yet to read the CPU time of those processes.
        io::copy(&mut io::stdin(), &mut io::sink())?;
        Ok(())
    }

    /// Returns the latencies of the calls that count and were answered in the measured time.
    async fn call(self, lock: &mut impl Lock, from: Instant) -> Fallible<Vec<Duration>> {
        let until = from + self.measured;
        let mut latencies = Vec::new();
        let mut asked = Instant::now();
        let mut note = |counts| {
            let answered = Instant::now();
            if counts && (from..until).contains(&answered) {
                latencies.push(answered - asked);
            }
            asked = answered;
            answered < until
        };
        loop {
            lock.acquire().await?;
            note(true);
            lock.release().await?;
            if !note(!self.is_contended) {
                return Ok(latencies);
            }
        }
    }

    fn report(self, mut latencies: Vec<Duration>) {
        latencies.sort_unstable();
        let rate = latencies.len() as f64 / self.measured.as_secs_f64();
        let [p50, p99, max] = [50, 99, 100].map(|percent| {
            let latency = latencies.get(latencies.len().saturating_sub(1) * percent / 100);
            latency.map_or(0.0, |it| it.as_secs_f64() * 1e6)
        });
        let latency = format!(r#"{{"p50":{p50},"p99":{p99},"max":{max}}}"#);
        println!(r#"{{"calls_per_second":{rate},"latency_us":{latency}}}"#);
    }
}
