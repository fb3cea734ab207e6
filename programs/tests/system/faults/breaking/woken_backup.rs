//! The backup is stopped, misses what its primary does alone, and wakes as its primary dies.

use std::assert_matches;

use lockservice::clerk::{CallError, Clerk, RoleName};
use lockservice::testkit::{Direction, Pair, Recorder, wait_until};

use super::{A, B, check};
use crate::support::edition::rounds;
use crate::support::load::{TIMEOUT, processes};
use crate::support::one_sided::clerk_that_reaches_only;

/// Starts a pair, and stops B until A continues alone. Then locks `x`, and unlocks `old`, which is
/// still held in B's state.
async fn pair_with_a_stopped_backup(recorder: &Recorder) -> Pair {
    let mut pair = Pair::start(processes()).await;
    let clerk = recorder.client(0, pair.clerk().await);
    assert!(clerk.lock("old").await.expect("an answer"));
    pair.stop(B);
    pair.wait_role(A, RoleName::Standalone).await;
    assert!(clerk.lock("x").await.expect("an answer"));
    assert!(clerk.unlock("old").await.expect("an answer"));
    pair
}

/// Wakes B and kills A, and checks that B drops its state. A is stopped first, or it might sync B
/// before the kill.
async fn wake_and_kill(pair: &mut Pair) {
    pair.stop(A);
    pair.wake(B);
    pair.kill(A);
    let mut role = RoleName::Backup;
    wait_until("B to decide", TIMEOUT, async || {
        role = pair.status(B).await.map_or(role, |status| status.role);
        role != RoleName::Backup
    })
    .await;
    assert_eq!(role, RoleName::Starting);
}

/// `hears` is whether B receives what A sent while B was stopped.
async fn wakes_as_its_primary_dies(hears: bool) {
    let mut pair = pair_with_a_stopped_backup(&Recorder::new()).await;
    let before = pair.status(A).await.expect("it answers").op;
    if !hears {
        pair.link_to(B).hold(Direction::Requests);
    }
    wake_and_kill(&mut pair).await;
    let asked = pair.front(B).traffic().requests.passed;
    let builder = Clerk::builder(pair.servers().clone()).timeout(TIMEOUT);
    let late = tokio::spawn(builder.connect());
    wait_until("it is asked", TIMEOUT, async || {
        pair.front(B).traffic().requests.passed > asked
    })
    .await;
    let status = pair.status(B).await.expect("it answers");
    assert_eq!(status.role, RoleName::Starting);
    assert!(!late.is_finished(), "B answers nobody");

    pair.link_to(B).release(Direction::Requests);
    pair.run(A);
    pair.wait_whole().await;
    let clerk = late.await.expect("no panic").expect("a pair");
    assert!(!clerk.unlock("old").await.expect("an answer"));
    assert!(clerk.lock("x").await.expect("an answer"), "nothing is held");
    assert!(!clerk.lock("x").await.expect("an answer"));
    let status = pair.status(B).await.expect("it answers");
    assert!(status.op > before && status.locks == 1, "{status:?}");
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_woken_backup_whose_primary_dies_at_once_answers_nobody_from_its_old_state() {
    for round in 0..rounds(2, 100) {
        wakes_as_its_primary_dies(round.is_multiple_of(2)).await;
    }
}

/// A call waits in the sockets of the stopped backup, which could answer it from its old state.
#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_woken_backup_whose_primary_dies_at_once_does_not_answer_what_lies_in_its_sockets() {
    for _ in 0..rounds(1, 50) {
        let mut pair = Pair::start(processes()).await;
        let (asker, _nobody) = clerk_that_reaches_only(&pair, B).await;
        assert!(asker.lock("old").await.expect("an answer"));
        pair.stop(B);
        pair.wait_role(A, RoleName::Standalone).await;
        let other = pair.clerk().await;
        assert!(other.lock("x").await.expect("an answer"));
        assert!(other.unlock("old").await.expect("an answer"));

        let before = pair.front(B).traffic().requests.passed;
        let call = tokio::spawn(async move { asker.unlock("old").await });
        wait_until("a call in its sockets", TIMEOUT, async || {
            pair.front(B).traffic().requests.passed > before
        })
        .await;
        wake_and_kill(&mut pair).await;
        pair.run(A);
        pair.wait_whole().await;
        let answer = call.await.expect("no panic");
        assert_matches!(answer, Ok(false) | Err(CallError::SessionLost));
    }
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_woken_backup_that_is_in_sync_again_has_what_it_missed_when_its_primary_dies() {
    for _ in 0..rounds(2, 100) {
        let recorder = Recorder::new();
        let mut pair = pair_with_a_stopped_backup(&recorder).await;
        let one = recorder.client(1, pair.clerk().await);
        let other = recorder.client(2, pair.clerk().await);
        assert!(!one.lock("x").await.expect("an answer"));
        pair.wake(B);
        pair.wait_whole().await;
        pair.kill(A);
        for client in [&one, &other] {
            assert!(!client.lock("x").await.expect("an answer"), "it is held");
            assert!(!client.unlock("old").await.expect("an answer"));
        }
        assert!(other.unlock("x").await.expect("an answer"));
        let both = tokio::join!(one.lock("x"), other.lock("x"));
        let granted = [both.0, both.1].map(|answer| answer.expect("an answer"));
        assert!(granted[0] != granted[1], "one of them");
        pair.run(A);
        pair.wait_whole().await;
        assert!(one.unlock("x").await.expect("an answer"));
        assert!(!other.unlock("x").await.expect("an answer"));
        check(&pair, &recorder.history()).await;
    }
}
