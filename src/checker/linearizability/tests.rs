//! Hand-made histories, valid and invalid, and a comparison with brute force.

use std::time::{Duration, Instant};

use proptest::prelude::*;

use super::*;
use crate::checker::history::Outcome;
use crate::checker::history::simulated::{from_a_real_lock, moment};
use crate::service::Verb;

/// Checks calls of one lock, written without its name.
fn check_calls(calls: &[&str]) -> Result<(), Inexplicable> {
    let calls: Vec<_> = calls.iter().map(|call| format!("{call} x")).collect();
    check(&calls.join("\n").parse().expect("a history"))
}

#[track_caller]
fn good(calls: &[&str]) {
    if let Err(inexplicable) = check_calls(calls) {
        panic!("{inexplicable}");
    }
}

/// Asserts that the history is invalid because of the call with index `blamed`.
#[track_caller]
fn bad(calls: &[&str], blamed: usize) {
    let inexplicable = check_calls(calls).expect_err("no order explains it");
    assert_eq!(
        inexplicable.call.to_string(),
        format!("{} x", calls[blamed])
    );
}

#[test]
fn one_client_after_the_other_is_the_sequential_lock() {
    good(&[]);
    good(&["c1 lock 0..1 true", "c1 lock 2..3 false"]);
    good(&["c1 unlock 0..1 false", "c1 lock 2..3 true"]);
    good(&[
        "c1 lock 0..1 true",
        "c2 unlock 2..3 true",
        "c2 unlock 4..5 false",
        "c1 lock 6..7 true",
    ]);
    bad(&["c1 lock 0..1 false"], 0);
    bad(&["c1 unlock 0..1 true"], 0);
    bad(&["c1 lock 0..1 true", "c1 unlock 2..3 false"], 1);
}

#[test]
fn a_lock_that_is_granted_twice_is_caught() {
    bad(&["c1 lock 0..1 true", "c2 lock 2..3 true"], 1);
    bad(&["c1 lock 0..3 true", "c2 lock 1..2 true"], 0);
    good(&[
        "c1 lock 0..5 true",
        "c2 lock 1..4 true",
        "c3 unlock 2..3 true",
    ]);
    bad(
        &[
            "c1 lock 0..1 true",
            "c3 unlock 2..3 true",
            "c2 lock 4..7 true",
            "c4 lock 5..6 true",
        ],
        2,
    );
}

#[test]
fn a_lost_unlock_is_caught() {
    bad(
        &[
            "c1 lock 0..1 true",
            "c1 unlock 2..3 true",
            "c2 lock 4..5 false",
        ],
        2,
    );
}

#[test]
fn an_answer_of_false_is_evidence_too() {
    // Between 4 and 5 the lock must have been held, but no client can have held it.
    bad(
        &[
            "c1 lock 0..1 true",
            "c1 unlock 2..3 true",
            "c2 lock 4..5 false",
            "c3 lock 6..7 true",
        ],
        2,
    );
    good(&[
        "c1 lock 0..1 true",
        "c1 unlock 2..6 true",
        "c2 lock 4..5 false",
        "c3 lock 7..8 true",
    ]);
    // The three `false` answers need the lock to be free, then held, then free again. But only one
    // `lock` succeeds meanwhile, and no `unlock`.
    bad(
        &[
            "c1 lock 0..9 true",
            "c2 unlock 1..2 false",
            "c2 lock 3..4 false",
            "c2 unlock 5..6 false",
        ],
        3,
    );
}

#[test]
fn a_call_without_an_answer_may_explain_one_later_answer_or_none() {
    good(&["c1 lock 0..? unknown"]);
    good(&["c1 lock 0..? unknown", "c2 lock 5..6 true"]);
    good(&["c1 lock 0..? unknown", "c2 lock 5..6 false"]);
    good(&[
        "c1 lock 0..1 true",
        "c1 unlock 2..? unknown",
        "c2 lock 3..4 false",
        "c2 lock 5..6 true",
    ]);
    // An unanswered call takes effect at most once, and not before it was sent.
    bad(
        &[
            "c1 lock 0..1 true",
            "c1 unlock 2..? unknown",
            "c2 lock 3..4 true",
            "c3 lock 5..6 true",
        ],
        3,
    );
    bad(&["c2 lock 0..1 false", "c1 lock 2..? unknown"], 0);
}

#[test]
fn an_answered_call_is_preferred_to_an_unanswered_one() {
    good(&[
        "c1 lock 0..1 true",
        "c2 unlock 2..? unknown",
        "c3 unlock 3..6 true",
        "c4 lock 4..5 true",
        "c5 lock 7..8 true",
    ]);
}

#[test]
fn each_lock_is_checked_by_itself() {
    let history: History = "c1 lock 0..1 true a\nc2 lock 2..3 true b\nc3 lock 4..5 true b"
        .parse()
        .expect("a history");
    let inexplicable = check(&history).expect_err("b was granted twice");
    assert_eq!(inexplicable.call.name.as_str(), "b");
    assert_eq!(inexplicable.around.len(), 2);
}

#[test]
fn planted_bugs_of_a_pair_are_caught() {
    // The bug: there are no sessions. The reply to c1's `lock` was lost, and the next primary
    // executed the call again.
    bad(&["c1 lock 0..5 false", "c2 lock 6..7 false"], 0);
    // The bug: commands are forwarded out of order. The backup applied the `unlock` first, so the
    // lock is held after a failover.
    bad(
        &[
            "c1 lock 0..3 true",
            "c2 unlock 1..4 true",
            "c3 lock 5..6 false",
        ],
        2,
    );
    // The bug: a server that was paused answers from stale state, which lacks c1's `unlock` at the
    // new primary.
    bad(
        &[
            "c1 lock 0..1 true",
            "c1 unlock 2..3 true",
            "c3 lock 4..7 true",
            "c3 unlock 8..9 true",
            "c2 lock 10..11 false",
        ],
        4,
    );
    // The bug: the primary replied before its backup had the command, so the next primary lacks
    // c1's `lock`.
    bad(
        &[
            "c1 lock 0..1 true",
            "c2 lock 2..3 true",
            "c1 unlock 4..5 true",
        ],
        1,
    );
}

#[test]
fn an_excerpt_has_only_the_relevant_calls() {
    let mut calls = Vec::new();
    for round in 0..50 {
        calls.push(format!("c1 lock {}..{} true", round * 4, round * 4 + 1));
        calls.push(format!(
            "c1 unlock {}..{} true",
            round * 4 + 2,
            round * 4 + 3
        ));
    }
    calls.push("c1 lock 200..201 true".to_owned());
    calls.push("c3 lock 202..205 false".to_owned());
    calls.push("c2 lock 203..204 true".to_owned());
    let calls: Vec<_> = calls.iter().map(String::as_str).collect();
    assert_eq!(
        check_calls(&calls).expect_err("it was held").to_string(),
        "no order of the calls of \"x\" explains\n    c2 lock 203..204 true x\n\
         among these calls:\n    c1 lock 200..201 true x\n    \
         c3 lock 202..205 false x\n    c2 lock 203..204 true x"
    );
}

#[test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
fn long_histories_of_many_clients_are_checked_quickly() {
    for clients in [8, 32, 1_000] {
        let (operations, _) = from_a_real_lock(clients, 60_000, 1);
        let start = Instant::now();
        check(&operations.iter().cloned().collect()).expect("the lock is correct");

        // The lock is granted again and again, until no unanswered `unlock` is left that could
        // explain a grant.
        let stolen = (0..2_000).map(|n| Operation {
            client: clients,
            verb: Verb::Lock,
            name: "x".parse().expect("a name"),
            called: moment(1_000_000 + 2 * n),
            outcome: Outcome::Answered {
                result: true,
                at: moment(1_000_001 + 2 * n),
            },
        });
        let wrong: History = operations.iter().cloned().chain(stolen).collect();
        let inexplicable = check(&wrong).expect_err("it was taken twice");
        assert_eq!(inexplicable.call.client, clients);
        assert!(start.elapsed() < Duration::from_secs(20));
    }
}

/// Tries every order.
fn brute_force(operations: &[Operation]) -> bool {
    fn explains(operations: &[Operation], placed: u32, held: bool) -> bool {
        let left = |index: &usize| placed & (1 << index) == 0;
        let todo: Vec<usize> = (0..operations.len()).filter(left).collect();
        let due = |&index: &usize| operations[index].answered().is_some();
        if !todo.iter().any(due) {
            return true;
        }
        todo.iter().any(|&next| {
            let operation = &operations[next];
            let overtakes = todo
                .iter()
                .any(|&other| operations[other].is_over_before(operation));
            let changes = (operation.verb == Verb::Lock) != held;
            let right = operation.result().is_none_or(|result| result == changes);
            !overtakes && right && explains(operations, placed | 1 << next, held ^ changes)
        })
    }
    explains(operations, 0, false)
}

/// A few random calls with random answers.
fn any_calls() -> impl Strategy<Value = Vec<Operation>> {
    let call = (any::<bool>(), any::<bool>(), 0_u64..16, 1_u64..10, 0..5);
    prop::collection::vec(call, 0..8).prop_map(|calls| {
        let calls = calls.into_iter().enumerate();
        calls
            .map(|(index, (lock, result, start, length, fate))| Operation {
                client: u32::try_from(index).expect("a few"),
                verb: if lock { Verb::Lock } else { Verb::Unlock },
                name: "x".parse().expect("a name"),
                // Adding the index makes all moments distinct.
                called: moment(start * 32 + index as u64),
                outcome: if fate == 0 {
                    Outcome::Unknown
                } else {
                    Outcome::Answered {
                        result,
                        at: moment((start + length) * 32 + 16 + index as u64),
                    }
                },
            })
            .collect()
    })
}

/// A few calls of a correct lock. At most one has a wrong answer.
fn nearly_right_calls() -> impl Strategy<Value = Vec<Operation>> {
    (
        2_u32..6,
        3_u32..11,
        any::<u64>(),
        any::<prop::sample::Index>(),
        any::<bool>(),
    )
        .prop_map(|(clients, calls, seed, which, wrong)| {
            let (mut operations, _) = from_a_real_lock(clients, calls, seed);
            let which = which.index(operations.len());
            if let (true, Outcome::Answered { result, .. }) =
                (wrong, &mut operations[which].outcome)
            {
                *result = !*result;
            }
            operations
        })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4_000))]

    #[test]
    fn the_checker_agrees_with_brute_force(
        operations in prop_oneof![any_calls(), nearly_right_calls()]
    ) {
        let history: History = operations.iter().cloned().collect();
        prop_assert_eq!(check(&history).is_ok(), brute_force(&operations), "{}", history);
    }
}
