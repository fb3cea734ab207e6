//! Clusters of three servers that keep the locks on disk: real processes, killed, stopped, emptied
//! and replaced.

mod bootstrap;
mod changes;
mod cluster;
mod commands;
mod data;
mod dev;
mod outcomes;
#[cfg(target_os = "linux")]
mod replicas;
mod small_disk;

use std::time::Duration;

use futures::future::join_all;
use lockservice::GuardState;
use tokio::time::{Instant, timeout};

use self::cluster::{Cluster, TIMEOUT};

#[tokio::test]
async fn the_locks_survive_the_leader_and_then_all_servers_at_once() {
    let mut cluster = Cluster::begun().await;
    let clerk = cluster.clerk().await;
    assert_eq!(clerk.lock("a").await, Ok(true));
    let leader = cluster.leader();
    cluster.kill(leader);
    let log = cluster.log(cluster.leader());
    assert!(log.contains("stands for election"), "{log}");
    assert_eq!(clerk.lock("a").await, Ok(false));
    assert_eq!(clerk.lock("b").await, Ok(true));
    cluster.kill_all();
    cluster.start_all().await;
    assert_eq!(clerk.lock("a").await, Ok(false));
    assert_eq!(clerk.unlock("b").await, Ok(true));
    assert_eq!(clerk.unlock("a").await, Ok(true));
}

#[tokio::test]
async fn a_server_without_a_majority_answers_nobody_and_goes_on_with_one() {
    let mut cluster = Cluster::begun().await;
    let clerk = cluster.clerk().await;
    assert_eq!(clerk.lock("a").await, Ok(true));
    let leader = cluster.leader();
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    for other in others {
        cluster.kill(other);
    }
    cluster
        .lockc(&["--timeout", "2s", "lock", "b"])
        .assert()
        .code(69);
    // Nor is a change accepted that would be made once they are back.
    let (address, id) = (cluster.address(3), cluster.member_at(leader));
    cluster.start(3).await;
    for change in [["remove", &id], ["transfer", &id], ["add", &address]] {
        let change = [&["--timeout", "500ms", "members"], &change[..]].concat();
        cluster.refused(&change, 69, "nothing was changed");
    }
    cluster.wait_for_status("it says that it does not serve", |status| {
        status["serves"] == false && status["whole"] == false
    });
    cluster.start(others[0]).await;
    assert_eq!(clerk.lock("a").await, Ok(false));
    assert_eq!(cluster.members().len(), 3);
}

#[tokio::test]
async fn a_leader_that_hangs_is_replaced_and_never_answers_from_its_old_state() {
    let cluster = Cluster::begun().await;
    let clerk = cluster.clerk().await;
    assert_eq!(clerk.lock("a").await, Ok(true));
    let leader = cluster.leader();
    cluster.process(leader).stop();
    assert_eq!(clerk.unlock("a").await, Ok(true));
    assert_eq!(clerk.lock("b").await, Ok(true));
    cluster.process(leader).wake();
    // Asked alone, it relays to the new leader, or has nothing to say yet.
    let asked = cluster.lockc_at(leader, &["lock", "b"]).output();
    assert_eq!(asked.expect("lockc runs").stdout, b"false\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_owned_lock_its_queue_and_its_tokens_survive_failovers() {
    let mut cluster = Cluster::begun().await;
    let (holder, waiter) = (cluster.clerk().await, cluster.clerk().await);
    let held = holder.acquire("a").await.expect("it is free");
    let waiting = tokio::spawn(async move { waiter.acquire("a").await });
    cluster.wait_for_waiters("a", 1);
    for _ in 0..2 {
        let leader = cluster.leader();
        cluster.kill(leader);
        cluster.start(leader).await;
        cluster.wait_until_whole();
    }
    assert_ne!(held.state(), GuardState::Lost);
    let token = held.token();
    held.release().await.expect("it is released");
    let next = waiting
        .await
        .expect("it does not panic")
        .expect("it is granted");
    assert!(next.token() > token);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_restart_fails_no_call() {
    let mut cluster = Cluster::begun().await;
    let clerk = cluster.clerk().await;
    let calling = tokio::spawn(async move {
        let mut longest = Duration::ZERO;
        for call in 0.. {
            let begun = Instant::now();
            let name = format!("{}", call % 10);
            let locked = clerk.lock(&*name).await;
            assert_eq!(locked, Ok(true), "call {call}");
            assert_eq!(clerk.unlock(&*name).await, Ok(true), "call {call}");
            longest = longest.max(begun.elapsed());
            if clerk.lock("end").await == Ok(false) {
                break;
            }
            assert_eq!(clerk.unlock("end").await, Ok(true));
        }
        longest
    });
    for member in 0..3 {
        cluster.terminate(member).await;
        cluster.start(member).await;
        cluster.wait_until_whole();
    }
    let ending = cluster.clerk().await;
    while ending.lock("end").await != Ok(true) {}
    let longest = timeout(TIMEOUT, calling).await.expect("it ends");
    println!("longest call: {:?}", longest.expect("no call fails"));
}

#[tokio::test]
async fn a_server_that_has_lost_its_disk_is_replaced_while_clients_go_on() {
    let mut cluster = Cluster::begun().await;
    let clerk = cluster.clerk().await;
    assert_eq!(clerk.lock("a").await, Ok(true));
    let lost = (cluster.leader() + 1) % 3;
    let old = cluster.member_at(lost);
    cluster.kill(lost);
    cluster.remove_data(lost);
    cluster.start(lost).await;
    // It is nobody yet, and has a new id: it cannot vote for what it does not remember.
    let address = cluster.address(lost);
    let servers = cluster.servers_of(&[lost, (lost + 1) % 3, (lost + 2) % 3]);
    let add = ["--servers", &servers, "members", "add", &address];
    cluster.refused(&add, 1, "remove the old one first");
    cluster.lockc(&["members", "remove", &old]).assert().code(0);
    let added = cluster.lockc(&add).output().expect("lockc runs");
    assert!(added.status.success(), "{added:?}");
    assert_ne!(String::from_utf8_lossy(&added.stdout).trim(), old);
    cluster.wait_until_whole();
    // It is a full member: with it, another one can be lost.
    let leader = cluster.leader();
    cluster.kill(leader);
    assert_eq!(clerk.lock("a").await, Ok(false));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn every_answer_is_right_while_servers_are_killed() {
    let mut cluster = Cluster::begun().await;
    let mut torture = cluster.lockc_async(&["torture", "--duration", "6s", "--clerks", "4"]);
    let ended = torture.output();
    let ending = tokio::spawn(ended);
    for round in 0..3 {
        let victim = if round == 1 { 0 } else { cluster.leader() };
        cluster.kill(victim);
        cluster.start(victim).await;
        cluster.wait_until_whole();
    }
    let output = timeout(TIMEOUT, ending)
        .await
        .expect("it ends")
        .expect("no panic");
    let output = output.expect("lockc runs");
    let told = String::from_utf8_lossy(&output.stdout).into_owned();
    assert_eq!(output.status.code(), Some(0), "{told}");
}

#[tokio::test]
async fn many_clients_find_the_leader_through_any_server() {
    let cluster = Cluster::begun().await;
    let clerks = join_all((0..3).map(|first| cluster.clerk_from(first))).await;
    let locks = clerks.iter().zip(0..).map(async |(clerk, number)| {
        for call in 0..20 {
            let name = format!("{number}/{call}");
            assert_eq!(clerk.lock(&*name).await, Ok(true));
        }
    });
    join_all(locks).await;
}
