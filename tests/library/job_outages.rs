//! A job's time limit covers outages, for as long as the job cannot miss a record.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use lockservice::clerk::OnceRequest;
use lockservice::internals::config::{CALL_TIMEOUT, LEASE};
use lockservice::testkit::{Pair, PairOptions, Uplink};
use lockservice::{AcquireError, Clerk, Once, OnceError, Unavailable, blocking};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, advance, sleep};

use crate::alone::Alone;

const ROUND_TRIP: Duration = Duration::from_millis(40);
const SECOND: Duration = Duration::from_secs(1);
const OUTAGE: Duration = Duration::from_secs(25);
const REMEMBERED: Duration = Duration::from_mins(2);
const LIMIT: Duration = Duration::from_mins(50);

fn job(clerk: &Clerk) -> OnceRequest {
    clerk.once("job", "key").remember(REMEMBERED)
}

async fn lazy_clerk(server: &Alone, lease: Duration) -> (Arc<Uplink>, Clerk) {
    let (uplink, builder) = server.distant_builder(ROUND_TRIP).await;
    let clerk = builder.lease(lease).connect_lazily();
    (uplink, clerk.expect("valid options"))
}

/// How long no server has answered, according to the error.
#[track_caller]
fn silence(error: Option<OnceError>) -> Duration {
    match error {
        Some(OnceError::Acquire(AcquireError::Unavailable(Unavailable::Unanswered {
            after,
            ..
        }))) => after,
        other => panic!("not an outage: {other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_outlasts_an_outage_that_begins_at_any_step() {
    // The second outage ends a lease, but no call.
    for (lease, outage) in [(LEASE, OUTAGE), (2 * SECOND, 5 * SECOND)] {
        for step in 0.. {
            let server = Alone::start().await;
            let (uplink, clerk) = lazy_clerk(&server, lease).await;
            let begun = tokio::spawn(job(&clerk).timeout(LIMIT).begin());
            sleep(ROUND_TRIP / 4 + ROUND_TRIP / 2 * step).await;
            if begun.is_finished() {
                break;
            }
            uplink.cut();
            sleep(outage).await;
            uplink.mend();
            let begun = begun.await.expect("no panic");
            assert_matches!(begun, Ok(Once::Due(_)), "{step}: {begun:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_ends_a_job_at_its_limit_or_at_half_the_lifetime_of_its_record() {
    let mut server = Alone::start().await;
    server.kill();
    for (limit, waits, end) in [
        (None, true, CALL_TIMEOUT),
        (Some(Duration::ZERO), true, 2 * SECOND),
        (Some(OUTAGE), true, OUTAGE),
        (Some(LIMIT), true, REMEMBERED / 2),
        (Some(LIMIT), false, CALL_TIMEOUT),
    ] {
        let (_, clerk) = lazy_clerk(&server, LEASE).await;
        let request = limit.into_iter().fold(job(&clerk), OnceRequest::timeout);
        let begun = Instant::now();
        let error = if waits {
            request.begin().await.err()
        } else {
            request.try_begin().await.err()
        };
        for time in [begun.elapsed(), silence(error)] {
            assert!(time.abs_diff(end) < SECOND, "{limit:?}: {time:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_with_a_limit_outlasts_each_of_several_outages_and_finds_the_record() {
    let server = Alone::start().await;
    let running = job(&server.clerk().await).begin().await.expect("free");
    let (uplink, clerk) = lazy_clerk(&server, LEASE).await;
    let waiter = tokio::spawn(job(&clerk).timeout(LIMIT).begin());
    let unlimited = tokio::spawn(job(&clerk).begin());
    for _ in 0..3 {
        uplink.mend();
        sleep(OUTAGE).await;
        uplink.cut();
        sleep(2 * OUTAGE).await;
    }
    assert_eq!(running.due().expect("due").succeed().await, Ok(()));
    uplink.mend();
    assert_matches!(waiter.await, Ok(Ok(Once::Done)));
    let error = unlimited.await.expect("no panic").err();
    assert_eq!(error, Some(AcquireError::SessionLost.into()));
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_is_cut_off_or_paused_for_the_lifetime_of_a_record_does_not_run() {
    // A pause begins either in the queue, or while the job already waits for a server.
    for awake in [2 * REMEMBERED, Duration::ZERO, OUTAGE] {
        let server = Alone::start().await;
        let running = job(&server.clerk().await).begin().await.expect("free");
        let (uplink, clerk) = lazy_clerk(&server, LEASE).await;
        let waiter = tokio::spawn(job(&clerk).timeout(LIMIT).begin());
        sleep(SECOND).await;
        uplink.cut();
        drop(running);
        sleep(awake).await;
        advance(2 * REMEMBERED).await;
        uplink.mend();
        let begun = waiter.await.expect("no panic");
        assert!(begun.is_err(), "{awake:?}: {begun:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_whose_lease_outlasts_the_record_runs_after_a_restart() {
    let mut server = Alone::start().await;
    let _held = server.clerk().await.acquire("job").await.expect("free");
    let (_, clerk) = lazy_clerk(&server, 2 * REMEMBERED).await;
    let waiter = tokio::spawn(job(&clerk).timeout(LIMIT).begin());
    sleep(SECOND).await;
    server.kill();
    sleep(SECOND).await;
    server.restart().await;
    let begun = waiter.await.expect("no panic");
    assert_matches!(begun, Ok(Once::Due(_)));
}

#[tokio::test(start_paused = true)]
async fn closing_the_clerk_ends_the_wait_for_a_server() {
    let mut server = Alone::start().await;
    server.kill();
    let (_, clerk) = lazy_clerk(&server, LEASE).await;
    let waiter = tokio::spawn(job(&clerk).timeout(LIMIT).begin());
    sleep(OUTAGE).await;
    clerk.close().await;
    sleep(CALL_TIMEOUT).await;
    assert!(waiter.is_finished());
    let error = waiter.await.expect("no panic").err();
    assert_eq!(error, Some(AcquireError::Closed.into()));
}

#[tokio::test]
async fn a_blocking_program_that_starts_in_an_outage_runs_its_job() {
    let pair = Pair::start(PairOptions::threads()).await;
    let uplink = Uplink::to(pair.servers()).await;
    uplink.cut();
    let builder = uplink.builder().timeout(SECOND / 2);
    let program = spawn_blocking(|| {
        let clerk = blocking::Clerk::connect_lazily(builder).expect("valid options");
        let job = clerk
            .once("job", "key")
            .remember_forever()
            .timeout(REMEMBERED);
        job.with_lock(|_| Ok::<_, ()>("ran"))
    });
    sleep(SECOND).await;
    uplink.mend();
    assert_eq!(program.await.expect("no panic"), Ok(Ok(Some("ran"))));
}
