//! First come, first served.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use lockservice::testkit::{Pair, PairOptions, wait_within};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::fixture::{Engine, LONG, clerk, has_waiters};

const TIMEOUT: Duration = Duration::from_secs(30);

/// Returns whether `LONG_TESTS=1` is set.
#[expect(clippy::disallowed_methods, reason = "libtest owns the command line")]
fn is_long() -> bool {
    std::env::var_os("LONG_TESTS").is_some_and(|value| value == "1")
}

#[tokio::test(start_paused = true)]
async fn a_lock_goes_to_its_next_waiter_and_its_tokens_rise() {
    for engine in Engine::BOTH {
        let replicas = engine.simulate().await;
        let alice = replicas.clerk(LONG).await;
        let bob = replicas.clerk(LONG).await;
        let first = alice.acquire("jobs/nightly").await.expect("it is free");
        assert!(
            bob.try_acquire("jobs/nightly")
                .await
                .expect("an answer")
                .acquired()
                .is_none()
        );
        assert!(
            !bob.lock("jobs/nightly").await.expect("an answer"),
            "it is held"
        );
        let waits = tokio::spawn({
            let bob = bob.clone();
            async move { bob.acquire("jobs/nightly").await }
        });
        first.contended().await;
        let token = first.token();
        first.release().await.expect("it was held");
        let second = waits.await.expect("no panic").expect("its turn has come");
        assert!(second.token() > token);
        assert!(
            bob.unlock("jobs/nightly").await.is_err(),
            "a lock that is owned"
        );
        drop(second);
        let third = alice
            .acquire("jobs/nightly")
            .await
            .expect("it was given back");
        third.release().await.expect("it was held");
        assert!(
            alice.lock("jobs/nightly").await.expect("an answer"),
            "it is free"
        );
    }
}

/// The waiters outnumber the calls that a connection or a clerk may have in flight.
#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn waiters_leave_room_for_renewals_and_other_calls() {
    const ROUNDS: u64 = 10;
    const WAITERS: u64 = 500;
    let pair = Pair::start(PairOptions::threads()).await;
    let alice = clerk(pair.servers(), Duration::from_secs(5)).await;
    let bob = clerk(pair.servers(), LONG).await;
    let held = bob.acquire("job").await.expect("it is free");
    let own = alice.acquire("own").await.expect("it is free");
    let mut waiters = JoinSet::new();
    for round in 1..=ROUNDS {
        for _ in 0..WAITERS {
            let request = alice.request("job").shared();
            waiters.spawn(async move { request.acquire().await });
        }
        wait_within("they wait", TIMEOUT, async || {
            bob.show("job").await.expect("an answer").waiters == round * WAITERS
        })
        .await;
    }
    let before = own.safe_until();
    wait_within("the lease is renewed", TIMEOUT, async || {
        own.safe_until() > before + Duration::from_secs(1)
    })
    .await;
    own.release().await.expect("it was held");
    assert!(alice.lock("plain").await.expect("an answer"));
    assert!(
        alice
            .try_acquire("own")
            .await
            .expect("an answer")
            .is_acquired()
    );
    held.release().await.expect("it was held");
    for guard in waiters.join_all().await {
        drop(guard.expect("its turn has come"));
    }
}

/// Clerks that took the locks in the order of their lists would deadlock.
#[tokio::test(start_paused = true)]
async fn clerks_that_acquire_the_same_locks_in_other_orders_never_deadlock() {
    for engine in Engine::BOTH {
        let replicas = engine.simulate().await;
        let mut workers = JoinSet::new();
        for names in [["a", "b", "c"], ["c", "b", "a"], ["b", "c", "a"]] {
            let clerk = replicas.clerk(LONG).await;
            workers.spawn(async move {
                let rounds = if is_long() { 15 } else { 5 };
                for _ in 0..rounds {
                    let request = clerk.request_all(names).timeout(TIMEOUT);
                    let guards = request.acquire().await.expect("their turn comes");
                    for guard in guards {
                        guard.release().await.expect("it was held");
                    }
                }
            });
        }
        workers.join_all().await;
    }
}

#[tokio::test(start_paused = true)]
async fn waiters_are_served_in_their_order_through_three_failovers() {
    let quarter = if is_long() { 50 } else { 10 };
    let total = 4 * quarter as u64;
    for engine in Engine::BOTH {
        let mut replicas = engine.simulate().await;
        let owner = replicas.clerk(LONG).await;
        let first = owner.acquire("queue").await.expect("it is free");
        let served = Arc::new(Mutex::new(Vec::new()));
        let may_release = Arc::new(Semaphore::new(0));
        let mut waiters = JoinSet::new();
        let clerks = (0..total / 10).map(|_| replicas.clerk(LONG));
        let clerks = futures::future::join_all(clerks).await;
        for (number, clerk) in (0..total).zip(clerks.into_iter().cycle()) {
            let served = served.clone();
            let may_release = may_release.clone();
            waiters.spawn(async move {
                let guard = clerk.acquire("queue").await.expect("its turn comes");
                served
                    .lock()
                    .expect("no panic")
                    .push((number, guard.token()));
                may_release.acquire().await.expect("it is open").forget();
                guard.release().await.expect("it was held");
            });
            // Each waiter is in the queue before the next one starts, so their order is known.
            has_waiters(&owner, "queue", number + 1).await;
        }
        let count = || served.lock().expect("no panic").len();
        first.release().await.expect("it was held");
        for round in 1..=3 {
            may_release.add_permits(quarter);
            wait_within("another quarter is served", TIMEOUT, async || {
                count() > round * quarter
            })
            .await;
            // The leader is killed while one client holds the lock and many wait.
            let killed = replicas.kill_leader().await;
            may_release.add_permits(1);
            replicas.restore(killed).await;
        }
        may_release.add_permits(quarter);
        waiters.join_all().await;
        let served = served.lock().expect("no panic").clone();
        let order: Vec<_> = served.iter().map(|(number, _)| *number).collect();
        assert_eq!(order, (0..total).collect::<Vec<_>>());
        assert!(served.is_sorted_by_key(|(_, token)| *token));
    }
}
