use tokio::time::{advance, timeout};

use super::*;
use crate::suspension::tests::suspend;

const LEASE: Duration = Duration::from_secs(64);
const RELIABLE: Duration = Duration::from_secs(63);

fn lease() -> LeaseState {
    LeaseState::new(LEASE, Sent::now())
}

fn sent_after(span: Duration) -> Sent {
    let at = Instant::now() + span;
    Sent { at, ..Sent::now() }
}

/// Nothing runs here but the clock.
#[tokio::test(start_paused = true)]
async fn the_clock_alone_ends_it() {
    let lease = lease();
    let tick = Duration::from_secs(1);
    advance(Duration::from_secs(62)).await;
    assert_eq!(lease.loss(), None);
    advance(tick).await;
    assert_eq!(lease.loss(), Some(LossReason::Expired));
    assert_eq!(lease.guard_state(), GuardState::Lost);
}

/// After the suspension, the reply to a renewal that was sent before it renews nothing.
#[tokio::test(start_paused = true)]
async fn it_goes_on_while_the_machine_is_suspended() {
    let lease = lease();
    suspend(LEASE / 2);
    assert_eq!(
        lease.safe_until(),
        Instant::now() + RELIABLE.saturating_sub(LEASE / 2)
    );
    advance(LEASE / 4).await;
    lease.renewed(Sent::now());
    assert_eq!(lease.safe_until(), Instant::now() + RELIABLE);
    advance(LEASE / 4).await;
    let sent = Sent::now();
    suspend(LEASE);
    lease.renewed(sent);
    assert_eq!(lease.loss(), Some(LossReason::Expired));
    assert_eq!(lease.guard_state(), GuardState::Lost);
    assert_eq!(lease.lost().await, LossReason::Expired);
}

#[tokio::test(start_paused = true)]
async fn a_renewal_counts_from_when_it_was_sent() {
    let lease = lease();
    let sent = sent_after(LEASE / 4);
    advance(LEASE / 2).await;
    lease.renewed(sent);
    assert_eq!(lease.safe_until(), sent.at + RELIABLE);
}

#[tokio::test(start_paused = true)]
async fn a_renewal_never_shortens_it() {
    let lease = lease();
    let [earlier, later] = [LEASE / 4, LEASE / 2].map(sent_after);
    advance(LEASE / 2).await;
    lease.renewed(later);
    lease.renewed(earlier);
    assert_eq!(lease.safe_until(), later.at + RELIABLE);
}

#[tokio::test(start_paused = true)]
async fn a_session_that_has_ended_stays_so() {
    let lease = lease();
    let sent = sent_after(LEASE / 2);
    advance(RELIABLE).await;
    lease.renewed(sent);
    assert_eq!(lease.loss(), Some(LossReason::Expired));
    assert_eq!(lease.end(LossReason::SessionLost), LossReason::Expired);
    assert_eq!(lease.loss(), Some(LossReason::Expired));
}

#[tokio::test(start_paused = true)]
async fn the_first_reason_counts() {
    let lease = lease();
    assert_eq!(lease.end(LossReason::SessionLost), LossReason::SessionLost);
    lease.end(LossReason::Closed);
    advance(LEASE).await;
    lease.renewed(Sent::now());
    assert_eq!(lease.loss(), Some(LossReason::SessionLost));
}

#[tokio::test(start_paused = true)]
async fn it_is_at_risk_when_less_than_a_third_of_the_lease_is_left() {
    let lease = lease();
    advance(LEASE / 2).await;
    assert_eq!(lease.guard_state(), GuardState::Held);
    advance(LEASE / 6).await;
    assert_eq!(lease.guard_state(), GuardState::AtRisk);
}

#[tokio::test(start_paused = true)]
async fn a_waiter_for_the_end_is_woken_by_the_clock_and_the_end_and_by_no_renewal() {
    let lease = lease();
    timeout(LEASE / 2, lease.lost())
        .await
        .expect_err("it waits");
    lease.renewed(Sent::now());
    let start = Instant::now();
    assert_eq!(lease.lost().await, LossReason::Expired);
    assert_eq!(start.elapsed(), RELIABLE);

    let lease = self::lease();
    let ends = async {
        lease.renewed(Sent::now());
        lease.end(LossReason::Closed);
    };
    let (reason, ()) = tokio::join!(lease.lost(), ends);
    assert_eq!(reason, LossReason::Closed);
}

#[tokio::test(start_paused = true)]
async fn the_minimum_rtt_rises_slowly_and_falls_at_once() {
    let opened = Sent::now();
    advance(LEASE / 4).await;
    let lease = LeaseState::new(LEASE, opened);
    let mut estimates = vec![lease.round_trips().min_rtt];
    for took in [LEASE / 4, LEASE / 4, LEASE / 64] {
        let sent = Sent::now();
        advance(took).await;
        lease.renewed(sent);
        assert_eq!(lease.round_trips().last, took);
        estimates.push(lease.round_trips().min_rtt);
    }
    let expected = [2_000, 2_500, 3_000, 1_000].map(Duration::from_millis);
    assert_eq!(estimates, expected);
}
