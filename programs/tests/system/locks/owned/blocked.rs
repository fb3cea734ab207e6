//! Locks of a task that blocks one thread of its runtime, or all of them.

use std::cell::Cell;
use std::sync::{Arc, Barrier};
use std::thread;
use std::time::{Duration, Instant};

use futures::future::join_all;
use lockservice::clerk::{Clerk, GuardState, LossReason};
use lockservice::testkit::{Pair, PairOptions, Uplink};
use lockservice::types::Token;
use tokio::runtime::{Builder, Runtime};
use tokio::time::sleep;

use super::{LONG, clerk};
use crate::support::vanish::{OneRuntime, pass, runtime};

/// The standby thread takes over with 40 % of it left, so a busy machine may delay that by 2 s.
const LEASE: Duration = Duration::from_secs(5);

/// It polls its guard in a loop, and never yields to another task.
#[test]
fn a_task_that_blocks_its_runtime_sees_that_its_lock_is_broken() {
    let fixture = Fixture::new();
    runtime(Builder::new_current_thread()).block_on(async {
        let guard = clerk(fixture.pair.servers(), LEASE)
            .await
            .acquire("job")
            .await;
        let guard = guard.expect("it is free");
        let token = guard.token();
        let other = fixture.observer.clone();
        let breaks = async move { other.break_lock("job", token, "a test").await };
        fixture.elsewhere.spawn(breaks);
        let start = Instant::now();
        while guard.state() != GuardState::Lost {
            assert!(start.elapsed() < LONG, "it is never told");
            thread::park_timeout(Duration::from_millis(10));
        }
        assert_eq!(guard.lost().await, LossReason::Broken);
    });
    fixture.end();
}

/// The standby thread has to dial for all of them at once.
#[test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
fn a_hundred_distant_clerks_of_one_blocked_thread_keep_their_locks() {
    let fixture = Fixture::new();
    runtime(Builder::new_current_thread()).block_on(async {
        let uplink = Uplink::to(fixture.pair.servers()).await;
        uplink.delay(Duration::from_millis(150));
        let hold = async |number: u32| {
            let clerk = uplink
                .builder()
                .lease(Duration::from_secs(3))
                .connect()
                .await;
            let guard = clerk.expect("answered").acquire(number.to_string()).await;
            guard.expect("it is free")
        };
        let guards = join_all((0..100).map(hold)).await;
        fixture.observing()();
        let lost = guards.iter().filter(|it| it.state() == GuardState::Lost);
        assert_eq!(lost.count(), 0);
    });
    fixture.end();
}

/// A pair, a second runtime that is not blocked, and a clerk on it.
struct Fixture {
    elsewhere: Runtime,
    pair: Pair,
    observer: Clerk,
}

impl Fixture {
    fn new() -> Self {
        let elsewhere = runtime(Builder::new_multi_thread());
        let lockd = env!("CARGO_BIN_EXE_lockd");
        let pair = elsewhere.block_on(Pair::start(PairOptions::processes(lockd)));
        let observer = elsewhere.block_on(clerk(pair.servers(), LONG));
        Self {
            elsewhere,
            pair,
            observer,
        }
    }

    /// Returns a function that blocks its thread for more than a lease, and then returns who holds
    /// the lock at the servers.
    fn observing(&self) -> impl Fn() -> Option<Token> + Send + use<> {
        let elsewhere = self.elsewhere.handle().clone();
        let observer = self.observer.clone();
        let servers = self.pair.servers().clone();
        move || {
            let elsewhere = elsewhere.clone();
            let observer = observer.clone();
            let servers = servers.clone();
            let observe = move || {
                elsewhere.block_on(async {
                    pass(LEASE * 5 / 4, servers, &observer).await;
                    let job = observer.show("job").await.expect("an answer");
                    job.holders().next().and_then(|holder| holder.token)
                })
            };
            thread::spawn(observe).join().expect("no panic")
        }
    }

    fn end(self) {
        let _elsewhere = self.elsewhere.enter();
        drop(self.pair);
    }
}

/// Checks that a lock survives while its runtime is blocked. `block` blocks all threads while it
/// runs its argument. A lock that only this runtime renews is lost meanwhile.
fn keeps_its_lock(blocked: &Runtime, block: impl FnOnce(&dyn Fn())) {
    let fixture = Fixture::new();
    blocked.block_on(async {
        let holder = clerk(fixture.pair.servers(), LEASE).await;
        let by_one = Clerk::builder(fixture.pair.servers().clone());
        let by_one = by_one.network(Arc::new(OneRuntime::default()));
        let by_one = by_one.lease(LEASE).connect().await;
        let by_one = by_one.expect("a server of the pair answers");
        let lost = by_one.acquire("other").await.expect("it is free");
        let guard = holder.acquire("job").await.expect("it is free");
        let observe = fixture.observing();
        let token = Cell::new(None);
        block(&|| token.set(observe()));
        assert_eq!(token.get(), Some(guard.token()), "at the servers");
        assert_eq!(guard.state(), GuardState::Held);
        assert_eq!(lost.state(), GuardState::Lost);
        guard.release().await.expect("it is held");
    });
    fixture.end();
}

#[test]
fn a_task_keeps_its_locks_while_all_workers_of_its_runtime_are_blocked() {
    const WORKERS: usize = 2;
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(WORKERS);
    keeps_its_lock(&runtime(builder), |observe| {
        let [begun, over] = [(); 2].map(|()| Arc::new(Barrier::new(WORKERS + 1)));
        for _ in 0..WORKERS {
            let begun = begun.clone();
            let over = over.clone();
            tokio::spawn(async move {
                begun.wait();
                over.wait();
            });
        }
        begun.wait();
        observe();
        over.wait();
    });
}

/// The worker that a timer wakes is the one that polls timers and sockets. While that worker is
/// blocked, no idle worker takes over the polling.
#[test]
fn a_task_that_blocks_one_of_several_workers_keeps_its_locks() {
    let fixture = Fixture::new();
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(4);
    runtime(builder).block_on(async {
        let holder = clerk(fixture.pair.servers(), LEASE).await;
        let observe = fixture.observing();
        let holding = tokio::spawn(async move {
            let guard = holder.acquire("job").await.expect("it is free");
            // The sleep only ensures that a timer wakes this task.
            sleep(Duration::from_millis(1)).await;
            assert_eq!(observe(), Some(guard.token()), "at the servers");
            assert_eq!(guard.state(), GuardState::Held);
            guard.release().await.expect("it is held");
        });
        holding.await.expect("no panic");
    });
    fixture.end();
}
