use super::*;

const A: ServerId = ServerId::A;
const B: ServerId = ServerId::B;
const HEDGE_DELAY: Duration = Duration::from_millis(300);

fn start(preferred: ServerId) -> (Failover, Instant) {
    start_with(2, preferred)
}

/// With this many servers.
fn start_with(servers: usize, preferred: ServerId) -> (Failover, Instant) {
    let (mut failover, now) = (Failover::new(preferred, HEDGE_DELAY), Instant::now());
    (0..servers).for_each(|_| failover.add(false, now));
    (failover, now)
}

/// Waits for the next attempt.
fn next_attempt(failover: &mut Failover, mut now: Instant) -> (ServerId, Instant) {
    loop {
        match failover.next(now) {
            Step::Try(server) => return (server, now),
            Step::WaitUntil(at) => now = at,
            Step::Wait => panic!("no more attempts"),
        }
    }
}

#[test]
fn the_preferred_server_is_asked_first() {
    for preferred in ServerId::BOTH {
        let (mut failover, now) = start(preferred);
        assert_eq!(failover.next(now), Step::Try(preferred));
    }
}

#[test]
fn the_first_switch_is_immediate() {
    let (mut failover, now) = start(B);
    assert_eq!(failover.next(now), Step::Try(B));
    failover.failed(B, now);
    assert_eq!(failover.next(now), Step::Try(A));
}

#[test]
fn failing_over_goes_round_the_list_from_the_preferred_server() {
    for servers in [1, 2, 3, 5] {
        for preferred in ServerId::first(servers) {
            let (mut failover, now) = start_with(servers, preferred);
            let mut tried = Vec::new();
            while let Step::Try(server) = failover.next(now) {
                failover.failed(server, now);
                tried.push(server.index());
            }
            let expected = (0..servers).map(|step| (preferred.index() + step) % servers);
            assert_eq!(tried, expected.collect::<Vec<_>>());
        }
    }
}

#[test]
fn silent_servers_are_kept_and_the_next_one_is_asked_as_well_one_after_the_other() {
    let (mut failover, mut now) = start_with(3, B);
    for (server, is_last) in [(1, false), (2, false), (0, true)] {
        let expected = ServerId::at(server).expect("a place");
        assert_eq!(failover.next(now), Step::Try(expected));
        if !is_last {
            assert_eq!(failover.next(now), Step::WaitUntil(now + HEDGE_DELAY));
        }
        now += HEDGE_DELAY;
    }
    assert_eq!(failover.next(now + HEDGE_DELAY), Step::Wait);
}

#[test]
fn a_server_that_has_not_been_asked_comes_before_one_that_has_failed() {
    let (mut failover, now) = start_with(3, A);
    assert_eq!(failover.next(now), Step::Try(A));
    failover.failed(A, now);
    assert_eq!(failover.next(now), Step::Try(B));
    let later = now + HEDGE_DELAY;
    assert_eq!(
        failover.next(later),
        Step::Try(ServerId::at(2).expect("a place"))
    );
    assert_eq!(failover.next(later), Step::WaitUntil(later + HEDGE_DELAY));
    assert_eq!(failover.next(later + HEDGE_DELAY), Step::Try(A));
}

#[test]
fn a_silent_server_is_kept_and_the_other_one_asked_as_well() {
    let (mut failover, now) = start(A);
    assert_eq!(failover.next(now), Step::Try(A));
    assert_eq!(failover.next(now), Step::WaitUntil(now + HEDGE_DELAY));
    let later = now + HEDGE_DELAY;
    assert_eq!(failover.next(later), Step::Try(B));
    assert_eq!(failover.next(later + HEDGE_DELAY * 9), Step::Wait);
}

#[test]
fn a_server_that_failed_is_retried_while_the_other_one_is_silent() {
    let (mut failover, now) = start(A);
    assert_eq!(failover.next(now), Step::Try(A));
    failover.failed(A, now);
    assert_eq!(failover.next(now), Step::Try(B));
    assert_eq!(failover.next(now), Step::WaitUntil(now + HEDGE_DELAY));
    assert_eq!(failover.next(now + HEDGE_DELAY), Step::Try(A));
}

#[test]
fn the_delays_of_each_server_grow_up_to_the_longest() {
    let (mut failover, mut now) = start(A);
    let mut last = PerServer::of(ServerId::first(2), |_| now);
    for round in 0..30 {
        let (server, at) = next_attempt(&mut failover, now);
        let delay = at - last[server];
        assert!(delay <= RETRY_DELAY_MAX, "{round}: {delay:?}");
        assert!(round < 2 || delay >= RETRY_DELAY_MIN, "{round}: {delay:?}");
        assert!(
            round < 20 || delay >= RETRY_DELAY_MAX / 2,
            "{round}: {delay:?}"
        );
        failover.failed(server, at);
        last[server] = at;
        now = at;
    }
}

#[test]
fn the_delays_of_two_calls_differ() {
    let second_attempt = || {
        let (mut failover, now) = start(A);
        for server in [A, B] {
            assert_eq!(failover.next(now), Step::Try(server));
            failover.failed(server, now);
        }
        next_attempt(&mut failover, now).1 - now
    };
    let delays: std::collections::HashSet<_> = (0..10).map(|_| second_attempt()).collect();
    assert!(delays.len() > 1);
}
