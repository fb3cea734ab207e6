use tokio::time::{advance, timeout};

use super::*;
use crate::suspension::tests::suspend;

const LEASE: Duration = Duration::from_secs(64);
const RELIABLE: Duration = Duration::from_secs(63);

fn life() -> Life {
    Life::new(LEASE, Sent::now())
}

fn sent_after(span: Duration) -> Sent {
    let at = Instant::now() + span;
    Sent { at, ..Sent::now() }
}

/// Nothing runs here but the clock.
#[tokio::test(start_paused = true)]
async fn the_clock_alone_ends_it() {
    let life = life();
    let tick = Duration::from_secs(1);
    advance(Duration::from_secs(62)).await;
    assert_eq!(life.loss(), None);
    advance(tick).await;
    assert_eq!(life.loss(), Some(LossReason::Expired));
    assert_eq!(life.guard_state(), GuardState::Lost);
}

/// Then an answer to what was sent before renews nothing.
#[tokio::test(start_paused = true)]
async fn it_goes_on_while_the_machine_is_suspended() {
    let life = life();
    suspend(LEASE / 2);
    assert_eq!(
        life.safe_until(),
        Instant::now() + RELIABLE.saturating_sub(LEASE / 2)
    );
    advance(LEASE / 4).await;
    life.renewed(Sent::now());
    assert_eq!(life.safe_until(), Instant::now() + RELIABLE);
    advance(LEASE / 4).await;
    let sent = Sent::now();
    suspend(LEASE);
    life.renewed(sent);
    assert_eq!(life.loss(), Some(LossReason::Expired));
    assert_eq!(life.guard_state(), GuardState::Lost);
    assert_eq!(life.lost().await, LossReason::Expired);
}

#[tokio::test(start_paused = true)]
async fn a_renewal_counts_from_when_it_was_sent() {
    let life = life();
    let sent = sent_after(LEASE / 4);
    advance(LEASE / 2).await;
    life.renewed(sent);
    assert_eq!(life.safe_until(), sent.at + RELIABLE);
}

#[tokio::test(start_paused = true)]
async fn a_renewal_never_shortens_it() {
    let life = life();
    let [earlier, later] = [LEASE / 4, LEASE / 2].map(sent_after);
    advance(LEASE / 2).await;
    life.renewed(later);
    life.renewed(earlier);
    assert_eq!(life.safe_until(), later.at + RELIABLE);
}

#[tokio::test(start_paused = true)]
async fn a_session_that_has_ended_stays_so() {
    let life = life();
    let sent = sent_after(LEASE / 2);
    advance(RELIABLE).await;
    life.renewed(sent);
    assert_eq!(life.loss(), Some(LossReason::Expired));
    assert_eq!(life.end(LossReason::SessionLost), LossReason::Expired);
    assert_eq!(life.loss(), Some(LossReason::Expired));
}

#[tokio::test(start_paused = true)]
async fn the_first_reason_counts() {
    let life = life();
    assert_eq!(life.end(LossReason::SessionLost), LossReason::SessionLost);
    life.end(LossReason::Closed);
    advance(LEASE).await;
    life.renewed(Sent::now());
    assert_eq!(life.loss(), Some(LossReason::SessionLost));
}

#[tokio::test(start_paused = true)]
async fn it_is_at_risk_when_less_than_a_third_of_the_lease_is_left() {
    let life = life();
    advance(LEASE / 2).await;
    assert_eq!(life.guard_state(), GuardState::Held);
    advance(LEASE / 6).await;
    assert_eq!(life.guard_state(), GuardState::AtRisk);
}

#[tokio::test(start_paused = true)]
async fn a_waiter_for_the_end_is_woken_by_the_clock_and_the_end_and_by_no_renewal() {
    let life = life();
    timeout(LEASE / 2, life.lost()).await.expect_err("it waits");
    life.renewed(Sent::now());
    let start = Instant::now();
    assert_eq!(life.lost().await, LossReason::Expired);
    assert_eq!(start.elapsed(), RELIABLE);

    let life = self::life();
    let ends = async {
        life.renewed(Sent::now());
        life.end(LossReason::Closed);
    };
    let (reason, ()) = tokio::join!(life.lost(), ends);
    assert_eq!(reason, LossReason::Closed);
}

#[tokio::test(start_paused = true)]
async fn the_distance_rises_slowly_and_falls_at_once() {
    let opened = Sent::now();
    advance(LEASE / 4).await;
    let life = Life::new(LEASE, opened);
    let mut distances = vec![life.round_trips().distance];
    for took in [LEASE / 4, LEASE / 4, LEASE / 64] {
        let sent = Sent::now();
        advance(took).await;
        life.renewed(sent);
        assert_eq!(life.round_trips().last, took);
        distances.push(life.round_trips().distance);
    }
    let expected = [2_000, 2_500, 3_000, 1_000].map(Duration::from_millis);
    assert_eq!(distances, expected);
}
