//! Waiters with a time limit waste no grants, miss none, and end on time. The clock is paused.

use std::assert_matches;
use std::time::Duration;

use futures::future::join_all;
use lockservice::internals::config::{CALLS_IN_FLIGHT, CALLS_PER_CONNECTION, LEASE};
use lockservice::testkit::{Pair, PairOptions, Uplink};
use lockservice::{AcquireError, Clerk, Error};
use tokio::time::{Instant, sleep, timeout};

const ROUND_TRIP: Duration = Duration::from_millis(40);
const LIMIT: Duration = Duration::from_millis(500);
const WORK: Duration = Duration::from_millis(5);

async fn distant_pair() -> (Pair, Uplink) {
    let pair = Pair::start(PairOptions::memory()).await;
    let uplink = Uplink::to(pair.servers()).await;
    uplink.delay(ROUND_TRIP);
    (pair, uplink)
}

async fn work(clerk: &Clerk, way: &str, limit: Duration) -> Result<(), Error> {
    let request = clerk.request("x").timeout(limit);
    match way {
        "all" => {
            let _guards = clerk
                .request_all(["x", "y"])
                .timeout(limit)
                .acquire()
                .await?;
            sleep(WORK).await;
        }
        "any" => {
            let _guard = clerk
                .request_any(["x", "y"])
                .timeout(limit)
                .acquire()
                .await?;
            sleep(WORK).await;
        }
        "job" => {
            let _job = clerk
                .once("x", "key")
                .remember_forever()
                .timeout(limit)
                .begin()
                .await?;
            sleep(WORK).await;
        }
        "ticket" => {
            let (ticket, _) = request.acquire_ticket(LEASE).await?;
            sleep(WORK).await;
            clerk.release_ticket(&ticket).await?;
        }
        "dropped" => {
            let acquired = timeout(limit, clerk.acquire("x")).await;
            let _guard = acquired.unwrap_or(Err(AcquireError::Ended))?;
            sleep(WORK).await;
        }
        _ => request.with_guard(async |_| sleep(WORK).await).await?,
    }
    Ok(())
}

/// How often forty clerks complete their work in 2 s, once the queue has filled.
async fn completions(way: &str, limit: Duration) -> u32 {
    let (_pair, uplink) = distant_pair().await;
    let lease = if way == "long lease" {
        6 * LEASE
    } else {
        LEASE
    };
    let counts_from = Instant::now() + 3 * LIMIT;
    let caller = async |number: u32| {
        let mut done = 0;
        let calls = async {
            sleep(LIMIT * number / 40).await;
            let clerk = uplink
                .builder()
                .lease(lease)
                .connect()
                .await
                .expect("answered");
            loop {
                let is_done = work(&clerk, way, limit).await.is_ok();
                done += u32::from(is_done && Instant::now() >= counts_from);
            }
        };
        let _ = timeout(7 * LIMIT, Box::pin(calls)).await;
        done
    };
    join_all((0..40).map(caller)).await.into_iter().sum()
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn callers_with_a_time_limit_complete_as_much_as_patient_ones() {
    for way in [
        "guard",
        "long lease",
        "all",
        "any",
        "job",
        "ticket",
        "dropped",
    ] {
        let patient = completions(way, 100 * LIMIT).await;
        let limited = completions(way, LIMIT).await;
        // Dropped requests are the control: they cannot withdraw.
        let keeps_up = patient > 0 && 10 * limited >= 9 * patient;
        assert_eq!(keeps_up, way != "dropped", "{way}: {limited} of {patient}");
    }
}

/// Frees a lock so that its grant can arrive `spare` before the limit of the first waiter. That
/// waiter's own request is `stalled` for a while. Returns whether it gets the lock.
async fn is_taken(spare: u64, stalled: u64, has_successor: bool) -> bool {
    let (pair, uplink) = distant_pair().await;
    let near = pair.clerk().await;
    let held = near.acquire("x").await.expect("free");
    let clerk = uplink.builder().connect().await.expect("answered");
    let _session = clerk.acquire("other").await.expect("free");
    let begun = Instant::now();
    let limit = 4 * LIMIT;
    uplink.cut();
    let waiter = tokio::spawn(clerk.request("x").timeout(limit).acquire());
    sleep(Duration::from_millis(stalled)).await;
    uplink.mend();
    held.contended().await;
    let _successor = has_successor.then(|| tokio::spawn(near.request("x").acquire()));
    tokio::time::sleep_until(begun + limit - ROUND_TRIP / 2 - Duration::from_millis(spare)).await;
    drop(held);
    let result = waiter.await.expect("no panic");
    if result.is_err() {
        assert_matches!(result, Err(AcquireError::TimedOut { .. }));
        assert_eq!(begun.elapsed(), limit);
    }
    result.is_ok()
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_comes_free_in_time_is_taken() {
    assert!(is_taken(1, 0, false).await);
    assert!(is_taken(12, 0, true).await);
    assert!(!is_taken(10, 0, true).await, "it goes to the next waiter");
    assert!(is_taken(62, 800, true).await);
}

#[tokio::test(start_paused = true)]
async fn a_request_ends_at_its_limit_although_its_withdrawal_gets_no_reply() {
    let (pair, uplink) = distant_pair().await;
    let near = pair.clerk().await;
    let held = near.acquire("x").await.expect("free");
    let clerk = uplink.builder().connect().await.expect("answered");
    let begun = Instant::now();
    let waiter = tokio::spawn(clerk.request("x").timeout(LIMIT).acquire());
    sleep(LIMIT / 2).await;
    uplink.cut();
    let result = waiter.await.expect("no panic");
    assert_matches!(result, Err(AcquireError::TimedOut { .. }));
    assert_eq!(begun.elapsed(), LIMIT);
    drop(held);
    uplink.mend();
    let next = near.request("x").timeout(LIMIT).acquire().await;
    assert!(next.is_ok(), "{next:?}");
}

#[tokio::test(start_paused = true)]
async fn slow_replies_do_not_make_a_request_for_many_locks_withdraw_early() {
    let (pair, uplink) = distant_pair().await;
    let near = pair.clerk().await;
    let held = near.acquire("0").await.expect("free");
    let clerk = uplink.builder().connect().await.expect("answered");
    let _session = clerk.acquire("other").await.expect("free");
    uplink.delay(LIMIT / 2);
    let earlier = clerk.request("0").timeout(LIMIT).acquire().await;
    earlier.expect_err("it is held");
    let all = clerk.request_all((0..10).map(|it| it.to_string()));
    let all = tokio::spawn(all.timeout(4 * LIMIT).acquire());
    sleep(LIMIT).await;
    uplink.delay(ROUND_TRIP);
    let _successor = tokio::spawn(near.request("0").acquire());
    sleep((3 * LIMIT).saturating_sub(13 * ROUND_TRIP)).await;
    drop(held);
    assert!(all.await.expect("no panic").is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_waiter_withdraws_although_observers_have_all_long_polls_of_its_clerk() {
    let (pair, uplink) = distant_pair().await;
    let near = pair.clerk().await;
    let held = near.acquire("x").await.expect("free");
    let clerk = uplink.builder().connect().await.expect("answered");
    for number in 0..CALLS_PER_CONNECTION - CALLS_IN_FLIGHT {
        let mut observer = clerk.observe(format!("other/{number}"));
        tokio::spawn(async move { while observer.next().await.is_some() {} });
    }
    sleep(LIMIT).await;
    let deadline = Instant::now() + LIMIT;
    let _waiter = tokio::spawn(clerk.request("x").timeout(LIMIT).acquire());
    held.contended().await;
    let _successor = tokio::spawn(near.request("x").acquire());
    tokio::time::sleep_until(deadline - ROUND_TRIP / 4).await;
    assert_eq!(near.show("x").await.expect("answered").waiters, 1);
}
