//! Two real servers under attack, and an honest client whose calls are counted.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use lockservice::clerk::{CallError, Clerk, ServerReport, Unavailable, is_whole, status};
use lockservice::service::{Resource, RoleName, ServerStatus};
use lockservice::testkit::{Process, wait_until};
use lockservice::transport::{Addr, Network, Servers, SystemNetwork};
use lockservice::types::ServerId;
use tempfile::TempDir;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::support::memory;

/// Longer than any step takes, even on a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

/// For servers that must not fail over. A debug build on a busy machine can work on the requests of
/// its clients for longer than the default timeout, before it answers its peer.
pub(crate) const UNHURRIED: &[&str] = &["--peer-timeout", "10s"];

/// The most memory that a server may ever use, in KiB.
const MOST_MEMORY: u64 = 256 * 1024;

/// How much more memory than before a server may keep afterwards, in KiB.
const KEPT_MEMORY: u64 = 24 * 1024;

/// The servers, as processes on Unix sockets, whose closed connections occupy no ports.
pub(crate) struct Target {
    pub(crate) servers: Servers,
    processes: [Process; 2],
    _directory: TempDir,
}

impl Target {
    /// Starts both servers with `args`, and with a limit of descriptors if there is one.
    pub(crate) async fn start(args: &[&str], descriptors: Option<u32>) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let path = |name: &str| directory.path().join(name);
        let socket = |name| Addr::Unix(path(name));
        let servers = Servers::new(socket("a"), socket("b")).expect("two addresses");
        let list = servers.to_string();
        let run = |place: &str| {
            let limit = descriptors.map(|most| format!("ulimit -n {most} && "));
            let script = limit.unwrap_or_default() + r#"exec "$0" "$@""#;
            let lockd = env!("CARGO_BIN_EXE_lockd");
            let own = ["-c", &script, lockd, place, "--servers", &list];
            let args = own.iter().chain(args);
            Process::start(place, Path::new("sh"), args, path(place)).expect("lockd starts")
        };
        let target = Self {
            processes: [run("primary"), run("backup")],
            servers,
            _directory: directory,
        };
        target.wait_whole().await;
        target
    }

    pub(crate) fn address(&self, server: ServerId) -> &Addr {
        self.servers.address(server)
    }

    async fn reports(&self) -> Vec<ServerReport> {
        let network: Arc<dyn Network> = Arc::new(SystemNetwork::default());
        status(&network, &self.servers, Duration::from_secs(1)).await
    }

    pub(crate) async fn statuses(&self) -> Vec<Option<ServerStatus>> {
        let reports = self.reports().await.into_iter();
        reports.map(|report| report.status.ok()).collect()
    }

    pub(crate) async fn wait_whole(&self) {
        wait_until("a whole pair", TIMEOUT, async || {
            is_whole(&self.reports().await)
        })
        .await;
    }

    /// Returns the server that is primary.
    pub(crate) async fn primary(&self) -> Option<ServerId> {
        let statuses = self.statuses().await.into_iter().flatten();
        let mut primaries = statuses.filter(|status| status.role == RoleName::Primary);
        primaries.next().and_then(|status| status.server)
    }

    pub(crate) async fn clerk(&self) -> Clerk {
        let clerk = Clerk::connect(self.servers.clone()).await;
        clerk.expect("a server takes it on")
    }

    /// Checks that the pair is whole and serves calls, and that no server has ended or panicked.
    pub(crate) async fn is_used_as_if_nothing_had_happened(&mut self) {
        self.wait_whole().await;
        let clerk = self.clerk().await;
        assert!(clerk.lock("afterwards").await.expect("an answer"));
        assert!(!clerk.lock("afterwards").await.expect("an answer"));
        assert!(clerk.unlock("afterwards").await.expect("an answer"));
        clerk.close().await;
        for server in &mut self.processes {
            assert_eq!(server.status(), None, "it runs");
            let log = server.log();
            assert!(!log.contains("panicked"), "{log}");
        }
    }

    /// Returns the log of a server.
    pub(crate) fn log(&self, server: ServerId) -> String {
        self.process(server).log()
    }

    /// Returns the process ids of the servers.
    pub(crate) fn ids(&self) -> [u32; 2] {
        ServerId::BOTH.map(|server| self.process(server).id())
    }

    fn process(&self, server: ServerId) -> &Process {
        &self.processes[server.index()]
    }

    /// Returns the memory that the primary uses, in KiB.
    pub(crate) fn memory(&self) -> u64 {
        memory(&self.processes[0], "VmRSS")
    }

    /// Returns how many descriptors the primary has open.
    pub(crate) fn descriptors(&self) -> usize {
        let open = fs::read_dir(format!("/proc/{}/fd", self.processes[0].id()));
        open.expect("the process runs").count()
    }

    /// Waits until the primary has closed the connections that were opened since.
    pub(crate) async fn has_its_descriptors_back(&self, before: usize) {
        wait_until("connections to be closed", TIMEOUT, async || {
            self.descriptors() <= before
        })
        .await;
    }

    /// Checks the primary's peak memory. With jemalloc, also waits until it uses little more than
    /// `before`, in KiB.
    pub(crate) async fn has_its_memory_back(&self, before: u64) {
        let most = memory(&self.processes[0], "VmHWM");
        println!("memory: {before} KiB before, {most} at most");
        assert!(most < MOST_MEMORY, "at most {most} KiB");
        // The system's allocator may keep freed memory for the next peak.
        if !cfg!(feature = "jemalloc") {
            return;
        }
        wait_until("memory to be given back", TIMEOUT, async || {
            self.memory() < before + KEPT_MEMORY
        })
        .await;
        println!("memory: {} KiB after", self.memory());
    }
}

/// An honest client at work.
pub(crate) struct Honest {
    answered: Arc<AtomicU64>,
    stop: CancellationToken,
    working: JoinHandle<Calls>,
}

/// How many answers show that an honest client is served.
const SOME: u64 = 20;

/// What went wrong with an honest client's calls.
#[derive(Debug, Default)]
pub(crate) struct Calls {
    failed: u64,
    /// How often there was no room for its lock.
    refused: u64,
    slowest: Duration,
}

impl Honest {
    /// Locks and unlocks one name of its own, one call after the other.
    pub(crate) async fn start(target: &Target) -> Self {
        let clerk = target.clerk().await;
        let stop = CancellationToken::new();
        let answered = Arc::<AtomicU64>::default();
        let working = tokio::spawn(work(clerk, answered.clone(), stop.clone()));
        Self {
            answered,
            stop,
            working,
        }
    }

    /// Waits for [`SOME`] more answers.
    pub(crate) async fn advance(&self) {
        let goal = self.answered.load(Ordering::Relaxed) + SOME;
        wait_until("answers to an honest client", TIMEOUT, async || {
            self.answered.load(Ordering::Relaxed) >= goal
        })
        .await;
    }

    /// Stops it, and checks that at most one call in a thousand failed.
    pub(crate) async fn has_been_served(self) {
        self.stop.cancel();
        let calls = self.working.await.expect("it does not panic");
        let answered = self.answered.load(Ordering::Relaxed);
        println!("an honest client: {answered} answers, {calls:?}");
        assert!(
            answered > 0 && calls.failed * 1_000 <= answered,
            "{answered} answers, {calls:?}"
        );
    }
}

async fn work(clerk: Clerk, answered: Arc<AtomicU64>, stop: CancellationToken) -> Calls {
    let mut calls = Calls::default();
    let mut held = false;
    while !stop.is_cancelled() {
        let begun = tokio::time::Instant::now();
        let answer = if held {
            clerk.unlock("honest").await
        } else {
            clerk.lock("honest").await
        };
        calls.slowest = calls.slowest.max(begun.elapsed());
        match answer {
            Ok(done) => {
                assert!(done, "nobody else uses this lock");
                answered.fetch_add(1, Ordering::Relaxed);
                held = !held;
            }
            Err(CallError::Unavailable {
                reason:
                    Unavailable::Overloaded {
                        resource: Resource::Locks,
                        ..
                    },
                ..
            }) => calls.refused += 1,
            Err(error) => {
                println!("an honest call failed: {error}");
                calls.failed += 1;
            }
        }
    }
    clerk.close().await;
    calls
}
