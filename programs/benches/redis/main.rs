//! Takes and frees locks in Redis, and prints what `lockc bench --json` would.
//!
//! Arguments: `ADDRESS CONNECTIONS TASKS WARM_UP SECONDS REPLICAS`. Each connection is multiplexed
//! among `TASKS` tasks, and each task has a lock of its own. Like `lockc`, it runs on one thread.

use std::error::Error;
use std::time::{Duration, Instant};

use redis::aio::MultiplexedConnection;
use redis::io::tcp::TcpSettings;
use redis::{AsyncConnectionConfig, Cmd, IntoConnectionInfo as _, RedisResult, cmd};
use tokio::task::JoinSet;

const RELEASE: &str =
    "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0";

const LEASE_MILLIS: u32 = 10_000;

/// As for a clerk.
const TIMEOUT: Option<Duration> = Some(Duration::from_secs(10));

fn main() -> Result<(), Box<dyn Error>> {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_all().build()?.block_on(run())
}

async fn run() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let [address, connections, tasks, warm_up, seconds, replicas] = &arguments[..] else {
        return Err("expected ADDRESS CONNECTIONS TASKS WARM_UP SECONDS REPLICAS".into());
    };
    let server = format!("redis://{address}").into_connection_info()?;
    let tcp = TcpSettings::default().set_nodelay(true);
    let client = redis::Client::open(server.set_tcp_settings(tcp))?;
    let config = AsyncConnectionConfig::new()
        // The default would make some tasks wait for the next write.
        .set_pipeline_buffer_size(1_024)
        .set_connection_timeout(TIMEOUT)
        .set_response_timeout(TIMEOUT);
    let mut callers = Vec::new();
    for n in 0..connections.parse::<u32>()? {
        let connecting = client.get_multiplexed_async_connection_with_config(&config);
        let mut connection = connecting.await?;
        let mut load = cmd("SCRIPT");
        load.arg("LOAD").arg(RELEASE);
        let release: String = load.query_async(&mut connection).await?;
        for m in 0..tasks.parse::<u32>()? {
            callers.push(Caller {
                connection: connection.clone(),
                // As long as the names of `lockc bench`.
                key: format!("redis-bench/{:036}/{n}/{m}", std::process::id()),
                release: release.clone(),
                replicas: replicas.parse()?,
            });
        }
    }
    let seconds = seconds.parse()?;
    let from = Instant::now() + Duration::from_secs_f64(warm_up.parse()?);
    let until = from + Duration::from_secs_f64(seconds);
    let running: JoinSet<_> = callers.into_iter().map(|it| it.run(from, until)).collect();
    let mut latencies = Vec::new();
    for measured in running.join_all().await {
        latencies.extend(measured?);
    }
    report(latencies, seconds);
    Ok(())
}

fn report(mut latencies: Vec<Duration>, seconds: f64) {
    latencies.sort_unstable();
    let rate = latencies.len() as f64 / seconds;
    let [p50, p99] = [50, 99].map(|percent| {
        let latency = latencies.get(latencies.len() * percent / 100);
        latency.map_or(0.0, |it| it.as_secs_f64() * 1e6)
    });
    println!(r#"{{"calls_per_second":{rate},"latency_us":{{"p50":{p50},"p99":{p99}}}}}"#);
}

struct Caller {
    connection: MultiplexedConnection,
    key: String,
    /// The hash of [`RELEASE`].
    release: String,
    replicas: u32,
}

impl Caller {
    /// Returns the latencies of the calls that were answered between `from` and `until`.
    async fn run(mut self, from: Instant, until: Instant) -> RedisResult<Vec<Duration>> {
        let mut latencies = Vec::new();
        let mut asked = Instant::now();
        let mut owner = 0_u64;
        while asked < until {
            owner += 1;
            let (mut acquire, mut release) = (cmd("SET"), cmd("EVALSHA"));
            acquire.arg((&self.key, owner, "NX", "PX", LEASE_MILLIS));
            release.arg((&self.release, 1, &self.key, owner));
            for command in [acquire, release] {
                assert!(self.call(command).await?, "nobody else uses the lock");
                let answered = Instant::now();
                if (from..until).contains(&answered) {
                    latencies.push(answered - asked);
                }
                asked = answered;
            }
        }
        Ok(latencies)
    }

    async fn call(&mut self, command: Cmd) -> RedisResult<bool> {
        if self.replicas == 0 {
            return command.query_async(&mut self.connection).await;
        }
        // Pipelined, so that `WAIT` costs the client no round trip. Without a timeout, it returns
        // only when the replicas have acknowledged.
        let mut both = redis::pipe();
        both.add_command(command);
        both.cmd("WAIT").arg(self.replicas).arg(0).ignore();
        let (done,) = both.query_async(&mut self.connection).await?;
        Ok(done)
    }
}
