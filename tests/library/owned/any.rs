//! Any one of several locks.

use std::assert_matches;
use std::pin::pin;
use std::time::Duration;

use futures::poll;
use lockservice::testkit::wait_within;
use lockservice::{AcquireError, Clerk, LockGuard};
use tokio::task::JoinHandle;

use super::fixture::{Engine, LONG, has_waiters};

fn wait_for_any(clerk: &Clerk, names: &[&str]) -> JoinHandle<LockGuard> {
    let acquired = clerk.request_any(names.to_vec()).timeout(LONG).acquire();
    tokio::spawn(async { acquired.await.expect("its turn comes") })
}

async fn has_held_locks(clerk: &Clerk, count: usize) {
    let has = async || clerk.list("").await.expect("an answer").len() == count;
    wait_within("the other locks are free", LONG, has).await;
}

#[tokio::test(start_paused = true)]
async fn a_request_takes_the_first_free_name_or_gives_up_without_a_trace() {
    for engine in Engine::BOTH {
        let replicas = engine.simulate().await;
        let clerk = replicas.clerk(LONG).await;
        let request = clerk.request_any(["b", "a", "b"]).value("mine");
        let first = request.clone().acquire().await.expect("both are free");
        let second = request.clone().try_acquire().await.expect("an answer");
        let second = second.acquired().expect("one is free");
        assert_eq!([first.name().as_str(), second.name().as_str()], ["b", "a"]);
        let tried = request.clone().try_acquire().await.expect("an answer");
        assert!(!tried.is_acquired(), "{tried:?}");
        let waited = request.queue_timeout(Duration::from_millis(50)).acquire();
        let error = waited.await.expect_err("both are held");
        assert_matches!(error, AcquireError::TimedOut { .. });
        for name in ["a", "b"] {
            let lock = clerk.show(name).await.expect("an answer");
            assert_eq!(lock.waiters, 0);
            assert_eq!(lock.entries[0].value.as_deref(), Some("mine"));
        }
        let none = clerk.acquire_any([""; 0]).await;
        assert_eq!(none.err(), Some(AcquireError::NoNames));
    }
}

#[tokio::test(start_paused = true)]
async fn overlapping_lists_and_direct_requests_are_served_in_order_through_a_failover() {
    for engine in Engine::BOTH {
        let mut replicas = engine.simulate().await;
        let holder = replicas.clerk(LONG).await;
        let clerk = replicas.clerk(LONG).await;
        let held = holder.acquire_all(["a", "b", "c"]).await.expect("free");
        let [a, b, _c] = <[_; 3]>::try_from(Vec::from_iter(held)).expect("three");
        let mut waiters = Vec::new();
        for (names, ahead) in [(&["a", "b"][..], 0), (&["b"], 1), (&["c", "b", "a"], 2)] {
            waiters.push(wait_for_any(&clerk, names));
            has_waiters(&clerk, "b", ahead + 1).await;
        }
        replicas.kill_leader().await;
        let [first, direct, last] = <[_; 3]>::try_from(waiters).expect("three");
        drop(b);
        let first = first.await.expect("no panic");
        assert_eq!(first.name().as_str(), "b");
        drop(a);
        let last = last.await.expect("no panic");
        assert_eq!(last.name().as_str(), "a");
        drop(first);
        assert_eq!(direct.await.expect("no panic").name().as_str(), "b");
    }
}

/// Closing the holder's session grants both locks by one command.
#[tokio::test(start_paused = true)]
async fn of_two_grants_one_is_passed_on_even_unpolled_and_a_cancellation_frees_the_other() {
    for engine in Engine::BOTH {
        let replicas = engine.simulate().await;
        let holder = replicas.clerk(LONG).await;
        let clerk = replicas.clerk(LONG).await;
        let _held = holder.acquire_all(["a", "b"]).await.expect("free");
        {
            let mut waiter = pin!(clerk.acquire_any(["a", "b"]));
            assert!(poll!(&mut waiter).is_pending());
            for name in ["a", "b"] {
                has_waiters(&holder, name, 1).await;
            }
            holder.close().await;
            has_waiters(&clerk, "a", 0).await;
            has_held_locks(&clerk, 1).await;
        }
        has_held_locks(&clerk, 0).await;
    }
}
