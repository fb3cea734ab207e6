//! A clerk backs off from servers that fail or are overloaded.

use std::assert_matches;

use super::fake::Kind;
use super::*;
use crate::config::LEASE;
use crate::rpc::{greet, reject};
use crate::service::Acquired;

const SOON: Duration = Duration::from_millis(100);

#[tokio::test(start_paused = true)]
async fn a_holder_dials_each_server_once_and_keeps_one_session() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    let guard = clerk.acquire("x").await.expect("granted");
    clerk.show("x").await.expect("answered");
    sleep(TIME_TO_LIVE).await;
    let change = |request| match request {
        Request::OpenSession { .. } => 1,
        Request::CloseSession { .. } => -1,
        _ => 0,
    };
    assert_eq!(pair.a.asked().into_iter().map(change).sum::<i32>(), 1);
    pair.listening[0].abort();
    sleep(2 * LEASE).await;
    assert_eq!(guard.state(), GuardState::Held);
    assert_matches!(pair.b.asked()[0], Request::KeepAlive { .. });
    assert_eq!((pair.a.connections(), pair.b.connections()), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn calls_share_the_backoff_of_a_server_that_is_down() {
    let mut pair = Pair::up().await;
    let network = Distant::new(&pair.network, |_, _| Duration::ZERO);
    let clerk = pair.builder().network(network.clone()).connect().await;
    let clerk = clerk.expect("answered");
    pair.kill().await;
    let call = async |number| {
        sleep(SOON * number).await;
        clerk.lock("x").await.expect_err("nobody listens");
    };
    let (_, elapsed) = timed(join_all((0..50).map(call))).await;
    let dials = network.dials().len() as u64;
    assert!(dials < 4 * elapsed.as_secs(), "{dials} in {elapsed:?}");
}

#[tokio::test(start_paused = true)]
async fn slow_servers_keep_their_connections_and_get_no_more_hedges() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    for fake in [&pair.a, &pair.b] {
        fake.on_every_call(Reply::Late(HEDGE_DELAY * 3));
    }
    for _ in 0..10 {
        clerk.lock("x").await.expect("answered");
    }
    assert_eq!((pair.a.calls().len(), pair.b.calls().len()), (10, 1));
    for fake in [&pair.a, &pair.b] {
        fake.on_every_call(Reply::Late(ATTEMPT_TIMEOUT * 2));
    }
    clerk.lock("x").await.expect("answered");
    assert_eq!((pair.a.connections(), pair.b.connections()), (1, 1));
    assert_eq!((pair.a.calls().len(), pair.b.calls().len()), (11, 2));
}

#[tokio::test(start_paused = true)]
async fn servers_at_their_connection_limit_are_reported_at_once_and_not_redialled() {
    let pair = Pair::down();
    for addr in pair.servers.addresses() {
        let mut listener = pair.network.listen(addr).await.expect("it is free");
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                greet(&mut stream).await.expect("a preface");
                let _ = reject(&mut stream, Rejection::Busy).await;
            }
        });
    }
    let network = Distant::new(&pair.network, |_, _| Duration::ZERO);
    let (clerk, elapsed) = timed(pair.builder().network(network.clone()).connect()).await;
    let reason = reason(clerk.expect_err("no room"));
    assert_matches!(reason, Unavailable::Overloaded { .. });
    assert!(reason.to_string().contains("too many connections"));
    assert!(elapsed < SOON, "{elapsed:?}");
    sleep(TIME_TO_LIVE).await;
    assert_eq!(network.dials().len(), 2);
}

/// Together the requests take longer than the timeout and the lease, and they come after more
/// waiters than a connection has room for calls.
#[tokio::test(start_paused = true)]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn twenty_thousand_tasks_acquire_on_one_clerk() {
    const WAITERS: usize = 1_100;
    let pair = Pair::up().await;
    let limit = Duration::from_secs(1);
    let clerk = pair.builder().timeout(limit).lease(limit).connect().await;
    let clerk = clerk.expect("answered");
    let acquire = |number: usize| tokio::spawn(clerk.request(number.to_string()).acquire());
    pair.a.on_acquires(vec![Acquired::Queued; WAITERS]);
    let _waiters: Vec<_> = (0..WAITERS).map(acquire).collect();
    sleep(SOON).await;
    pair.a.on(Kind::Acquire, Reply::Late(SOON));
    for guard in join_all((0..20_000).map(acquire)).await {
        let guard = guard.expect("no panic").expect("granted");
        assert_eq!(guard.state(), GuardState::Held);
    }
    assert_eq!(pair.b.asked(), []);
}

#[tokio::test(start_paused = true)]
async fn calls_that_wait_for_a_permit_fail_in_time_if_no_server_answers() {
    let pair = Pair::up().await;
    let limit = Duration::from_secs(1);
    let clerk = pair.builder().timeout(limit).connect().await;
    let clerk = clerk.expect("answered");
    pair.a.on_every_call(Reply::Never);
    pair.b.on_every_call(Reply::Never);
    let (calls, elapsed) = timed(join_all((0..1_500).map(|_| clerk.lock("x")))).await;
    assert!(calls.iter().all(Result::is_err));
    assert!(is_about(elapsed, limit), "{elapsed:?}");
}

#[tokio::test(start_paused = true)]
async fn a_candidate_waits_through_an_outage_of_an_hour_but_not_for_a_permission() {
    let mut pair = Pair::down();
    let clerk = pair.builder().connect_lazily().expect("valid options");
    let (limited, elapsed) = timed(clerk.request("x").timeout(TIMEOUT * 3).campaign()).await;
    assert!(!reason(limited.expect_err("nobody listens")).is_permanent());
    assert!(is_about(elapsed, TIMEOUT * 3), "{elapsed:?}");
    let candidate = tokio::spawn(clerk.request("x").campaign());
    sleep(Duration::from_hours(1)).await;
    let full = Refusal::Overloaded(Resource::Clients);
    pair.a.on(Kind::Open, Reply::No(full));
    pair.start(ServerId::A).await;
    sleep(TIMEOUT).await;
    assert!((2..=20).contains(&pair.a.count(Kind::Open)));
    pair.a.on(Kind::Open, Reply::Yes);
    let _leads = candidate.await.expect("no panic").expect("elected");
    pair.a.on(Kind::Acquire, Reply::No(Denial::Unknown.into()));
    let (denied, _) = timed(clerk.campaign("y")).await;
    assert!(reason(denied.expect_err("denied")).is_permanent());
}

#[tokio::test(start_paused = true)]
async fn a_call_follows_the_release_of_a_dropped_guard_of_its_lock() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    pair.a.on(Kind::Release, Reply::Late(SOON));
    for (call, expected) in [
        (clerk.try_acquire("x").map(drop).boxed(), SOON),
        (clerk.lock("x").map(drop).boxed(), SOON),
        (clerk.try_acquire("y").map(drop).boxed(), Duration::ZERO),
    ] {
        drop(clerk.acquire("x").await.expect("granted"));
        if expected.is_zero() {
            // The call waits until the release is sent, or the two would share a batch.
            pair.a.was_asked_to(Kind::Release, 4).await;
        }
        let ((), elapsed) = timed(call).await;
        assert!(is_about(elapsed, expected), "{elapsed:?}");
    }
}
