//! `lockc run --any`.

use std::cell::RefCell;
use std::collections::BTreeSet;

use futures::future::join_all;
use lockservice::testkit::wait_until;

use super::{Ended, on_both_engines, recipe};
use crate::support::group::TIMEOUT;

const TURNS: u32 = 4;

/// No worker pauses or stops before all have had their turns, so one that starved would be noticed.
#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn eight_workers_share_the_three_slots_of_the_recipe_through_a_killed_leader() {
    on_both_engines(async |group| {
        let train = "mkdir busy-$2 && echo $2 && sleep 0.1 && rmdir busy-$2";
        group.install("train", train).await;
        let (turns, devices) = (RefCell::new([0; 8]), RefCell::new(BTreeSet::new()));
        let fewest = || turns.borrow().iter().copied().min().unwrap_or_default();
        // A busy disk can stall a cluster for longer than the default lease.
        let longer_lease = r#"lockc() { shift; command lockc run --lease 1m "$@"; }"#;
        let script = format!("{longer_lease}\n{}", recipe("One of several devices"));
        let worker = async |worker: usize| {
            while fewest() < TURNS {
                let trained = group.script(&script).await;
                devices.borrow_mut().insert(trained.expect(0, ""));
                turns.borrow_mut()[worker] += 1;
                assert!(turns.borrow()[worker] < 25 * TURNS, "{turns:?}");
            }
        };
        let failure = async {
            wait_until("each has had a turn", TIMEOUT, async || fewest() > 0).await;
            group.kill_leader().await;
        };
        tokio::join!(join_all((0..8).map(worker)), failure);
        assert_eq!(Vec::from_iter(devices.take()), ["0\n", "1\n", "2\n"]);
    })
    .await;
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_command_is_refused_if_all_names_are_held_by_others_or_around_it() {
    on_both_engines(async |group| {
        let inner = "lockc run --any a b -- sh -c 'echo $LOCK_NAME; cat'";
        let mut holder = group.start_script(&format!("lockc run a -- {inner}"));
        assert_eq!(holder.line().await, "b");
        for wait in ["-n", "-w 0.1"] {
            let refused = group
                .script(&format!("lockc run --any a b {wait} -- true"))
                .await;
            refused.expect(1, "not run: a, b were all held by others");
        }
        Ended::of(holder).await.expect(0, "");
        let nested = format!("lockc run a -- lockc run b -- {inner}");
        group.script(&nested).await.expect(2, "wait for itself");
    })
    .await;
}
