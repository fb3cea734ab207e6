//! Two real servers under attack, and an honest client whose calls are counted.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use lockservice::clerk::{CallError, Clerk, Resource, RoleName, ServerStatus, Unavailable};
use lockservice::testkit::wait_until;
use lockservice::transport::{Addr, Servers};
use lockservice::types::ServerId;
use lockservice_test_support::testbed::{Testbed, layer};
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::support::memory;
use crate::support::whole::wait_until_whole;

/// Longer than any step takes, even on a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

/// For servers that must not fail over. A debug build on a busy machine can work on the requests of
/// its clients for longer than the default timeout, before it answers its peer.
pub(crate) const UNHURRIED: &[&str] = &["--peer-timeout", "10s"];

/// How long a server may take to report its status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// The most memory that a server may ever use, in KiB.
const MOST_MEMORY: u64 = 256 * 1024;

/// How much more memory than before a server may keep afterwards, in KiB.
const KEPT_MEMORY: u64 = 24 * 1024;

/// The servers, as processes on Unix sockets, whose closed connections occupy no ports.
pub(crate) struct Target {
    pub(crate) servers: Servers,
    testbed: Testbed,
}

layer!(Target);

impl Target {
    /// Starts both servers with `args`, and with a limit of descriptors if there is one.
    pub(crate) async fn start(args: &[&str], descriptors: Option<u32>) -> Self {
        let mut testbed = Testbed::on_sockets(&["a", "b"]);
        for server in 0..2 {
            let mut lockd = testbed.lockd(server).args(args);
            if let Some(limit) = descriptors {
                lockd = lockd.after(format!("ulimit -n {limit}"));
            }
            testbed.spawn(server, lockd);
        }
        let servers = testbed.servers();
        let target = Self { servers, testbed };
        target.wait_whole().await;
        target
    }

    pub(crate) fn address(&self, server: ServerId) -> &Addr {
        self.servers.address(server)
    }

    pub(crate) async fn statuses(&self) -> Vec<Option<ServerStatus>> {
        let reports = self.reports(STATUS_TIMEOUT).await.into_iter();
        reports.map(|report| report.status.ok()).collect()
    }

    pub(crate) async fn wait_whole(&self) {
        wait_until_whole(TIMEOUT, async || self.reports(STATUS_TIMEOUT).await).await;
    }

    /// Returns the server that is primary.
    pub(crate) async fn primary(&self) -> Option<ServerId> {
        let statuses = self.statuses().await.into_iter().flatten();
        let mut primaries = statuses.filter(|status| status.role == RoleName::Primary);
        primaries.next().and_then(|status| status.server)
    }

    /// Checks that the pair is whole and serves calls, and that no server has ended or panicked.
    pub(crate) async fn is_used_as_if_nothing_had_happened(&mut self) {
        self.wait_whole().await;
        let clerk = self.clerk().await;
        assert!(clerk.lock("afterwards").await.expect("an answer"));
        assert!(!clerk.lock("afterwards").await.expect("an answer"));
        assert!(clerk.unlock("afterwards").await.expect("an answer"));
        clerk.close().await;
        self.assert_alive();
    }

    /// Returns the process ids of the servers.
    pub(crate) fn ids(&self) -> [u32; 2] {
        [0, 1].map(|server| self.process(server).id())
    }

    /// Returns the memory that the primary uses, in KiB.
    pub(crate) fn memory(&self) -> u64 {
        memory(self.process(0), "VmRSS")
    }

    /// Returns how many descriptors the primary has open.
    pub(crate) fn descriptors(&self) -> usize {
        let open = fs::read_dir(format!("/proc/{}/fd", self.process(0).id()));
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
        let most = memory(self.process(0), "VmHWM");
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

/// Between two calls, so that the client leaves the processor to the servers and their load.
const PAUSE: Duration = Duration::from_millis(5);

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
        sleep(PAUSE).await;
    }
    clerk.close().await;
    calls
}
