//! Requests with a time limit are served if they can be, and otherwise end on time with the true
//! cause, in whichever queue they wait. The clock is paused.

use std::assert_matches;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::join_all;
use lockservice::clerk::{OnceError, WithLockError};
use lockservice::internals::config::{CALLS_IN_FLIGHT, LEASE};
use lockservice::testkit::{Pair, PairOptions};
use lockservice::{AcquireError, Clerk, Error};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::alone::Alone;

const ROUND_TRIP: Duration = Duration::from_millis(40);

/// Starts tasks that cycle locks of their own, so that a call takes `round_trips`.
async fn batch(clerk: &Clerk, round_trips: usize) -> JoinSet<()> {
    let cycle = |task: usize| {
        let request = clerk.request(format!("batch/{task}"));
        async move { while request.clone().with_lock(async {}).await.is_ok() {} }
    };
    let tasks = (0..round_trips * CALLS_IN_FLIGHT).map(cycle).collect();
    sleep(ROUND_TRIP * 2).await;
    tasks
}

#[tokio::test(start_paused = true)]
async fn readers_of_one_free_lock_pass_a_full_send_queue_together() {
    let server = Alone::start().await;
    let (_, clerk) = server.distant_clerk(ROUND_TRIP).await;
    let _batch = batch(&clerk, 3).await;
    let read = |number| {
        let request = clerk.request("x").shared().timeout(ROUND_TRIP * 5);
        sleep(ROUND_TRIP / 10 * number).then(|()| request.with_lock(async {}))
    };
    let readers: JoinSet<_> = (0..50).map(read).collect();
    let results = readers.join_all().await;
    assert_eq!(results.iter().filter(|it| it.is_ok()).count(), 50);
}

#[tokio::test(start_paused = true)]
async fn a_try_passes_a_full_send_queue_together_with_the_earlier_waiters_of_its_lock() {
    let server = Alone::start().await;
    let _held = server.clerk().await.acquire("x").await.expect("free");
    let (_, clerk) = server.distant_clerk(ROUND_TRIP).await;
    let _batch = batch(&clerk, 2).await;
    let _waiters: JoinSet<_> = (0..100).map(|_| clerk.request("x").acquire()).collect();
    sleep(ROUND_TRIP / 2).await;
    let tried = clerk
        .request("x")
        .timeout(ROUND_TRIP * 4)
        .try_acquire()
        .await;
    assert!(tried.is_ok(), "{tried:?}");
}

#[tokio::test(start_paused = true)]
async fn a_crowd_for_one_lock_does_not_hold_up_a_request_for_another() {
    let server = Alone::start().await;
    let (_, clerk) = server.distant_clerk(ROUND_TRIP).await;
    let _held = clerk.acquire("hot").await.expect("free");
    let crowd = (0..5 * CALLS_IN_FLIGHT).map(|_| clerk.request("hot").try_acquire());
    let crowd: JoinSet<_> = crowd.collect();
    let begun = Instant::now();
    sleep(ROUND_TRIP / 2).await;
    let other = clerk.request("other").timeout(ROUND_TRIP * 2);
    let _other = other.acquire().await.expect("it is free");
    assert!(crowd.join_all().await.iter().all(Result::is_ok));
    assert!(
        begun.elapsed() < ROUND_TRIP * 7,
        "the crowd uses all permits"
    );
}

#[tokio::test(start_paused = true)]
async fn a_time_limit_that_ends_behind_the_clerks_own_requests_does_not_blame_the_servers() {
    let server = Alone::start().await;
    let (uplink, clerk) = server.distant_clerk(ROUND_TRIP).await;
    let _batch = batch(&clerk, 6).await;
    let cause = async |limit| {
        let begun = Instant::now();
        let failed = clerk.request("x").timeout(limit).acquire().await;
        assert_eq!(begun.elapsed(), limit);
        failed.expect_err("it is too short").to_string()
    };
    // The first limit ends in the queue, and the second one between the request and its reply.
    for limit in [ROUND_TRIP * 3, ROUND_TRIP * 11 / 2] {
        let cause = cause(limit).await;
        assert!(cause.contains("earlier requests"), "{limit:?}: {cause}");
    }
    uplink.cut();
    let during_a_pause = cause(ROUND_TRIP * 3).await;
    assert!(
        during_a_pause.contains("earlier requests"),
        "{during_a_pause}"
    );
    sleep(Duration::from_secs(1)).await;
    let cause = cause(ROUND_TRIP * 3).await;
    assert!(cause.contains("no server answered"), "{cause}");
}

/// These requests read before or after they acquire, and the queue fills between their steps.
#[tokio::test(start_paused = true)]
async fn a_request_of_several_steps_ends_on_time_if_the_queue_fills_before_a_read() {
    const SLOW: Duration = Duration::from_millis(1_200);
    const PROMISED: Duration = Duration::from_secs(3);
    for steps in 1..=2 {
        let server = Alone::start().await;
        let _held = server.clerk().await.acquire("x").await.expect("free");
        let (_, clerk) = server.distant_clerk(SLOW).await;
        let _session = clerk.acquire("other").await.expect("free");
        let limit = SLOW * (steps + 1) + SLOW / 6;
        let any = clerk.request_any(["x", "y"]).timeout(limit).acquire();
        let job = |name| clerk.once(name, "key").remember_forever().timeout(limit);
        // The next step of each is a read. An acquire that gave up would make the batch give way.
        let requests = if steps == 1 {
            [
                any.map(drop).boxed(),
                job("long").remember_forever().begin().map(drop).boxed(),
            ]
        } else {
            ["x", "free"].map(|name| job(name).begin().map(drop).boxed())
        };
        let begun = Instant::now();
        let ends = join_all(requests.map(|it| it.map(|()| begun.elapsed())));
        let fill = sleep(SLOW * (2 * steps - 1) / 2).then(|()| batch(&clerk, 7));
        let (ends, _batch) = tokio::join!(ends, fill);
        assert!(ends.iter().all(|it| *it <= limit + PROMISED), "{ends:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_for_all_names_what_has_used_up_its_time() {
    let server = Alone::start().await;
    let held = server.clerk().await.acquire("a").await.expect("free");
    let (uplink, clerk) = server.distant_clerk(ROUND_TRIP).await;
    let limit = ROUND_TRIP * 21 / 2;
    let all = tokio::spawn(clerk.request_all(["a", "b"]).timeout(limit).acquire());
    sleep(ROUND_TRIP * 19 / 2).await;
    drop(held);
    let error = all.await.expect("no panic").expect_err("too late for b");
    let names_a = matches!(&error, AcquireError::TimedOut { name, .. } if name.as_str() == "a");
    assert!(names_a, "{error}");

    let many = clerk.request_all((0..20).map(|it| it.to_string()));
    let many = many.timeout(limit);
    let error = many.clone().acquire().await.expect_err("too many");
    assert!(error.to_string().contains("earlier requests"), "{error}");
    let cut = sleep(ROUND_TRIP * 3).map(|()| uplink.cut());
    let error = tokio::join!(many.acquire(), cut).0.expect_err("cut off");
    assert!(error.to_string().contains("no server answered"), "{error}");
}

/// Asks for the lock `name` in every way, with a time limit of zero.
async fn ask_without_waiting(clerk: &Clerk, name: &str) -> Vec<Result<(), Error>> {
    let one = || clerk.request(name).timeout(Duration::ZERO);
    let any = clerk.request_any(["held", name]).timeout(Duration::ZERO);
    let all = clerk.request_all(["a", name]).timeout(Duration::ZERO);
    let job = clerk
        .once(name, "key")
        .remember_forever()
        .timeout(Duration::ZERO);
    vec![
        one().acquire().await.map(drop).map_err(Into::into),
        one().campaign().await.map(drop).map_err(Into::into),
        any.acquire().await.map(drop).map_err(Into::into),
        all.acquire().await.map(drop).map_err(Into::into),
        job.begin().await.map(drop).map_err(Into::into),
        (one().acquire_ticket(LEASE).await.map(drop)).map_err(Into::into),
    ]
}

#[tokio::test(start_paused = true)]
async fn a_time_limit_of_zero_makes_a_try() {
    let server = Alone::start().await;
    let held = server.clerk().await.acquire("held").await.expect("free");
    let (uplink, clerk) = server.distant_clerk(ROUND_TRIP * 5).await;
    for result in ask_without_waiting(&clerk, "free").await {
        result.expect("it is free");
    }
    let results = tokio::select! {
        () = held.contended() => panic!("a try has joined the queue"),
        results = ask_without_waiting(&clerk, "held") => results,
    };
    for result in results {
        let error = result.expect_err("it is held").to_string();
        assert_eq!(error, "\"held\" was still held by others after 0s");
    }
    uplink.cut();
    let begun = Instant::now();
    let tried = clerk.request("y").timeout(Duration::ZERO).acquire().await;
    assert_matches!(tried, Err(AcquireError::Unavailable(_)));
    assert_eq!(begun.elapsed(), Duration::from_secs(2));
}

#[tokio::test(start_paused = true)]
async fn a_wait_that_has_run_out_is_a_timeout_in_every_error_but_an_outage_is_none() {
    let mut pair = Pair::start(PairOptions::memory()).await;
    let clerk = pair.clerk().await;
    let _held = pair.clerk().await.acquire("x").await.expect("it is free");
    let are_timeouts = async || {
        let waited = clerk
            .request("x")
            .timeout(Duration::from_secs(1))
            .acquire()
            .await;
        let error = waited.expect_err("it is held");
        let of_work = WithLockError::from(error.clone());
        let of_job = OnceError::from(error.clone());
        let are_timeouts = [
            of_work.is_timeout(),
            of_job.is_timeout(),
            error.is_timeout(),
        ];
        let errors: [Error; 3] = [of_work.into(), of_job.into(), error.into()];
        assert_eq!(errors.map(|it| it.is_timeout()), are_timeouts);
        are_timeouts
    };
    assert_eq!(are_timeouts().await, [true; 3]);
    pair.terminate_both().await;
    assert_eq!(are_timeouts().await, [false; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_limit_below_a_round_trip_names_the_one_that_takes_a_free_lock() {
    let server = Alone::start().await;
    let (uplink, clerk) = server.distant_clerk(ROUND_TRIP).await;
    let short = ROUND_TRIP / 4;
    let request = clerk.request("x").queue_timeout(short);
    let error = request.clone().timeout(short).acquire().await.unwrap_err();
    assert!(error.to_string().contains("`queue_timeout`"), "{error}");
    let all = clerk.request_all(["y", "z"]).queue_timeout(short);
    let _held = (
        request.clone().acquire().await.unwrap(),
        all.acquire().await.unwrap(),
    );
    let error = Error::from(request.acquire().await.unwrap_err());
    assert!(error.is_timeout() && !error.is_outage(), "{error}");

    uplink.delay(Duration::from_secs(4));
    let request = clerk.request("free").timeout(Duration::from_secs(1));
    let error = Error::from(request.acquire().await.unwrap_err());
    let blames_caller = ["queue_timeout", "clock"].map(|it| error.to_string().contains(it));
    assert!(error.is_outage() && blames_caller == [false; 2], "{error}");
}

#[tokio::test]
async fn an_error_names_a_paused_clock_if_the_servers_run_in_real_time() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let servers = lockservice::Servers::of([silent.local_addr().unwrap().to_string()]).unwrap();
    let builder = Clerk::builder(servers);
    let error = builder
        .clone()
        .timeout(ROUND_TRIP)
        .connect()
        .await
        .unwrap_err();
    assert!(!error.to_string().contains("clock"), "{error}");
    tokio::time::pause();
    let error = builder.connect().await.unwrap_err();
    assert!(error.to_string().contains("has paused it"), "{error}");
}
