//! The thread that stands by for a clerk's runtime. These tests run by the real clock.

use tokio::runtime::Runtime;

use super::fake::Kind;
use super::*;
use crate::clerk::call::pending_releases::PendingReleases;
use crate::config::OVERLOAD_REDIAL_DELAY;
use crate::testkit::wait_until;

/// A network that the thread may use.
#[derive(Debug)]
struct Anywhere(MemoryNetwork);

impl Network for Anywhere {
    fn connect<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Stream>> {
        self.0.connect(addr)
    }

    fn listen<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Listener>> {
        self.0.listen(addr)
    }

    fn is_reached_from_any_runtime(&self) -> bool {
        true
    }
}

async fn hold(pair: &Pair) -> LockGuard {
    let network = Arc::new(Anywhere(pair.network.clone()));
    let clerk = pair.builder().network(network).connect_lazily();
    let guard = clerk.expect("valid options").acquire("x").await;
    guard.expect("granted")
}

#[test]
fn the_end_of_a_runtime_frees_its_locks_once_no_guard_is_left() {
    let [servers, main] = [(); 2].map(|()| Runtime::new().expect("threads"));
    let pair = servers.block_on(Pair::up());
    let guard = main.block_on(hold(&pair));
    drop(main);
    assert_eq!(pair.a.count(Kind::CloseSession), 0, "it is still in use");
    drop(guard);
    let closed = async { timeout(6 * TIMEOUT, pair.a.was_asked_to(Kind::CloseSession, 1)).await };
    servers.block_on(closed).expect("the session is closed");
}

#[test]
fn a_call_goes_on_when_the_runtime_ends_that_began_to_connect() {
    let servers = Runtime::new().expect("threads");
    let pair = servers.block_on(Pair::up());
    // The first two dials hang, and the redial delay is longer than the timeout of the call.
    let network = Distant::new(&pair.network, |_, earlier| TIMEOUT * u32::from(earlier < 2));
    let builder = pair.builder().network(network.clone());
    let builder = builder.timeout(OVERLOAD_REDIAL_DELAY * 3 / 4);
    let [first, second] = [(); 2].map(|()| Runtime::new().expect("threads"));
    let clerk = first.block_on(async { builder.connect_lazily() });
    let clerk = clerk.expect("valid options");
    let clone = clerk.clone();
    first.spawn(async move { clone.lock("x").await });
    second.block_on(async {
        let has_dialled = async || network.dials().len() == 2;
        wait_until("the first dials", TIMEOUT, has_dialled).await;
        let mut call = clerk.lock("y").boxed();
        assert!(futures::poll!(&mut call).is_pending());
        first.shutdown_background();
        assert_eq!(call.await, Ok(true));
    });
}

/// The standby thread would wait for itself, and renew no lease meanwhile.
#[test]
fn the_thread_never_waits_for_releases() {
    let network = Anywhere(MemoryNetwork::new());
    let thread = crate::clerk::session::standby_runtime(&network).expect("it starts");
    let waits = thread.spawn(async { PendingReleases::default().may_wait() });
    assert!(!thread.block_on(waits).expect("no panic"));
    assert!(PendingReleases::default().may_wait());
}

/// If each of the 1,000 waits ran until its timeout, the test would take 500 s.
#[tokio::test]
async fn a_thread_waits_once_for_releases_that_no_server_answers() {
    let pending = Arc::<PendingReleases>::default();
    let _unanswered = pending.add(None);
    let waits = tokio::task::spawn_blocking(move || (0..1_000).for_each(|_| pending.wait()));
    let ended = timeout(6 * TIMEOUT, waits).await;
    ended.expect("it gives up").expect("no panic");
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn failing_servers_are_not_taken_for_a_blocked_runtime() {
    let pair = Pair::up().await;
    let guard = hold(&pair).await;
    pair.a.on_session(Reply::No(Refusal::NotReady));
    pair.b.on_session(Reply::No(Refusal::NotReady));
    assert_eq!(guard.lost().await, LossReason::Expired);
    assert_eq!((pair.a.connections(), pair.b.connections()), (1, 1));
}
