//! The thread that stands by for a clerk's runtime. These tests run by the real clock.

use tokio::runtime::Runtime;

use super::fake::Kind;
use super::*;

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
