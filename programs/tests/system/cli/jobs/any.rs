//! `lockc run --any` and `lockc acquire --any`.

use std::cell::RefCell;
use std::collections::BTreeSet;

use futures::future::join_all;
use lockservice::testkit::wait_until;
use rustix::process::Signal;

use super::{Ended, block, on_both_engines, recipe};
use crate::support::group::TIMEOUT;

const TURNS: u32 = 4;

/// No worker pauses or stops before all have had their turns, so the test notices a starved worker.
#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn eight_workers_share_the_three_slots_of_the_recipe_through_a_killed_leader() {
    on_both_engines(async |group| {
        let train = "mkdir busy-$2 && echo $2 && sleep 0.1 && rmdir busy-$2";
        group.install("train", train).await;
        let turns = RefCell::new([0; 8]);
        let devices = RefCell::new(BTreeSet::new());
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

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_pipeline_gets_a_ticket_for_the_device_that_comes_free_and_leaves_the_other_queues() {
    on_both_engines(async |group| {
        let clerk = group.clerk().await;
        let _others = clerk.acquire_all(["gpu/0", "gpu/2"]).await.expect("free");
        let freed = clerk.acquire("gpu/1").await.expect("it is free");
        let refused = group.script("lockc acquire -n --any gpu/0 gpu/1").await;
        refused.expect(1, "not acquired: gpu/0, gpu/1 were all held by others");
        for words in ["a --any b", "-s --any a b", "--permits 2 --any a b"] {
            let refused = group.script(&format!("lockc acquire {words}")).await;
            refused.expect(2, "cannot be used with");
        }

        let pipeline = recipe("A lock across the steps of a pipeline");
        let (_, steps) = pipeline.split_once('\n').expect("several lines");
        group.install("migrate", "read line").await;
        group.install("deploy", "true").await;
        let acquire = block("One of several devices", 1);
        let mut pipeline = group.start_script(&format!("{acquire}printenv DEVICE\n{steps}"));
        for name in ["gpu/0", "gpu/1", "gpu/2"] {
            group.has_waiters(name, 1).await;
        }
        freed.release().await.expect("it is held");
        assert_eq!(pipeline.line().await, "gpu/1");
        let locks = clerk.list("gpu/").await.expect("an answer");
        let entries: Vec<_> = locks.iter().map(|it| it.entries.len()).collect();
        assert_eq!(entries, [1, 1, 1]);
        pipeline.tell("go on").await;
        Ended::of(pipeline).await.expect(0, "");
        group.script("lockc show gpu/1").await.expect(1, "");
    })
    .await;
}

/// Without the permits, four jobs would each get one of the devices that come free together.
#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn jobs_that_need_two_devices_do_not_deadlock_and_free_both_however_they_end() {
    on_both_engines(async |group| {
        let clerk = group.clerk().await;
        let script = recipe("Two of several devices");
        let train = "set -- ${FIRST#gpu/} ${LOCK_NAME#gpu/}; mkdir $@ && sleep 0.1 && rmdir $@";
        let train = train.replace("$@", "busy-$1 busy-$2");
        group.install("train", &train).await;
        let devices = clerk
            .acquire_all(["gpu/0", "gpu/1", "gpu/2", "gpu/3"])
            .await;
        let jobs = [(); 6].map(|()| group.start_script(script));
        group.has_waiters("gpus", 4).await;
        group.has_waiters("gpu/3", 2).await;
        drop(devices.expect("they are free"));
        for job in jobs {
            Ended::of(job).await.expect(0, "");
        }

        group.install("train", "echo $$; exec sleep 600").await;
        for signal in [Signal::TERM, Signal::KILL] {
            let mut job = group.start_script(&script.replace("\nlockc", "\nexec lockc"));
            let is_running = format!("ps -o stat= -p {} | grep -qv Z", job.line().await);
            job.send(signal);
            let are_free = async || clerk.list("gpu/").await.expect("an answer").is_empty();
            wait_until("the devices are free", TIMEOUT, are_free).await;
            group.script(&is_running).await.expect(1, "");
        }
    })
    .await;
}
