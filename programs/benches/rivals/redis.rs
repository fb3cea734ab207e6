//! Locks in Redis: `SET NX PX`, and a script that compares and deletes.

use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::io::tcp::TcpSettings;
use redis::{AsyncConnectionConfig, Cmd, IntoConnectionInfo as _, RedisResult, cmd};

use crate::{Fallible, Load, Lock};

const RELEASE: &str =
    "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0";

const LEASE_MILLIS: u32 = 10_000;

/// Redis has no queue, so a waiter polls.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The same timeout as a clerk's.
const TIMEOUT: Option<Duration> = Some(Duration::from_secs(10));

pub(crate) struct Key {
    connection: MultiplexedConnection,
    key: String,
    /// The hash of [`RELEASE`].
    release: String,
    /// How many replicas must acknowledge each call.
    replicas: u32,
    /// The value of the key, which is unique for each grant.
    owner: u64,
}

/// Opens the connections, and returns a key for each task. Several tasks share a connection.
pub(crate) async fn connect(address: &str, load: Load, replicas: u32) -> Fallible<Vec<Key>> {
    let server = format!("redis://{address}").into_connection_info()?;
    let tcp = TcpSettings::default().set_nodelay(true);
    let client = redis::Client::open(server.set_tcp_settings(tcp))?;
    let config = AsyncConnectionConfig::new()
        // With the default buffer size, some tasks would have to wait for the next write.
        .set_pipeline_buffer_size(1_024)
        .set_connection_timeout(TIMEOUT)
        .set_response_timeout(TIMEOUT);
    let mut keys = Vec::new();
    for n in 0..load.connections {
        let connecting = client.get_multiplexed_async_connection_with_config(&config);
        let mut connection = connecting.await?;
        let mut script = cmd("SCRIPT");
        script.arg("LOAD").arg(RELEASE);
        let release: String = script.query_async(&mut connection).await?;
        for m in 0..load.tasks {
            keys.push(Key {
                connection: connection.clone(),
                // The keys have the same length as the lock names of `lockc bench`.
                key: format!("redis-bench/{:038}/{}", std::process::id(), load.lock(n, m)),
                release: release.clone(),
                replicas,
                owner: (keys.len() as u64) << 32,
            });
        }
    }
    Ok(keys)
}

impl Lock for Key {
    async fn acquire(&mut self) -> Fallible<()> {
        self.owner += 1;
        let mut set = cmd("SET");
        set.arg((&self.key, self.owner, "NX", "PX", LEASE_MILLIS));
        while !self.call(&set).await? {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn release(&mut self) -> Fallible<()> {
        let mut release = cmd("EVALSHA");
        release.arg((&self.release, 1, &self.key, self.owner));
        assert!(self.call(&release).await?, "the lease has not ended");
        Ok(())
    }
}

impl Key {
    async fn call(&mut self, command: &Cmd) -> RedisResult<bool> {
        if self.replicas == 0 {
            return command.query_async(&mut self.connection).await;
        }
        // The command and `WAIT` are pipelined, so that `WAIT` costs the client no extra round
        // trip. With a timeout of 0, `WAIT` returns only when the replicas have acknowledged.
        let mut both = redis::pipe();
        both.add_command(command.clone());
        both.cmd("WAIT").arg(self.replicas).arg(0).ignore();
        let (done,) = both.query_async(&mut self.connection).await?;
        Ok(done)
    }
}
