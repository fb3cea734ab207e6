//! Jobs that succeed once for each key or period.

use std::assert_matches;
use std::cell::Cell;
use std::str::FromStr as _;
use std::time::{Duration, UNIX_EPOCH};

use futures::future::join_all;
use lockservice::{AcquireError, Clerk, Once, OnceError, OnceGuard, OnceRequest, blocking};
use tokio::time::sleep;

use super::fixture::{Engine, LONG, Replicas, has_waiters};

/// The job `job`, in the period of one second that begins at `second`.
fn period(clerk: &Clerk, second: u64) -> OnceRequest {
    let request = clerk.once_per("job", Duration::from_secs(1));
    request.at(UNIX_EPOCH + Duration::from_secs(second))
}

/// The job `job` for `key`.
fn keyed(clerk: &Clerk, key: &str) -> OnceRequest {
    clerk.once("job", key).remember(Duration::from_hours(24))
}

async fn due(request: OnceRequest) -> OnceGuard {
    let once = request.timeout(LONG).begin().await.expect("an answer");
    once.due().expect("it is due")
}

async fn is_done(request: OnceRequest) -> bool {
    let once = request.try_begin().await.expect("an answer");
    matches!(once.acquired(), Some(Once::Done))
}

#[tokio::test(start_paused = true)]
async fn a_key_without_remember_is_refused_and_both_offered_calls_work() {
    let replicas = Engine::BOTH[0].simulate().await;
    let clerk = replicas.clerk(LONG).await;
    let job = clerk.once("job", "key");
    let ran = job.clone().with_guard(async |_| Err::<(), _>("it ran"));
    assert_eq!(ran.await, Err(OnceError::NoRemember));
    assert!(!OnceError::NoRemember.was_begun());

    let message = OnceError::NoRemember.to_string();
    assert!(message.contains("`.remember_forever()`"));
    drop(due(job.clone().remember_forever()).await);
    assert!(message.contains("`.remember(Duration::from_hours(24))`"));
    drop(due(job.remember(Duration::from_hours(24))).await);
}

#[test]
fn a_blocking_key_without_remember_is_refused_without_a_server() {
    let nowhere = lockservice::Servers::from_str("unix:/nonexistent/lockd.sock");
    let builder = Clerk::builder(nowhere.expect("an address"));
    let clerk = blocking::Clerk::connect_lazily(builder).expect("valid options");
    let ran = clerk
        .once("job", "key")
        .with_lock(|_| Err::<(), _>("it ran"));
    assert_eq!(ran, Err(OnceError::NoRemember));
}

#[tokio::test(start_paused = true)]
async fn candidates_run_until_one_succeeds_and_only_a_break_forgets_that() {
    for engine in Engine::BOTH {
        let mut replicas = engine.simulate().await;
        let clerk = replicas.clerk(LONG).await;
        drop(due(keyed(&clerk, "key")).await);
        let runs = Cell::new(0);
        let candidate = async |_| {
            let job = async |guard: &OnceGuard| {
                assert_eq!(guard.period(), None);
                let run = runs.replace(runs.get() + 1);
                if run < 2 { Err(run) } else { Ok(run) }
            };
            keyed(&clerk, "key").run(job).await.expect("an answer")
        };
        let mut outputs = join_all((0..8).map(candidate)).await;
        outputs.retain(Option::is_some);
        outputs.sort_unstable();
        assert_eq!(outputs, [Some(Ok(2)), Some(Err(0)), Some(Err(1))]);
        assert_eq!(runs.get(), 3);
        clerk.close().await;

        let killed = replicas.kill_leader().await;
        let late = replicas.clerk(LONG).await;
        assert!(is_done(keyed(&late, "key")).await);
        drop(due(keyed(&late, "another key")).await);

        if let Replicas::Cluster(cluster) = &mut replicas {
            let all: Vec<_> = cluster.servers().ids().collect();
            for server in all.iter().filter(|it| **it != killed) {
                cluster.kill(*server);
            }
            for server in all {
                cluster.run(server);
            }
            cluster.wait_whole().await;
            assert!(is_done(keyed(&late, "key")).await);
        }
        let record = late.show("job/.once/key").await.expect("an answer");
        let token = record.entries[0].token.expect("it is held");
        let broken = late.break_lock(record.name, token, "run it again").await;
        assert!(broken.expect("an answer").is_broken());
        drop(due(keyed(&late, "key")).await);
    }
}

#[tokio::test(start_paused = true)]
async fn periods_neither_overlap_nor_hide_each_other() {
    for engine in Engine::BOTH {
        let replicas = engine.simulate().await;
        let alice = replicas.clerk(LONG).await;
        let bob = replicas.clerk(LONG).await;
        for second in [1, 3] {
            let job = due(period(&alice, second)).await;
            assert_eq!(job.period(), Some(second));
            job.succeed().await.expect("it is held");
        }
        let running = due(period(&alice, 4)).await;
        assert!(is_done(period(&bob, 1)).await, "and it does not wait");
        let tried = period(&bob, 2).try_begin().await.expect("an answer");
        assert!(!tried.is_acquired(), "{tried:?}");
        let waited = period(&bob, 2).queue_timeout(Duration::from_millis(50));
        let error = waited.begin().await.expect_err("another period runs");
        let is_timeout = matches!(error, OnceError::Acquire(AcquireError::TimedOut { .. }));
        assert!(is_timeout, "{error}");
        running.succeed().await.expect("it is held");
        drop(due(period(&bob, 2)).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_record_ends_by_itself_but_no_waiter_misses_it() {
    for engine in Engine::BOTH {
        let replicas = engine.simulate_with(LONG).await;
        let clerk = replicas.clerk(LONG).await;
        let first = due(period(&clerk, 1)).await;
        let second = tokio::spawn(due(period(&clerk, 2)));
        has_waiters(&clerk, "job", 1).await;
        let late = tokio::spawn(period(&clerk, 1).begin());
        has_waiters(&clerk, "job", 2).await;
        first.succeed().await.expect("it is held");
        let second = second.await.expect("no panic");

        sleep(Duration::from_mins(1)).await;
        assert!(is_done(period(&clerk, 1)).await);
        sleep(Duration::from_secs(2)).await;
        assert_eq!(clerk.list("job/").await.expect("an answer"), []);
        drop(second);
        let late = late.await.expect("no panic");
        assert_matches!(late, Ok(Once::Done));
    }
}
