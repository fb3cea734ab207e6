//! Clusters of three servers that keep the locks on disk: real processes, killed, stopped, emptied
//! and replaced.

mod bootstrap;
mod changes;
mod cluster;
mod commands;
mod data;
mod dev;
#[cfg(target_os = "linux")]
mod handover;
mod history;
mod lost_files;
mod outcomes;
#[cfg(target_os = "linux")]
mod replicas;
mod small_disk;
#[cfg(target_os = "linux")]
mod snapshots;

use tokio::time::timeout;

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
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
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
    // The server also refuses membership changes, which would otherwise take effect once the other
    // members are back.
    let address = cluster.address(3);
    let id = cluster.member_at(leader);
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
    // When only the old leader is asked, it relays the call to the new leader, or does not answer
    // yet.
    let asked = cluster.lockc_at(leader, &["lock", "b"]).output();
    assert_eq!(asked.expect("lockc runs").stdout, b"false\n");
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
    // The server is not a member yet, and has a new id: it must not vote under the old id, whose
    // log and votes it has lost.
    let address = cluster.address(lost);
    let servers = cluster.servers_of(&[lost, (lost + 1) % 3, (lost + 2) % 3]);
    let add = ["--servers", &servers, "members", "add", &address];
    cluster.refused(&add, 1, "remove the old one first");
    cluster.lockc(&["members", "remove", &old]).assert().code(0);
    let added = cluster.lockc(&add).output().expect("lockc runs");
    assert!(added.status.success(), "{added:?}");
    assert_ne!(String::from_utf8_lossy(&added.stdout).trim(), old);
    cluster.wait_until_whole();
    // The new server is a voting member, so the cluster tolerates the loss of another member.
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
