//! What happens to locks when their session ends.

use std::time::{Duration, SystemTime};

use lockservice::clerk::{CallError, Clerk, Unavailable};
use lockservice::testkit::{Pair, PairOptions};
use lockservice::types::{ServerId, UnixTime};
use tokio::time::Instant;

use super::fixture::{Engine, LONG};

#[tokio::test(start_paused = true)]
async fn the_locks_of_a_closed_clerk_are_free_at_once() {
    for engine in Engine::BOTH {
        let replicas = engine.simulate().await;
        let alice = replicas.clerk(LONG).await;
        let bob = replicas.clerk(LONG).await;
        let held = alice.acquire("job").await.expect("it is free");
        alice.close().await;
        let next = bob.try_acquire("job").await.expect("an answer");
        assert!(next.is_acquired(), "{held:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_clerk_from_before_its_servers_connects_with_the_first_call() {
    let mut pair = Pair::prepare(PairOptions::memory()).await;
    let timeout = Duration::from_millis(500);
    let builder = Clerk::builder(pair.servers().clone()).network(pair.network());
    let early = builder.clone().timeout(timeout).connect_lazily();
    let early = early.expect("described well");
    let late = builder.connect_lazily().expect("described well");
    let begun = Instant::now();
    let error = early.lock("x").await.expect_err("no server runs");
    assert_eq!(begun.elapsed(), timeout);
    let CallError::Unavailable {
        reason: Unavailable::Unanswered { after, .. },
        may_have_happened: false,
    } = error
    else {
        panic!("{error:?}")
    };
    assert_eq!(after, timeout);
    for server in ServerId::BOTH {
        pair.run(server);
    }
    pair.wait_whole().await;
    let guard = late.acquire("x").await.expect("it is free");
    guard.release().await.expect("it was held");
    assert!(early.lock("x").await.expect("answered"));
}

#[tokio::test(start_paused = true)]
async fn since_when_a_lock_is_held_is_told_by_the_wall_clock_also_after_a_failover() {
    for engine in Engine::BOTH {
        let mut replicas = engine.simulate().await;
        let alice = replicas.clerk(LONG).await;
        let before = UnixTime::from(SystemTime::now());
        let _held = alice.acquire("job").await.expect("it is free");
        let after = UnixTime::from(SystemTime::now());
        let since = async || {
            let lock = alice.show("job").await.expect("an answer");
            lock.entries[0].since.expect("it holds the lock")
        };
        let told = since().await;
        assert!(before <= told && told <= after, "{told:?}");
        replicas.kill_leader().await;
        assert_eq!(since().await, told);
    }
}
