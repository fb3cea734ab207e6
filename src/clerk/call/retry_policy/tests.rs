use std::io;
use std::sync::Arc;

use super::*;
use crate::clerk::DialError;
use crate::config::{HEDGE_DELAY, LEASE};
use crate::rpc::Rejection;
use crate::service::Resource;

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn call(now: Instant) -> RetryPolicy {
    RetryPolicy::call(HEDGE_DELAY, now + CALL_TIMEOUT)
}

/// A holder with the default lease, whose renewal is due `now`.
fn holder(now: Instant) -> RenewalState {
    RenewalState {
        lease: LEASE,
        renewed_at: now - LEASE / RENEWALS_IN_LEASE,
        last_round_trip: Duration::ZERO,
        min_rtt: Duration::ZERO,
        is_waiting: false,
    }
}

/// The times of the hedge, the probe and the repetition of an attempt that is sent `now`.
fn deadlines(policy: RetryPolicy, now: Instant, latency: Duration) -> [u128; 3] {
    let at = policy.reply_deadlines(now, latency);
    [at.hedge, at.probe, at.repeat].map(|at| (at - now).as_millis())
}

#[test]
fn a_call_waits_twice_a_slow_servers_latency_within_half_of_its_time() {
    let now = Instant::now();
    assert_eq!(deadlines(call(now), now, ms(0)), [300, 1_500, 3_000]);
    assert_eq!(deadlines(call(now), now, ms(400)), [800, 1_500, 3_000]);
    assert_eq!(deadlines(call(now), now, ms(9_000)), [3_000, 3_000, 4_500]);
    let short = RetryPolicy::call(HEDGE_DELAY, now + ms(700));
    assert_eq!(deadlines(short, now, ms(400))[0], 500);
    let held = call(now).held_for(ms(1_000));
    assert_eq!(deadlines(held, now, ms(0)), [1_300, 2_500, 4_000]);
}

#[test]
fn a_holder_spares_a_slow_server_until_its_lease_runs_short() {
    let now = Instant::now();
    let hedge = |state| deadlines(RetryPolicy::renewal(HEDGE_DELAY, state, now), now, ms(0))[0];
    assert_eq!(hedge(holder(now)), 2_500);
    assert_eq!(hedge(holder(now - ms(3_000))), 800);
    assert_eq!(hedge(holder(now - ms(5_000))), 300);
    let changed = |change: fn(&mut RenewalState)| {
        let mut state = holder(now);
        change(&mut state);
        hedge(state)
    };
    assert_eq!(changed(|it| it.is_waiting = true), 300);
    assert_eq!(changed(|it| it.min_rtt = ms(600)), 1_400);
    let loaded = |it: &mut RenewalState| {
        it.min_rtt = ms(900);
        it.last_round_trip = ms(900);
        it.renewed_at -= it.delay();
    };
    assert_eq!(changed(loaded), 1_800);
}

#[test]
fn the_pauses_of_a_renewal_fit_into_its_lease() {
    let now = Instant::now();
    let pauses = |lease, is_waiting| {
        let state = RenewalState {
            lease,
            is_waiting,
            ..holder(now)
        };
        let policy = RetryPolicy::renewal(HEDGE_DELAY, state, now);
        [policy.retry_pause, policy.leader_search_delay()]
    };
    assert_eq!(pauses(LEASE, false), [ms(500), ms(6_000)]);
    assert_eq!(pauses(LEASE, true), [ms(100), ms(1_200)]);
    assert_eq!(pauses(ms(1_000), false), [ms(50), ms(600)]);
    assert_eq!(call(now).leader_search_delay(), ms(0));
}

#[test]
fn a_running_attempt_delays_the_next_server_unless_only_that_one_is_proven() {
    let now = Instant::now();
    let server = |attempt, needs_dial, is_unproven| Candidate {
        attempt,
        tries: 0,
        needs_dial,
        is_unproven,
        is_fallback: false,
    };
    let next = |is_unproven, next| {
        let running = server(call(now).connecting(now), true, is_unproven);
        assert_eq!(next_attempt(&[running], 0, now), None);
        let next = next_attempt(&[running, next], 0, now);
        next.map(|(at, _)| (at - now).as_millis())
    };
    let idle = |needs_dial, is_unproven| server(Attempt::Idle(now), needs_dial, is_unproven);
    assert_eq!(next(false, idle(false, false)), Some(300));
    assert_eq!(next(true, idle(true, false)), Some(0));
    assert_eq!(next(true, idle(true, true)), Some(300));
}

#[test]
fn the_least_tried_server_comes_first_then_a_connected_one_then_the_preferred_one() {
    let now = Instant::now();
    let first = |servers: [(u32, bool); 3]| {
        let servers = servers.map(|(tries, needs_dial)| Candidate {
            attempt: Attempt::Idle(now),
            tries,
            needs_dial,
            is_unproven: false,
            is_fallback: false,
        });
        next_attempt(&servers, 1, now).map(|it| it.1)
    };
    assert_eq!(first([(0, false); 3]), Some(1));
    assert_eq!(first([(0, false), (0, true), (0, true)]), Some(0));
    assert_eq!(first([(1, false), (1, false), (0, true)]), Some(2));
}

#[test]
fn a_failure_pauses_the_other_servers_only_if_it_has_cost_them_work() {
    let now = Instant::now();
    let after = |error: AttemptError| {
        let retry = Retry::after(&error, now, now + ms(5), ms(100));
        (retry.same_server - now, retry.any_server.map(|it| it - now))
    };
    let refused = DialError::Refused(io::ErrorKind::ConnectionRefused.into());
    let overloaded = Refusal::Overloaded(Resource::Calls);
    assert_eq!(after(AttemptError::NoConnection), (ms(0), None));
    assert_eq!(
        after(AttemptError::Dial(Arc::new(refused))),
        (ms(605), None)
    );
    let full = AttemptError::Dial(Arc::new(DialError::Rejected(Rejection::Busy)));
    assert_eq!(after(full), (ms(105), None));
    assert_eq!(after(Refusal::NotReady.into()), (ms(5), Some(ms(100))));
    assert_eq!(after(overloaded.into()), (ms(5), Some(ms(105))));
}

#[test]
fn a_server_that_stays_not_ready_is_asked_for_the_members_now_and_then() {
    let asked = |error| -> Vec<_> { (1..20).filter(|it| asks_for_members(&error, *it)).collect() };
    assert_eq!(asked(Refusal::NotReady.into()), [2, 10, 18]);
    assert_eq!(asked(AttemptError::NoAnswer), [0; 0]);
}
