//! Inspecting locks. The error of a read must not say that it "may have happened".

use std::assert_matches;

use super::*;
use crate::inspect::samples::{free, lock, shared};
use crate::service::LockInfo;

#[tokio::test(start_paused = true)]
async fn an_inspection_that_is_not_answered_says_that_nothing_was_changed() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    pair.a.on_others(Reply::Never);
    pair.b.on_others(Reply::No(Refusal::NotReady));
    let (lock, elapsed) = timed(clerk.show("x")).await;
    let lock = lock.expect_err("nobody answers");
    assert!(is_about(elapsed, TIMEOUT), "{elapsed:?}");
    let list = clerk.list("").await.expect_err("nobody answers");
    for error in [lock, list] {
        let text = error.to_string();
        assert!(
            text.starts_with(
                "no server answered within 10s; nothing was changed; memory:a: no answer"
            ),
            "{text}"
        );
        assert!(!text.contains("happened"), "{text}");
        let InspectError::Unavailable(Unavailable::Unanswered {
            after,
            attempts: report,
        }) = error
        else {
            panic!("{text}")
        };
        assert_eq!(after, TIMEOUT);
        assert!(report.servers().iter().all(|server| server.attempts > 0));
    }
}

#[tokio::test(start_paused = true)]
async fn an_inspection_of_overloaded_servers_says_so() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    for fake in [&pair.a, &pair.b] {
        fake.on_others(Reply::No(Refusal::Overloaded(Resource::Calls)));
    }
    let error = clerk.show("x").await.expect_err("overloaded");
    let InspectError::Unavailable(Unavailable::Overloaded { after, resource }) = error else {
        panic!("{error}");
    };
    assert!(after > TIMEOUT * 3 / 4 && after <= TIMEOUT, "{after:?}");
    assert_eq!(resource, Resource::Calls);
}

#[tokio::test(start_paused = true)]
async fn what_is_no_lock_name_is_not_inspected() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    let asked = pair.a.asked().len();
    let error = clerk.show("").await.expect_err("no name");
    assert_matches!(error, InspectError::InvalidName(_));
    assert_eq!(pair.a.asked().len(), asked);
}

#[tokio::test(start_paused = true)]
async fn a_closed_clerk_inspects_nothing() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    clerk.clone().close().await;
    let error = clerk.list("").await.expect_err("it is closed");
    assert_matches!(error, InspectError::Closed);
}

#[tokio::test(start_paused = true)]
async fn a_listing_has_all_places_and_no_lock_that_was_freed_meanwhile() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    let many = [(1, 10), (2, 11), (3, 12), (4, 13), (5, 14), (6, 15)];
    let locks = [
        shared("c", &many, &[]),
        lock("b", &[(1, 16)], &[2, 3, 4, 5, 6]),
        lock("a", &[(7, 17)], &[]),
    ];
    pair.a.holds(&locks);
    let listed = clerk.list("").await.expect("answered");
    let [c, b, a] = &locks;
    assert_eq!(listed, [a.clone(), b.clone(), c.clone()]);
    pair.a.shows([free("c")]);
    let listed = clerk.list("").await.expect("answered");
    assert_eq!(listed, [a.clone(), b.clone()]);
}

/// Two sessions that wait for each other.
fn circle() -> [LockInfo; 2] {
    [lock("a", &[(1, 10)], &[2]), lock("b", &[(2, 11)], &[1])]
}

#[tokio::test(start_paused = true)]
async fn a_deadlock_is_told_when_two_inspections_found_it() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    pair.a.holds(&circle());
    let why = clerk.wait_graph("a").await.expect("answered");
    let sessions = why.cycle().iter().map(|link| link.who.session.0);
    assert_eq!(sessions.collect::<Vec<_>>(), [1, 2]);
    assert_eq!(pair.a.listings(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_deadlock_that_the_next_inspection_does_not_find_is_inspected_again() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    pair.a.holds(&circle());
    let other_grant = lock("a", &[(3, 12)], &[2]);
    pair.a.shows([other_grant.clone(), other_grant.clone()]);
    let why = clerk.wait_graph("a").await.expect("answered");
    assert!(why.is_deadlock());
    assert_eq!(pair.a.listings(), 2);

    let [a, b] = circle();
    let changes_each_time = [other_grant, b].into_iter().cycle().take(6);
    pair.a.shows([a].into_iter().chain(changes_each_time));
    let why = clerk.wait_graph("a").await.expect("answered");
    assert!(!why.is_deadlock());
    assert_eq!((why.locks().len(), why.waits().len()), (2, 2));
    assert_eq!(pair.a.listings(), 5);
}

#[tokio::test(start_paused = true)]
async fn why_without_a_lock_name_or_an_answer_is_an_error() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    let error = clerk.wait_graph("").await.expect_err("no name");
    assert_matches!(error, InspectError::InvalidName(_));
    pair.a.on_others(Reply::Never);
    pair.b.on_others(Reply::Never);
    let error = clerk.wait_graph("a").await.expect_err("nobody answers");
    assert_matches!(
        error,
        InspectError::Unavailable(Unavailable::Unanswered { .. })
    );
}

#[tokio::test(start_paused = true)]
async fn the_graph_of_a_free_lock_needs_no_listing() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    pair.a.holds(&circle());
    let why = clerk.wait_graph("free").await.expect("answered");
    assert!(!why.is_deadlock() && !why.is_truncated());
    assert_eq!(pair.a.listings(), 0);
}
