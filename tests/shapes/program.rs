//! What a program under test has: servers, a flavour of runtime, and a rival for its locks.

use std::thread;
use std::time::Duration;

use lockservice::clerk::ClerkBuilder;
use lockservice::testkit::wait_until;
use lockservice::{Clerk, Servers};
use tokio::runtime::{Builder, Runtime};

/// Longer than any step takes.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// A lease that no test waits out: a lock that comes free was released.
const LONG_LEASE: Duration = Duration::from_mins(10);

/// A lease that tests wait out.
pub(crate) const SHORT_LEASE: Duration = Duration::from_secs(3);

/// Far longer than a release takes.
pub(crate) const A_WHILE: Duration = Duration::from_secs(1);

/// The workers of a multi-thread runtime.
pub(crate) const WORKERS: usize = 2;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Flavour {
    CurrentThread,
    MultiThread,
}

impl Flavour {
    pub(crate) const BOTH: [Self; 2] = [Self::CurrentThread, Self::MultiThread];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::CurrentThread => "current_thread",
            Self::MultiThread => "multi_thread",
        }
    }

    fn runtime(self) -> Runtime {
        let mut builder = match self {
            Self::CurrentThread => Builder::new_current_thread(),
            Self::MultiThread => Builder::new_multi_thread(),
        };
        let runtime = builder.worker_threads(WORKERS).enable_all().build();
        runtime.expect("a runtime")
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Program {
    prefix: String,
    flavour: Flavour,
    pub(crate) servers: Servers,
}

impl Program {
    pub(crate) fn new(test: &str, flavour: Flavour, servers: Servers) -> Self {
        Self {
            prefix: test.to_owned(),
            flavour,
            servers,
        }
    }

    /// The name of one of this program's locks.
    pub(crate) fn lock(&self, name: impl std::fmt::Display) -> String {
        format!("{}/{name}", self.prefix)
    }

    /// The lock of a program that needs only one.
    pub(crate) fn job(&self) -> String {
        self.lock("job")
    }

    pub(crate) fn runtime(&self) -> Runtime {
        self.flavour.runtime()
    }

    pub(crate) fn builder(&self) -> ClerkBuilder {
        Clerk::builder(self.servers.clone()).lease(LONG_LEASE)
    }

    pub(crate) async fn clerk(&self) -> Clerk {
        self.builder().connect().await.expect("a server answers")
    }

    pub(crate) async fn clerk_with_short_lease(&self) -> Clerk {
        let connected = self.builder().lease(SHORT_LEASE).connect().await;
        connected.expect("a server answers")
    }

    /// Runs `work` with another clerk, which shares no thread with the program. Blocks meanwhile.
    pub(crate) fn rival<T: Send>(&self, work: impl AsyncFnOnce(&Clerk) -> T + Send) -> T {
        let run = || {
            Flavour::CurrentThread.runtime().block_on(async {
                let clerk = self.clerk().await;
                let output = work(&clerk).await;
                clerk.close().await;
                output
            })
        };
        thread::scope(|scope| scope.spawn(run).join()).expect("the rival's checks hold")
    }

    /// Blocks for `time`, and checks that a rival does not get the job's lock in it.
    pub(crate) fn work_for(&self, time: Duration) {
        self.work_under(&self.job(), time);
    }

    pub(crate) fn work_under(&self, lock: &str, time: Duration) {
        let acquired = self.rival(async |rival| {
            let acquired = rival.request(lock).timeout(time).acquire().await;
            acquired.map(drop)
        });
        // Any error passes, because on a busy machine the rival's request may time out without a
        // reply.
        assert!(acquired.is_err(), "a rival has the lock during the work");
    }

    /// Blocks until none of the program's locks is held.
    pub(crate) fn wait_until_free(&self) {
        self.rival(async |rival| Self::expect_no_locks(rival, &self.prefix).await);
    }

    pub(crate) async fn expect_no_locks(clerk: &Clerk, prefix: &str) {
        let is_free = async || clerk.list(prefix).await.expect("an answer").is_empty();
        wait_until("the program's locks are free", PATIENCE, is_free).await;
    }
}
