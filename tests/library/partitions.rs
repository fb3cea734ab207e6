//! Partitions of three and five servers, judged by what clients saw: no call is answered wrongly,
//! whatever is cut off from whatever, and a majority goes on. The clock is paused.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;
use lockservice::clerk::is_whole;
use lockservice::testkit::{Cluster, ClusterOptions, Recorder, linearizability, wait_within};
use lockservice::{Clerk, Servers};
use tokio::time::sleep;

const SOON: Duration = Duration::from_mins(1);

/// The locks that clients fight for.
const LOCKS: [&str; 3] = ["a", "b", "c"];

#[tokio::test(start_paused = true)]
async fn a_leader_that_is_cut_off_answers_nobody_while_the_others_go_on() {
    let cluster = Cluster::start_with(ClusterOptions::memory(3)).await;
    let clerk = cluster.clerk().await;
    assert_eq!(clerk.lock("a").await, Ok(true));
    let old = cluster.leader().await;
    cluster.isolate(old);
    wait_within("another one leads", SOON, async || {
        cluster.leader().await != old
    })
    .await;
    assert_eq!(clerk.unlock("a").await, Ok(true));
    // A client that reaches only the old leader gets no answer, neither a stale nor a current one.
    let alone = Servers::of([cluster.servers().address(old).clone()]).expect("a list");
    let cut_off = Clerk::builder(alone)
        .network(cluster.network())
        .discovery(false)
        .timeout(Duration::from_secs(1))
        .connect()
        .await;
    assert!(cut_off.is_err(), "{cut_off:?}");
    cluster.join(old);
    cluster.wait_whole().await;
    assert_eq!(clerk.lock("a").await, Ok(true));
}

/// This test also covers the test kit's faults.
#[tokio::test(start_paused = true)]
async fn a_client_is_served_through_each_fault_of_the_leader_and_its_connections() {
    const FAULTS: [&str; 6] = [
        "ends",
        "restarts",
        "deaf",
        "cut off",
        "reset",
        "large packets",
    ];
    let mut cluster = Cluster::start_with(ClusterOptions::memory(3)).await;
    let clerk = cluster.clerk().await;
    for fault in FAULTS {
        let leader = cluster.leader().await;
        let mut others = cluster.servers().ids().filter(|it| *it != leader);
        let other = others.next().expect("there are three");
        match fault {
            "ends" => cluster.terminate(leader).await,
            "restarts" => cluster.restart(leader),
            "deaf" => cluster.deafen(leader),
            "cut off" => cluster.cut_client(leader),
            "reset" => cluster.reset(leader, other),
            _ => cluster.lose_large_packets(leader, other, 500),
        }
        // Together, these calls make a large packet.
        let names = (0..64).map(|number| format!("{fault} {number:0100}"));
        let locked = join_all(names.map(|name| clerk.lock(name))).await;
        assert!(
            locked.iter().all(|it| *it == Ok(true)),
            "{fault}: {locked:?}"
        );
        if !matches!(fault, "restarts" | "reset") {
            let is_broken = async || !is_whole(&cluster.reports().await);
            wait_within("the fault shows", SOON, is_broken).await;
        }
        match fault {
            "ends" => cluster.run(leader),
            "deaf" => cluster.undeafen(leader),
            "cut off" => cluster.mend_client(leader),
            "large packets" => cluster.mend(leader, other),
            _ => {}
        }
        cluster.wait_whole().await;
    }
}

#[tokio::test(start_paused = true)]
async fn every_answer_is_right_while_servers_are_cut_off_killed_and_stopped() {
    let mut cluster = Cluster::start_with(ClusterOptions::memory(3)).await;
    let recorder = Recorder::new();
    let is_over = AtomicBool::new(false);
    let clerks = join_all((0..4).map(|_| cluster.clerk())).await;
    let clients = clerks.into_iter().zip(0..).map(async |(clerk, number)| {
        let clerk = recorder.client(number, clerk);
        for call in number as usize.. {
            // A call may fail without an answer. The checker allows that such a call took effect.
            let _ = clerk.lock(LOCKS[call % LOCKS.len()]).await;
            let _ = clerk.unlock(LOCKS[call % LOCKS.len()]).await;
            // Calls take no time, so without a pause the clock would stand still.
            sleep(Duration::from_millis(fastrand::u64(..100))).await;
            if is_over.load(Ordering::Relaxed) {
                return;
            }
        }
    });
    let faults = async {
        for round in 0..3 {
            let leader = cluster.leader().await;
            match round {
                0 => {
                    cluster.isolate(leader);
                    let replaced = async || cluster.leader().await != leader;
                    wait_within("another one leads", SOON, replaced).await;
                    cluster.join(leader);
                }
                1 => {
                    cluster.kill(leader);
                    cluster.leader().await;
                    cluster.run(leader);
                }
                _ => {
                    cluster.stop(leader);
                    cluster.leader().await;
                    cluster.wake(leader);
                }
            }
            cluster.wait_whole().await;
        }
        is_over.store(true, Ordering::Relaxed);
    };
    tokio::join!(join_all(clients), faults);
    let history = recorder.history();
    println!("{} operations", history.operations().len());
    linearizability::check(&history).expect("each lock can explain its answers");
    wait_within("all servers have the same state", SOON, async || {
        let states = cluster.reports().await.into_iter().map(|report| {
            let status = report.status.ok()?;
            Some((status.op, status.digest))
        });
        let states: Vec<_> = states.collect();
        states[0].is_some() && states.iter().all(|state| *state == states[0])
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn five_servers_survive_the_loss_of_two() {
    let mut cluster = Cluster::start_with(ClusterOptions::memory(5)).await;
    let clerk = cluster.clerk().await;
    assert_eq!(clerk.lock("a").await, Ok(true));
    for _ in 0..2 {
        let leader = cluster.leader().await;
        cluster.kill(leader);
        assert_eq!(clerk.lock("a").await, Ok(false));
    }
}
