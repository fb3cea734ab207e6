use super::super::samples::{inside, lock, permits, shared, unowned};
use super::*;
use crate::types::{SessionId, Token};

fn graph(locks: &[LockInfo], start: &str) -> WaitGraph {
    WaitGraph::new(locks, &start.parse().expect("a good name"))
}

/// The names of the locks in the graph, and the sessions of the cycle.
fn reported(locks: &[LockInfo], start: &str) -> (Vec<String>, Vec<u64>) {
    let graph = graph(locks, start);
    let names = graph.locks().iter().map(|lock| lock.name.to_string());
    let cycle = graph.cycle().iter().map(|link| link.who.session.0);
    (names.collect(), cycle.collect())
}

/// Each wait: the session, the lock that it holds, the one that it waits for, and its position.
fn waits(graph: &WaitGraph) -> Vec<(u64, &str, &str, usize)> {
    let waits = graph.waits().iter();
    waits
        .map(|wait| {
            let holds = wait.holds.as_str();
            let waits_for = wait.waits_for.as_str();
            (wait.who.session.0, holds, waits_for, wait.position)
        })
        .collect()
}

fn names(names: &[&str]) -> Vec<String> {
    names.iter().map(ToString::to_string).collect()
}

#[test]
fn the_graph_has_only_the_lock_if_its_holder_does_not_wait() {
    let locks = [lock("a", &[(1, 10)], &[2]), lock("b", &[(2, 11)], &[])];
    assert_eq!(reported(&locks, "a"), (names(&["a"]), vec![]));
    assert_eq!(reported(&locks, "c"), (names(&["c"]), vec![]));
    assert!(!graph(&locks, "c").locks()[0].is_held());
}

#[test]
fn the_graph_follows_holders_and_ends_at_an_unowned_lock() {
    let locks = [
        lock("a", &[(1, 10)], &[9]),
        lock("b", &[(2, 11)], &[8, 1]),
        unowned("c", &[2]),
        lock("d", &[(9, 12)], &[]),
    ];
    assert_eq!(reported(&locks, "a"), (names(&["a", "b", "c"]), vec![]));
    let graph = graph(&locks, "a");
    assert_eq!(waits(&graph), [(1, "a", "b", 2), (2, "b", "c", 1)]);
    assert!(!graph.is_deadlock());
}

#[test]
fn every_holder_of_a_shared_lock_is_followed() {
    let locks = [
        shared("a", &[(1, 10), (2, 11)], &[]),
        lock("b", &[(3, 12)], &[1]),
        lock("c", &[(4, 13)], &[2]),
    ];
    assert_eq!(reported(&locks, "a"), (names(&["a", "b", "c"]), vec![]));
}

#[test]
fn two_sessions_that_wait_for_each_other_are_deadlocked() {
    let locks = [lock("a", &[(1, 10)], &[2]), lock("b", &[(2, 11)], &[1])];
    assert_eq!(reported(&locks, "a"), (names(&["a", "b"]), vec![1, 2]));
    assert_eq!(reported(&locks, "b"), (names(&["b", "a"]), vec![2, 1]));
    let graph = graph(&locks, "a");
    assert!(graph.is_deadlock());
    let link = &graph.cycle()[0];
    assert_eq!(link.waits_for.as_str(), "b");
    assert_eq!(link.held_by.token, Some(Token::new(11)));
}

#[test]
fn a_deadlock_is_found_from_outside_and_has_only_its_own_sessions() {
    let locks = [
        lock("a", &[(1, 10)], &[]),
        lock("b", &[(2, 11)], &[1, 4]),
        lock("c", &[(3, 12)], &[2]),
        lock("d", &[(4, 13)], &[3]),
        lock("e", &[(5, 14)], &[1]),
    ];
    let (_, cycle) = reported(&locks, "a");
    assert_eq!(cycle, [2, 3, 4]);
    assert!(reported(&locks, "e").1.is_empty());
}

#[test]
fn one_of_several_holders_is_enough_for_a_deadlock() {
    let locks = [
        shared("a", &[(1, 10), (2, 11)], &[3]),
        lock("b", &[(3, 12)], &[2]),
    ];
    assert_eq!(reported(&locks, "a").1, [2, 3]);
    assert_eq!(reported(&locks, "b").1, [3, 2]);
}

#[test]
fn a_waiter_for_a_permit_is_deadlocked_if_every_holder_is() {
    let mut locks = vec![
        permits("a", 2, &[(1, 10), (2, 11)], &[3]),
        lock("b", &[(3, 12)], &[1]),
    ];
    assert_eq!(reported(&locks, "a"), (names(&["a", "b"]), vec![]));
    locks.push(lock("c", &[(4, 13)], &[2]));
    locks.push(lock("d", &[(3, 14)], &[4]));
    let deadlocked = graph(&locks, "a");
    assert_eq!(reported(&locks, "a").1, [3, 2, 4]);
    assert!(deadlocked.stands(&locks));
    // The other holder of a permit continues.
    locks[2] = lock("c", &[(4, 13)], &[]);
    assert!(!deadlocked.stands(&locks));
    locks[2] = lock("c", &[(4, 13)], &[2]);
    locks[0] = permits("a", 2, &[(1, 10), (2, 15)], &[3]);
    assert!(!deadlocked.stands(&locks));
}

#[test]
fn two_paths_to_the_same_session_are_not_a_deadlock() {
    let locks = [
        shared("a", &[(1, 10), (2, 11)], &[]),
        lock("b", &[(3, 12)], &[1, 2]),
        lock("c", &[(3, 13)], &[1, 2]),
    ];
    assert!(reported(&locks, "a").1.is_empty());
}

#[test]
fn a_session_that_waits_for_its_own_lock_is_shown_but_not_deadlocked() {
    let locks = [lock("a", &[(1, 10)], &[1])];
    assert_eq!(reported(&locks, "a"), (names(&["a"]), vec![]));
    assert_eq!(waits(&graph(&locks, "a")), [(1, "a", "a", 1)]);
}

#[test]
fn two_inner_sessions_that_wait_for_each_others_outer_session_are_deadlocked() {
    let mut locks = [lock("a", &[(1, 10)], &[4]), lock("b", &[(2, 11)], &[3])];
    assert!(reported(&locks, "a").1.is_empty());
    inside(&mut locks, 3, &[1]);
    inside(&mut locks, 4, &[2]);
    assert_eq!(reported(&locks, "a"), (names(&["a", "b"]), vec![3, 4]));
    let graph = graph(&locks, "a");
    assert_eq!(waits(&graph), [(3, "a", "b", 1), (4, "b", "a", 1)]);
    assert_eq!(graph.waits()[0].inside, Some(SessionId(1)));
    assert!(graph.stands(&locks));
    let deadlock_set: Vec<_> = graph.deadlock_set().map(LockName::as_str).collect();
    assert_eq!(deadlock_set, ["a", "b"]);
    locks[1] = lock("b", &[(2, 11)], &[]);
    assert!(!graph.stands(&locks));
}

#[test]
fn a_session_that_waits_for_a_lock_of_its_outer_session_is_a_cycle_of_one() {
    let mut locks = [lock("a", &[(1, 10)], &[3]), lock("b", &[(3, 11)], &[])];
    inside(&mut locks, 3, &[2, 1]);
    assert_eq!(reported(&locks, "a"), (names(&["a"]), vec![3]));
    let link = graph(&locks, "a").cycle()[0].clone();
    assert_eq!((link.who.session.0, link.held_by.session.0), (3, 1));
    assert_eq!(reported(&locks, "b"), (names(&["b", "a"]), vec![3]));
}

#[test]
fn a_holder_of_a_shared_lock_that_waits_for_it_exclusively_is_a_cycle() {
    let upgrade = [shared("a", &[(1, 10)], &[1])];
    assert_eq!(reported(&upgrade, "a"), (names(&["a"]), vec![1]));
    let two = [shared("a", &[(1, 10), (2, 11)], &[1])];
    assert_eq!(
        reported(&two, "a").1,
        [1],
        "also when the other one goes on"
    );
    let mut inner = [shared("a", &[(1, 10)], &[3])];
    assert!(reported(&inner, "a").1.is_empty());
    inside(&mut inner, 3, &[1]);
    assert_eq!(reported(&inner, "a").1, [3]);
}

#[test]
fn a_lock_that_is_only_retained_causes_no_deadlock() {
    let mut locks = [lock("a", &[(1, 10)], &[2]), lock("b", &[(2, 11)], &[1])];
    locks[0].entries[0].is_left = true;
    assert!(reported(&locks, "a").1.is_empty());
    assert!(reported(&locks, "b").1.is_empty());
    assert!(waits(&graph(&locks, "a")).is_empty());
}

#[test]
fn a_deadlock_is_confirmed_if_the_tokens_are_unchanged() {
    let locks = [lock("a", &[(1, 10)], &[2]), lock("b", &[(2, 11)], &[1])];
    let graph = graph(&locks, "a");
    let deadlock_set: Vec<_> = graph.deadlock_set().map(LockName::as_str).collect();
    assert_eq!(deadlock_set, ["a", "b"]);
    assert!(graph.stands(&locks));
    let other_grant = [lock("a", &[(1, 15)], &[2]), locks[1].clone()];
    let waits_no_more = [lock("a", &[(1, 10)], &[]), locks[1].clone()];
    let gone = [locks[0].clone()];
    for later in [&other_grant[..], &waits_no_more, &gone] {
        assert!(!graph.stands(later), "{later:?}");
    }
    let without = graph.without_cycle();
    assert!(!without.is_deadlock() && without.stands(&[]));
    assert_eq!(without.deadlock_set().count(), 0);
}

fn sessions_of(cycles: &[Vec<CycleEdge>]) -> Vec<Vec<u64>> {
    let sessions = |cycle: &Vec<CycleEdge>| cycle.iter().map(|it| it.who.session.0).collect();
    cycles.iter().map(sessions).collect()
}

#[test]
fn a_session_that_leads_to_one_cycle_may_be_in_another() {
    let locks = [
        lock("a", &[(1, 10)], &[2]),
        lock("b", &[(2, 11)], &[1]),
        lock("c", &[(3, 12)], &[4, 1]),
        lock("d", &[(4, 13)], &[3]),
    ];
    assert_eq!(sessions_of(&deadlocks(&locks)), [[3, 4], [1, 2]]);
}

/// A quadratic search would take hours.
#[test]
fn large_graphs_are_searched_in_one_pass() {
    const LOCKS: u64 = 30_000;
    let all = |lock: &dyn Fn(u64, &str) -> LockInfo| -> Vec<_> {
        (0..LOCKS).map(|it| lock(it, &it.to_string())).collect()
    };
    let partitions = all(&|it, name| lock(name, &[(it % 3, it)], &[(it + 1) % 3, (it + 2) % 3]));
    assert_eq!(deadlocks(&partitions).len(), 1);
    assert!(graph(&partitions, "0").stands(&partitions));
    let chain = all(&|it, name| lock(name, &[(it + 1, it)], &[it]));
    assert_eq!(deadlocks(&chain).len(), 0);
    let ring = all(&|it, name| lock(name, &[((it + 1) % LOCKS, it)], &[it]));
    assert_eq!(deadlocks(&ring)[0].len() as u64, LOCKS);
}
