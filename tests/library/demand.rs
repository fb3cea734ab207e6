//! One clerk with many requests at once: their order, their rate, and their time limits. The clock
//! is paused, so the rates depend on round trips alone, and not on the machine.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use futures::{FutureExt as _, poll};
use lockservice::clerk::LockRequest;
use lockservice::internals::config::{CALL_TIMEOUT, CALLS_IN_FLIGHT, LEASE};
use lockservice::{AcquireError, Clerk, Error, LockGuard, LossReason};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::alone::Alone;

const ROUND_TRIP: Duration = Duration::from_millis(20);

/// Requests `x` to read and to write in turns, and checks the order of its queue. The requests are
/// woken in reverse, as the workers of a runtime may do.
async fn assert_in_order(clerk: &Clerk) {
    let made: Vec<_> = (0..9).map(|number| number.to_string()).collect();
    let mut requests = Vec::new();
    for (number, value) in made.iter().enumerate() {
        let request = clerk.request("x").value(value);
        let mut request = match number % 3 {
            0 => request.shared().acquire().map(drop).boxed(),
            1 => request.timeout(LEASE).acquire().map(drop).boxed(),
            _ => request.acquire_ticket(LEASE).map(drop).boxed(),
        };
        assert!(poll!(&mut request).is_pending());
        requests.push(request);
    }
    let mut requests = join_all(requests.into_iter().rev());
    timeout(LEASE / 2, &mut requests)
        .await
        .expect_err("the lock is held");
    let lock = clerk.show("x").await.expect("answered");
    let values = lock.entries.iter().filter_map(|entry| entry.value.as_ref());
    let queued: Vec<_> = values.map(|value| value.as_str().to_owned()).collect();
    assert_eq!(queued, made);
}

/// A server at which another client holds `x`, and a clerk that has no session with a lease yet.
async fn contended() -> (Alone, LockGuard, Clerk) {
    let server = Alone::start().await;
    let held = server.clerk().await.acquire("x").await.expect("free");
    let (_, clerk) = server.distant_clerk(ROUND_TRIP).await;
    (server, held, clerk)
}

#[tokio::test(start_paused = true)]
async fn requests_keep_their_order_while_the_session_opens() {
    let (_server, _held, clerk) = contended().await;
    assert_in_order(&clerk).await;
}

#[tokio::test(start_paused = true)]
async fn requests_keep_their_order_in_an_open_session() {
    let (_server, _held, clerk) = contended().await;
    let _other = clerk.acquire("other").await.expect("free");
    assert_in_order(&clerk).await;
}

#[tokio::test(start_paused = true)]
async fn requests_keep_their_order_behind_a_pending_release() {
    let (_server, _held, clerk) = contended().await;
    timeout(LEASE, clerk.acquire("x")).await.expect_err("held");
    assert_in_order(&clerk).await;
}

#[tokio::test(start_paused = true)]
async fn requests_keep_their_order_behind_a_burst() {
    let (_server, _held, clerk) = contended().await;
    let _other = clerk.acquire("other").await.expect("free");
    let burst = (0..2 * CALLS_IN_FLIGHT).map(|name| clerk.request(name.to_string()).acquire());
    let _burst: JoinSet<_> = burst.collect();
    sleep(ROUND_TRIP / 2).await;
    assert_in_order(&clerk).await;
}

#[tokio::test(start_paused = true)]
async fn requests_keep_their_order_while_other_callers_give_up() {
    let (_server, _held, clerk) = contended().await;
    let _other = clerk.acquire("other").await.expect("free");
    let burst = |names: std::ops::Range<usize>| -> JoinSet<_> {
        (names.map(|name| clerk.request(name.to_string()).acquire())).collect()
    };
    let _before = burst(0..4 * CALLS_IN_FLIGHT);
    sleep(ROUND_TRIP / 2).await;
    let first = tokio::spawn(clerk.request("y").shared().acquire());
    let impatient = timeout(ROUND_TRIP * 3, clerk.acquire("z")).await;
    impatient.expect_err("it waits behind the burst");
    // When their turn comes, only the first has waited for so long that it could be deferred.
    let second = tokio::spawn(clerk.request("y").permits(2).acquire());
    let _after = burst(4 * CALLS_IN_FLIGHT..6 * CALLS_IN_FLIGHT);
    let first = first.await.expect("no panic").expect("free");
    let second = second.await.expect("no panic").expect("free");
    assert!(first.token() < second.token());
}

#[tokio::test(start_paused = true)]
async fn requests_for_one_name_share_a_round_trip() {
    let (_server, _held, clerk) = contended().await;
    let begun = Instant::now();
    let readers = join_all((0..100).map(|_| clerk.request("y").shared().acquire())).await;
    assert!(readers.iter().all(Result::is_ok));
    // The first request also opens the session, which takes another round trip.
    assert!(begun.elapsed() < ROUND_TRIP * 3, "{:?}", begun.elapsed());
}

/// Callers that take a lock again and again, and give each request up after a time.
#[derive(Debug, Clone, Copy)]
struct Load {
    /// Makes the request of a caller, from a name that no other request has.
    request: fn(&Clerk, String) -> LockRequest,
    time_limit: Duration,
}

impl Load {
    async fn run_caller(self, clerk: Clerk, caller: u32, completed: Arc<AtomicU32>) {
        for round in 0..u32::MAX {
            let request = (self.request)(&clerk, format!("{caller}/{round}"));
            // Half of the callers time out by dropping their requests, so the clerk does not know
            // their time limit.
            let acquired = if caller.is_multiple_of(2) {
                timeout(self.time_limit, request.acquire()).await
            } else {
                Ok(request.timeout(self.time_limit).acquire().await)
            };
            if let Ok(Ok(guard)) = acquired {
                completed.fetch_add(1, Relaxed);
                guard.release().await.expect("held");
            }
        }
    }

    /// Returns how many locks the `callers` get in a fixed time, after the queues have filled.
    async fn completed(self, clerk: &Clerk, callers: u32) -> u32 {
        let completed = Arc::new(AtomicU32::new(0));
        let mut tasks = JoinSet::new();
        for caller in 0..callers {
            let work = self.run_caller(clerk.clone(), caller, completed.clone());
            tasks.spawn(sleep(self.time_limit * caller / callers).then(|()| work));
        }
        sleep(self.time_limit * 3).await;
        completed.store(0, Relaxed);
        let patient = tokio::spawn(clerk.request("patient").with_lock(async {}));
        sleep(self.time_limit * 3).await;
        assert!(patient.is_finished(), "a caller without a limit starves");
        patient.await.expect("no panic").expect("granted");
        tasks.abort_all();
        while let Some(ended) = tasks.join_next().await {
            assert!(ended.is_err_and(|error| error.is_cancelled()));
        }
        completed.load(Relaxed)
    }

    /// Checks that sixty times as many callers as `few` still get half the rate, and that the rate
    /// recovers afterwards.
    async fn assert_steady(self, few: u32) {
        let (_server, _held, clerk) = contended().await;
        let before = self.completed(&clerk, few).await;
        let during = self.completed(&clerk, 60 * few).await;
        let after = self.completed(&clerk, few).await;
        println!("completed: {before}, {during}, {after}"); // A failing test shows this line.
        assert!(before > few);
        assert!(during >= before / 2);
        assert!(after >= before * 9 / 10);
        sleep(LEASE / 2).await;
        let left = clerk.list("").await.expect("answered");
        assert_eq!(left.len(), 1, "only the other client's lock is left");
    }
}

#[tokio::test(start_paused = true)]
async fn callers_that_give_up_do_not_stop_the_work_under_one_lock() {
    let load = Load {
        request: |clerk, _| clerk.request("hot"),
        time_limit: ROUND_TRIP * 10,
    };
    load.assert_steady(4).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn callers_that_give_up_do_not_stop_the_work_under_distinct_locks() {
    let load = Load {
        request: |clerk, name| clerk.request(name),
        time_limit: ROUND_TRIP * 5,
    };
    load.assert_steady(60).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn readers_that_give_up_do_not_stop_the_work_under_one_lock() {
    let load = Load {
        request: |clerk, _| clerk.request("hot").shared(),
        time_limit: ROUND_TRIP * 5,
    };
    load.assert_steady(60).await;
}

/// Queues a request, and returns it.
async fn queued(request: LockRequest) -> BoxFuture<'static, Result<LockGuard, AcquireError>> {
    let mut request = request.acquire().boxed();
    timeout(ROUND_TRIP * 5, &mut request)
        .await
        .expect_err("the lock is held");
    request
}

#[tokio::test(start_paused = true)]
async fn only_an_equal_waiter_inherits_an_entry_after_a_wasted_grant_while_releases_overlap() {
    for lacking in ["nothing", "a wasted grant", "an overlap", "equal terms"] {
        let (server, held, clerk) = contended().await;
        let rival = server.clerk().await;
        let wasted = queued(clerk.request("x")).await;
        let _next_holder = queued(rival.request("x")).await;
        let first = queued(clerk.request("x")).await;
        let second = queued(clerk.request("x")).await;
        let _between = queued(rival.request("x")).await;
        let last = if lacking == "equal terms" {
            clerk.request("x").shared()
        } else {
            clerk.request("x")
        };
        let _heir = tokio::spawn(queued(last).await);
        drop(wasted);
        if lacking == "a wasted grant" {
            sleep(ROUND_TRIP * 2).await;
        }
        held.release().await.expect("held");
        sleep(ROUND_TRIP * 2).await;
        drop(first);
        if lacking == "an overlap" {
            sleep(ROUND_TRIP * 2).await;
        }
        drop(second);
        sleep(ROUND_TRIP * 2).await;
        let lock = rival.show("x").await.expect("answered");
        assert_eq!(lock.waiters, 2, "{lacking}");
        let has_inherited = lock.entries[1].client == clerk.client();
        assert_eq!(has_inherited, lacking == "nothing", "{lacking}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_burst_that_outlasts_the_lease_costs_no_lock_and_delays_no_loss() {
    let round_trip = LEASE / 10;
    let server = Alone::start().await;
    let operator = server.clerk().await;
    let (_, clerk) = server.distant_clerk(round_trip).await;
    let kept = clerk.acquire("kept").await.expect("free");
    let broken = clerk.acquire("broken").await.expect("free");
    let begun = Instant::now();
    let work = |name: usize| clerk.request(name.to_string()).with_lock(async {});
    let burst: JoinSet<_> = (0..6 * CALLS_IN_FLIGHT).map(work).collect();
    sleep(round_trip).await;
    let outcome = operator
        .break_lock("broken", broken.token(), "a test")
        .await;
    assert!(outcome.is_ok());
    assert_eq!(
        timeout(round_trip, broken.lost()).await,
        Ok(LossReason::Broken)
    );
    assert!(burst.join_all().await.iter().all(Result::is_ok));
    assert!(begun.elapsed() > LEASE);
    kept.release().await.expect("held");
}

/// Every kind of try, with the time limit `limit`.
fn tries(clerk: &Clerk, limit: Duration) -> Vec<(&'static str, BoxFuture<'static, Option<Error>>)> {
    fn error_of<T, E: Into<Error>>(
        tried: impl Future<Output = Result<T, E>> + Send + 'static,
    ) -> BoxFuture<'static, Option<Error>> {
        tried.map(|tried| tried.err().map(Into::into)).boxed()
    }
    let one = |name| clerk.request(name).timeout(limit);
    let any = |name| clerk.request_any(["x", name]).timeout(limit);
    let all = clerk.request_all(["a", "b"]).timeout(limit);
    let job = clerk.once("job", "key").remember_forever().timeout(limit);
    vec![
        ("one", error_of(one("c").try_acquire())),
        ("ticket", error_of(one("d").try_acquire_ticket(LEASE))),
        ("any", error_of(any("e").try_acquire())),
        ("any ticket", error_of(any("f").try_acquire_ticket(LEASE))),
        ("all", error_of(all.try_acquire())),
        ("once", error_of(job.try_begin())),
    ]
}

#[tokio::test(start_paused = true)]
async fn every_try_ends_on_time_at_whichever_step_the_servers_fall_silent() {
    const PROMISED: Duration = Duration::from_secs(3);
    let mut late = Vec::new();
    for limit in [Duration::from_millis(500), Duration::MAX] {
        for answered in 0..6 {
            let (server, _held, _) = contended().await;
            let (uplink, clerk) = server.distant_clerk(ROUND_TRIP).await;
            let begun = Instant::now();
            let timed = tries(&clerk, limit)
                .into_iter()
                .map(|(kind, tried)| tried.map(move |error| (kind, error, begun.elapsed())));
            let cut = sleep(ROUND_TRIP * answered + ROUND_TRIP / 4).map(|()| uplink.cut());
            let (ended, ()) = tokio::join!(join_all(timed), cut);
            for (kind, error, elapsed) in ended {
                let is_unavailable = error.as_ref().and_then(Error::unavailable).is_some();
                assert!(is_unavailable || answered > 0, "{kind}: {error:?}");
                if elapsed > limit.min(CALL_TIMEOUT) + PROMISED {
                    late.push(format!("{kind} after {answered} replies: {elapsed:?}"));
                }
            }
        }
    }
    assert!(late.is_empty(), "{late:#?}");
}
