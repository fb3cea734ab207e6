//! The clerk against fake servers, with a clock that moves only when all tasks wait.

mod acquire;
mod dials;
mod discovery;
mod events;
mod failover;
mod fake;
mod fallback;
mod guard;
mod health_check;
mod inspect;
mod lazy;
mod lists;
mod load;
mod logs;
mod long_lease;
mod open_session;
mod outside;
mod own;
mod reconcile;
mod session;
mod slow;
mod standby;
mod thundering_herd;
mod unavailable;
mod unpolled;
mod values;
mod with_lock;

use std::assert_matches;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use self::fake::{Fake, Reply, TIME_TO_LIVE};
use super::*;
use crate::config::{ATTEMPT_TIMEOUT, HEDGE_DELAY, RETRY_DELAY_MAX};
use crate::rpc::DialError;
use crate::service::{Refusal, Request, Resource, RoleName};
use crate::transport::{Addr, Listener, MemoryNetwork, Network, Servers, Stream};
use crate::types::{Seq, ServerId, SessionId};

const TIMEOUT: Duration = Duration::from_secs(10);

/// Why the servers were unavailable.
fn reason(error: impl Into<Error>) -> Unavailable {
    let error = error.into();
    let reason = error.unavailable().cloned();
    reason.unwrap_or_else(|| panic!("{error}"))
}

/// Two fake servers.
struct Pair {
    network: MemoryNetwork,
    servers: Servers,
    a: Fake,
    b: Fake,
    listening: Vec<JoinHandle<()>>,
}

impl Pair {
    fn down() -> Self {
        Self {
            network: MemoryNetwork::new(),
            servers: Servers::new("memory:a", "memory:b").expect("a pair"),
            a: Fake::new(ServerId::A),
            b: Fake::new(ServerId::B),
            listening: Vec::new(),
        }
    }

    async fn up() -> Self {
        let mut pair = Self::down();
        pair.start(ServerId::A).await;
        pair.start(ServerId::B).await;
        pair
    }

    async fn start(&mut self, server: ServerId) {
        let fake = if server == ServerId::A {
            &self.a
        } else {
            &self.b
        };
        self.listening.push(
            fake.listen(&self.network, self.servers.address(server))
                .await,
        );
    }

    /// Kills both servers.
    async fn kill(&mut self) {
        for listening in self.listening.drain(..) {
            listening.abort();
            assert!(listening.await.is_err_and(|error| error.is_cancelled()));
        }
    }

    fn builder(&self) -> ClerkBuilder {
        Clerk::builder(self.servers.clone()).network(Arc::new(self.network.clone()))
    }

    async fn clerk(&self) -> Clerk {
        self.builder().connect().await.expect("somebody answers")
    }
}

/// A network that records its dials, and delays them.
#[derive(Debug)]
struct Distant {
    network: MemoryNetwork,
    /// The delay of a dial, given its address and the number of earlier dials.
    delay: fn(&str, usize) -> Duration,
    dials: Mutex<Vec<String>>,
}

impl Distant {
    fn new(network: &MemoryNetwork, delay: fn(&str, usize) -> Duration) -> Arc<Self> {
        let network = network.clone();
        let dials = Mutex::default();
        Arc::new(Self {
            network,
            delay,
            dials,
        })
    }

    fn dials(&self) -> MutexGuard<'_, Vec<String>> {
        self.dials.lock().expect("no test panicked in here")
    }
}

impl Network for Distant {
    fn connect<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Stream>> {
        let delay = (self.delay)(&addr.to_string(), self.dials().len());
        self.dials().push(addr.to_string());
        sleep(delay).then(|()| self.network.connect(addr)).boxed()
    }

    fn listen<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Listener>> {
        self.network.listen(addr)
    }
}

/// Returns the output of `work`, and how long it took. Panics if `work` does not finish.
async fn timed<T>(work: impl Future<Output = T>) -> (T, Duration) {
    let start = Instant::now();
    let done = timeout(Duration::from_hours(24), work).await;
    (done.expect("it ends"), start.elapsed())
}

/// Tokio's clock ticks in milliseconds.
fn is_about(elapsed: Duration, expected: Duration) -> bool {
    elapsed.abs_diff(expected) <= Duration::from_millis(5)
}

#[tokio::test(start_paused = true)]
async fn what_is_no_lock_name_is_not_sent() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    for name in ["", &"x".repeat(1025)] {
        let error = clerk.lock(name).await.expect_err("no name");
        assert!(
            matches!(error, CallError::InvalidName(_)) && !error.may_have_happened(),
            "{error:?}"
        );
    }
    assert_eq!(pair.a.calls(), []);
}

#[tokio::test(start_paused = true)]
async fn each_server_reports_its_status_or_why_not() {
    let mut pair = Pair::down();
    pair.start(ServerId::A).await;
    let network: Arc<dyn Network> = Arc::new(pair.network.clone());
    let reports = status(&network, &pair.servers, TIMEOUT).await;
    let [a, b] = <[_; 2]>::try_from(reports).expect("one of each");
    assert_eq!(a.status.expect("answered").server, Some(ServerId::A));
    assert_eq!(b.address, *pair.servers.address(ServerId::B));
    let error = b.status.expect_err("nobody listens");
    assert_matches!(error, AttemptError::Dial(_));
}

#[test]
fn a_clerk_and_its_calls_go_to_any_task() {
    fn is_send<T: Send>(_: &T) {}
    fn is_send_and_sync<T: Clone + Send + Sync + 'static>() {}
    is_send_and_sync::<Clerk>();
    is_send(&Clerk::connect(Servers::default()));
    let _ = |clerk: Clerk| is_send(&clerk.lock("x"));
    let _ = |clerk: Clerk| is_send(&clerk.acquire("x"));
    let _ = |clerk: Clerk| is_send(&clerk.acquire_all(["x"]));
    let _ = |clerk: Clerk| is_send(&clerk.request_all(["x"]).try_acquire());
    let _ = |guard: LockGuard| is_send(&guard.release());
    let _ = |guard: LockGuard| is_send(&guard.lost());
}

#[tokio::test(start_paused = true)]
async fn a_clerk_says_how_its_servers_are_and_whether_it_is_closed() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    for report in clerk.status().await {
        let status = report.status.expect("answered");
        assert_eq!(status.server, Some(report.server));
    }
    let clone = clerk.clone();
    assert!(!clone.is_closed());
    clerk.close().await;
    assert!(clone.is_closed());
}
