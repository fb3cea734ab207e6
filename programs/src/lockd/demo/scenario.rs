//! Two clients contend for a lock while the primary of a real pair is killed.
//!
//! The package `lockservice-demo` includes this file too, so it uses only the library. The program
//! that runs it must serve when it is started as `PROGRAM ROLE --servers LIST`.

use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use tokio::try_join;

use lockservice::clerk::{self, Clerk};
use lockservice::transport::{Network, Servers, SystemNetwork};
use lockservice::types::ServerId;

const LOCK: &str = "jobs/nightly";

/// Far longer than the demo takes, even on a busy machine.
const TIMEOUT: Duration = Duration::from_mins(1);

/// How often the servers are asked whether they have formed a pair.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How often to start the pair: another process may take a free port before a server binds it.
const ATTEMPTS: usize = 3;

#[derive(Debug, thiserror::Error)]
pub(crate) enum DemoError {
    #[error("cannot run the servers: {0}")]
    System(#[from] io::Error),
    #[error("a server exited: {0}")]
    Exited(String),
    #[error(transparent)]
    Clerk(clerk::Error),
    #[error("expected {0}")]
    Expected(&'static str),
    #[error("timed out after {TIMEOUT:?}")]
    Timeout,
}

fn failed(error: impl Into<clerk::Error>) -> DemoError {
    DemoError::Clerk(error.into())
}

/// Runs the demo, and tells each step by `print`. Its servers are gone when it ends or is dropped.
pub(crate) async fn run<E: From<DemoError>>(
    print: impl AsyncFn(String) -> Result<(), E>,
) -> Result<(), E> {
    let say = async |who: &str, what: &str| print(format!("{who:<10}{what}\n")).await;
    let ended = timeout(TIMEOUT, demonstrate(say)).await;
    ended.map_err(|_| DemoError::Timeout)?
}

async fn demonstrate<E: From<DemoError>>(
    say: impl AsyncFn(&str, &str) -> Result<(), E>,
) -> Result<(), E> {
    let Pair {
        servers,
        primary,
        backup,
    } = Pair::start().await?;
    for (role, id, server) in [
        ("primary", ServerId::A, &primary),
        ("backup", ServerId::B, &backup),
    ] {
        let address = servers.address(id);
        let pid = server.0.id();
        say(role, &format!("serves on {address} (pid {pid})")).await?;
    }
    let first = Clerk::connect(servers.clone()).await.map_err(failed)?;
    let second = Clerk::connect(servers).await.map_err(failed)?;

    let guard = first.acquire(LOCK).await.map_err(failed)?;
    let token = guard.token();
    say(
        "client 1",
        &format!("acquired {LOCK} with fencing token {token}"),
    )
    .await?;
    let waiting = async { Ok::<_, E>(second.acquire(LOCK).await.map_err(failed)?) };
    let holding = async {
        guard.contended().await;
        say("client 2", &format!("waits for {LOCK}")).await?;
        drop(primary);
        say("primary", "killed with SIGKILL").await?;

        let lock = first.show(LOCK).await.map_err(failed)?;
        if !lock.holders().map(|holder| holder.token).eq([Some(token)]) {
            return Err(DemoError::Expected("the same holder after the failover").into());
        }
        let state = format!("still held with token {token}, {} waiting", lock.waiters);
        say("backup", &format!("took over: {LOCK} is {state}")).await?;
        guard.release().await.map_err(failed)?;
        say("client 1", &format!("released {LOCK}")).await
    };
    let (guard, ()) = try_join!(waiting, holding)?;

    let next = guard.token();
    if next <= token {
        return Err(DemoError::Expected("a higher token for the next holder").into());
    }
    say(
        "client 2",
        &format!("acquired {LOCK} with the higher token {next}"),
    )
    .await?;
    guard.release().await.map_err(failed)?;
    say("client 2", &format!("released {LOCK}")).await?;
    first.close().await;
    second.close().await;
    drop(backup);
    say("backup", "stopped").await
}

/// Two servers on loopback that have formed a pair.
struct Pair {
    servers: Servers,
    primary: ServerProcess,
    backup: ServerProcess,
}

impl Pair {
    async fn start() -> Result<Self, DemoError> {
        for _ in 1..ATTEMPTS {
            match Self::start_once().await {
                Err(DemoError::Exited(_)) => {}
                started => return started,
            }
        }
        Self::start_once().await
    }

    async fn start_once() -> Result<Self, DemoError> {
        let servers = free_addresses()?;
        let mut pair = Self {
            primary: ServerProcess::start("primary", &servers)?,
            backup: ServerProcess::start("backup", &servers)?,
            servers,
        };
        let network: Arc<dyn Network> = Arc::new(SystemNetwork::default());
        while !clerk::is_whole(&clerk::status(&network, &pair.servers, TIMEOUT / 10).await) {
            pair.primary.check()?;
            pair.backup.check()?;
            sleep(POLL_INTERVAL).await;
        }
        Ok(pair)
    }
}

fn free_addresses() -> io::Result<Servers> {
    let bind = || TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
    let first = bind()?;
    let second = bind()?;
    let list = format!("{},{}", first.local_addr()?, second.local_addr()?);
    list.parse().map_err(io::Error::other)
}

/// A server, which is killed when this is dropped.
struct ServerProcess(Child);

impl ServerProcess {
    fn start(role: &str, servers: &Servers) -> io::Result<Self> {
        Command::new(std::env::current_exe()?)
            .args([role, "--servers", &servers.to_string()])
            // The user's environment variables are meant for other servers, not for the demo's.
            .env_clear()
            // A server of `lockservice-demo` exits when this pipe closes. `lockd` ignores it.
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .map(Self)
    }

    /// Fails with the last line of its log if it has exited.
    fn check(&mut self) -> Result<(), DemoError> {
        let Some(status) = self.0.try_wait()? else {
            return Ok(());
        };
        let log = self.0.stderr.take().map(io::read_to_string).transpose()?;
        let last = log.and_then(|log| log.lines().last().map(str::to_owned));
        Err(DemoError::Exited(
            last.unwrap_or_else(|| status.to_string()),
        ))
    }
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        // An error means that the server has already exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
