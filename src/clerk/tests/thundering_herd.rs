//! A clerk at servers that a thundering herd has made slow or full.

use std::assert_matches;

use super::fake::Kind;
use super::*;
use crate::config::{DIAL_TIMEOUT, LEASE, RENEWALS_IN_LEASE, SPARE_PROBE_INTERVAL, SPARE_REDIALS};
use crate::rpc::{greet, reject};

#[tokio::test(start_paused = true)]
async fn a_newcomer_at_slow_servers_dials_each_once_and_opens_one_session() {
    let pair = Pair::up().await;
    for fake in [&pair.a, &pair.b] {
        fake.on_others(Reply::Late(3 * HEDGE_DELAY));
    }
    let network = Distant::new(&pair.network, |_, _| DIAL_TIMEOUT * 7 / 2);
    let clerk = pair.builder().network(network.clone()).connect().await;
    assert!(clerk.is_ok(), "{clerk:?}");
    assert_eq!(network.dials().len(), 2);
    assert_eq!(pair.a.asked().len() + pair.b.asked().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_newcomer_asks_overloaded_servers_ever_more_seldom_and_is_told_why_it_fails() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    for fake in [&pair.a, &pair.b] {
        fake.on(Kind::Open, Reply::No(Refusal::Overloaded(Resource::Calls)));
    }
    let reason = reason(clerk.acquire("x").await.expect_err("no room"));
    assert_matches!(reason, Unavailable::Overloaded { .. });
    let asked = [pair.a.asked(), pair.b.asked()].concat().into_iter();
    let opens = asked.filter(|it| matches!(it, Request::OpenSession { terms: Some(_), .. }));
    let opens = opens.count();
    assert!((7..=16).contains(&opens), "{opens}");
}

#[tokio::test(start_paused = true)]
async fn the_lease_of_a_newcomer_counts_from_the_attempt_that_was_admitted() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    pair.a
        .on(Kind::Open, Reply::No(Refusal::Overloaded(Resource::Calls)));
    // Keepalives get no reply, because a renewal would hide a lease that began too early.
    for fake in [&pair.a, &pair.b] {
        fake.on(Kind::KeepAlive, Reply::Never);
    }
    let admits = async {
        sleep(LEASE * 3 / 5).await;
        pair.a.on(Kind::Open, Reply::Yes);
    };
    let (guard, ()) = futures::join!(clerk.acquire("x"), admits);
    let left = Instant::from_std(guard.expect("granted").safe_until()) - Instant::now();
    assert!(left > LEASE * 9 / 10, "{left:?}");
}

#[tokio::test(start_paused = true)]
async fn a_newcomer_is_refused_as_overloaded_while_another_server_is_silent() {
    let pair = Pair::up().await;
    pair.a.set_role(None);
    pair.a.on_others(Reply::Never);
    pair.b
        .on_others(Reply::No(Refusal::Overloaded(Resource::Clients)));
    let (clerk, elapsed) = timed(pair.builder().connect()).await;
    let reason = reason(clerk.expect_err("no room"));
    assert_matches!(reason, Unavailable::Overloaded { .. });
    assert!(is_about(elapsed, ATTEMPT_TIMEOUT), "{elapsed:?}");
}

#[tokio::test(start_paused = true)]
async fn the_session_of_a_hedge_that_lost_is_closed() {
    let pair = Pair::up().await;
    pair.a.lose_the_unleased_session();
    pair.a.on_others(Reply::Late(2 * HEDGE_DELAY));
    let _clerk = pair.clerk().await;
    sleep(TIMEOUT).await;
    let closed = |fake: &Fake| match fake.asked().pop() {
        Some(Request::CloseSession { session, .. }) => Some(session),
        _ => None,
    };
    assert_eq!([&pair.a, &pair.b].map(closed), [Some(SessionId(2)), None]);
}

#[tokio::test(start_paused = true)]
async fn the_session_is_closed_if_the_caller_leaves_while_the_list_is_checked() {
    let pair = Pair::up().await;
    let network = Distant::new(&pair.network, |addr, _| {
        TIMEOUT * u32::from(addr == "memory:b")
    });
    let clerk = timeout(HEDGE_DELAY / 2, pair.builder().network(network).connect()).await;
    clerk.expect_err("it waits for the second server");
    timed(pair.a.was_asked(2)).await;
    assert_matches!(pair.a.asked()[1], Request::CloseSession { .. });
}

pub(super) async fn with_full_backup() -> Pair {
    let mut pair = Pair::down();
    pair.start(ServerId::A).await;
    let listener = pair.network.listen(pair.servers.address(ServerId::B)).await;
    let mut listener = listener.expect("it is free");
    pair.listening.push(tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            greet(&mut stream).await.expect("a preface");
            let _ = reject(&mut stream, Rejection::Busy).await;
        }
    }));
    pair
}

async fn make_room_at_backup(pair: &mut Pair) {
    let full = pair.listening.pop().expect("it listens");
    full.abort();
    full.await.expect_err("it is aborted");
    pair.start(ServerId::B).await;
}

#[tokio::test(start_paused = true)]
async fn a_suspect_connection_is_used_again_if_the_server_has_no_room_for_another() {
    let pair = with_full_backup().await;
    let network = Arc::new(Diverted(pair.network.clone(), AtomicBool::new(false)));
    let clerk = pair.builder().network(network.clone()).connect().await;
    let clerk = clerk.expect("answered");
    network.1.store(true, Ordering::Relaxed);
    pair.a.set_role(None);
    pair.a.on_calls([Reply::Never]);
    clerk.lock("x").await.expect("the retry is answered");
    assert_eq!((pair.a.calls().len(), pair.a.connections()), (2, 1));
}

/// A network on which, once the flag is set, every dial reaches server B.
#[derive(Debug)]
struct Diverted(MemoryNetwork, AtomicBool);

impl Network for Diverted {
    fn connect<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Stream>> {
        let addr = if self.1.load(Ordering::Relaxed) {
            "memory:b".parse().expect("an address")
        } else {
            addr.clone()
        };
        async move { self.0.connect(&addr).await }.boxed()
    }

    fn listen<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Listener>> {
        self.0.listen(addr)
    }
}

#[tokio::test(start_paused = true)]
async fn a_holder_that_must_fail_over_soon_retries_a_server_that_is_full() {
    let mut pair = with_full_backup().await;
    let guard = pair.clerk().await.acquire("x").await.expect("granted");
    pair.listening[0].abort();
    sleep(Duration::from_secs(4)).await;
    pair.kill().await;
    pair.start(ServerId::B).await;
    let ((), elapsed) = timed(pair.b.was_asked_to(Kind::KeepAlive, 1)).await;
    assert!(elapsed < DIAL_TIMEOUT, "{elapsed:?}");
    assert_eq!(guard.state(), GuardState::Held);
}

#[tokio::test(start_paused = true)]
async fn slow_renewals_seldom_redial_a_server_that_is_full() {
    let pair = with_full_backup().await;
    let network = Distant::new(&pair.network, |_, _| Duration::ZERO);
    let clerk = pair.builder().network(network.clone()).connect().await;
    pair.a.on_session(Reply::Late(ATTEMPT_TIMEOUT * 3 / 4));
    let guard = clerk.expect("answered").acquire("x").await;
    sleep(6 * LEASE).await;
    assert_eq!(guard.expect("granted").state(), GuardState::Held);
    let dials = network.dials().len();
    assert!(dials <= 12, "{dials}");
}

#[tokio::test(start_paused = true)]
async fn a_holder_leaves_a_hung_server_for_one_that_was_full() {
    let mut pair = with_full_backup().await;
    let guard = pair.clerk().await.acquire("x").await.expect("granted");
    pair.a.on_session(Reply::Never);
    pair.a.set_role(None);
    sleep(LEASE * 8 / 10).await;
    make_room_at_backup(&mut pair).await;
    sleep(2 * LEASE).await;
    assert_eq!(guard.state(), GuardState::Held);
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_answers_after_a_failed_probe_stays_in_use() {
    let pair = Pair::up().await;
    let network = Distant::new(&pair.network, |_, earlier| {
        TIME_TO_LIVE * u32::from(earlier >= 2)
    });
    let clerk = pair.builder().network(network).connect().await;
    let clerk = clerk.expect("answered");
    pair.b.on_every_call(Reply::Never);
    pair.a.set_role(None);
    pair.a.on_calls([Reply::Late(2 * ATTEMPT_TIMEOUT)]);
    clerk.lock("x").await.expect("answered");
    assert_eq!(timed(clerk.unlock("x")).await, (Ok(true), Duration::ZERO));
}

#[tokio::test(start_paused = true)]
async fn a_lost_spare_connection_is_back_within_a_minute() {
    let pair = Pair::up().await;
    let _guard = pair.clerk().await.acquire("x").await.expect("granted");
    pair.b.hang_up();
    sleep(SPARE_PROBE_INTERVAL / SPARE_REDIALS + HEDGE_DELAY).await;
    assert_eq!((pair.b.connections(), pair.b.count(Kind::Poll)), (2, 0));
}

#[tokio::test(start_paused = true)]
async fn a_late_reply_does_not_revive_a_connection_that_was_replaced() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    let servers = &clerk.shared.servers;
    let old = Arc::downgrade(&servers.route().expect("connected").live);
    pair.b.on_every_call(Reply::Never);
    pair.a.set_role(None);
    pair.a
        .on_calls([Reply::Late(ATTEMPT_TIMEOUT * 4 / 3), Reply::Never]);
    clerk.lock("x").await.expect("answered");
    clerk.unlock("x").await.expect("answered");
    assert_eq!((pair.a.connections(), old.strong_count()), (2, 0));
}

#[tokio::test(start_paused = true)]
async fn a_replaced_connection_is_closed_although_no_server_has_answered_since() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    let old = Arc::downgrade(&clerk.shared.servers.route().expect("connected").live);
    for fake in [&pair.a, &pair.b] {
        fake.on_every_call(Reply::Never);
    }
    pair.a.set_role(None);
    clerk.lock("x").await.expect_err("nobody answers");
    assert!(pair.a.connections() > 1);
    assert_eq!(old.strong_count(), 0);
}

#[tokio::test(start_paused = true)]
async fn slow_servers_get_no_more_requests_from_a_holder_than_fast_ones() {
    for (opening, millis) in [(false, 400), (false, 2_400), (true, 100), (true, 2_400)] {
        let pair = Pair::up().await;
        let slow_down = || {
            for fake in [&pair.a, &pair.b] {
                fake.on_session(Reply::Late(Duration::from_millis(millis)));
            }
        };
        opening.then(slow_down);
        let guard = pair.clerk().await.acquire("x").await.expect("granted");
        sleep(LEASE).await;
        let sent = || [&pair.a, &pair.b].map(|it| it.asked().len() + it.status_requests());
        let before = sent();
        let probes = pair.a.status_requests();
        slow_down();
        sleep(6 * LEASE).await;
        let [at_a, at_b] = [0, 1].map(|server| sent()[server] - before[server]);
        assert_eq!((guard.state(), at_b), (GuardState::Held, 0), "{millis}");
        assert_eq!(pair.a.status_requests(), probes, "{millis}");
        let renewals = 6 * RENEWALS_IN_LEASE as usize;
        assert!(at_a <= renewals + 2, "{millis}: {at_a}");
        // The holder still fails over in time when the slow server hangs.
        pair.a.on_session(Reply::Never);
        pair.b.on_session(Reply::Yes);
        sleep(2 * LEASE).await;
        assert_eq!(guard.state(), GuardState::Held);
    }
}

#[tokio::test(start_paused = true)]
async fn a_holder_whose_renewals_queue_renews_more_seldom() {
    for (millis, renewals) in [(500, 24), (1_000, 20), (1_500, 17), (2_000, 20)] {
        let pair = Pair::up().await;
        let _guard = pair.clerk().await.acquire("x").await.expect("granted");
        pair.a
            .on_session(Reply::Late(Duration::from_millis(millis)));
        sleep(6 * LEASE + LEASE / 20).await;
        assert_eq!(pair.a.count(Kind::KeepAlive), renewals, "{millis}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_server_that_then_hangs_is_left_with_over_a_quarter_of_the_lease() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    let guard = clerk.acquire("x").await.expect("granted");
    let interval = LEASE / RENEWALS_IN_LEASE;
    let lateness = ATTEMPT_TIMEOUT / 2;
    pair.a.was_asked_to(Kind::KeepAlive, 1).await;
    pair.a.on_session(Reply::Never);
    // The server is noted as slow just before the keepalive is due.
    sleep(interval.saturating_sub(lateness)).await;
    pair.a.on_every_call(Reply::Late(lateness));
    pair.b.on_every_call(Reply::Never);
    clerk.lock("y").await.expect("answered");
    pair.b.on_session(Reply::Never);
    pair.b.was_asked_to(Kind::KeepAlive, 1).await;
    let left = Instant::from_std(guard.safe_until()) - Instant::now();
    assert!(left > LEASE * 7 / 20, "{left:?}");
}

#[tokio::test(start_paused = true)]
async fn a_holder_with_one_address_redials_in_time_when_its_slow_server_hangs() {
    let pair = Pair::up().await;
    let servers: Servers = "memory:a".parse().expect("an address");
    let clerk = Clerk::builder(servers).network(Arc::new(pair.network.clone()));
    pair.a.on_session(Reply::Late(ATTEMPT_TIMEOUT * 2 / 3));
    let clerk = clerk.connect().await.expect("answered");
    let guard = clerk.acquire("x").await.expect("granted");
    pair.a.was_asked_to(Kind::KeepAlive, 3).await;
    pair.a.on_session(Reply::Never);
    pair.a.set_role(None);
    pair.a.was_asked_to(Kind::KeepAlive, 5).await;
    let left = Instant::from_std(guard.safe_until()) - Instant::now();
    assert!(left > LEASE * 7 / 20, "{left:?}");
    assert_eq!(pair.a.connections(), 2);
}
