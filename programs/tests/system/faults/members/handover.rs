//! No handover costs a holder its lock, although a follower cannot dial or is removed meanwhile.

use std::assert_matches;
use std::time::Duration;

use lockservice::{Clerk, LockGuard};
use tokio::time::sleep;

use super::cluster::Cluster;
use crate::support::preload::compile;

/// Makes every dial of a process fail, as behind a firewall.
const FIREWALL: &str = "#include <errno.h>\nint connect() { errno = EHOSTUNREACH; return -1; }";

/// A follower reports after 3 s that it cannot connect, in its reply to the next probe.
const NOTICED: Duration = Duration::from_secs(6);

/// Shorter than the pause after a failed handover.
const LEASE: Duration = Duration::from_secs(4);

/// Returns a cluster, and its leader, a follower that cannot dial, and one that can.
async fn with_one_way_follower() -> (Cluster, [usize; 3]) {
    let mut cluster = Cluster::begun().await;
    let leader = cluster.leader();
    let mut followers = [(leader + 1) % 3, (leader + 2) % 3];
    // The lower id would be the first choice for a successor.
    followers.sort_by_key(|member| cluster.member_at(*member));
    let [one_way, healthy] = followers;
    // A server could not tell by a dial that the socket of a killed one is stale.
    cluster.terminate(one_way).await;
    let lockd = cluster.lockd(one_way);
    let lockd = lockd.env("LD_PRELOAD", compile(&cluster, FIREWALL));
    cluster.serve(one_way, lockd).await;
    sleep(NOTICED).await;
    (cluster, [leader, one_way, healthy])
}

async fn hold(cluster: &Cluster) -> LockGuard {
    let clerk = Clerk::builder(cluster.servers()).lease(LEASE).connect();
    let clerk = clerk.await.expect("a server replies");
    clerk.acquire("held").await.expect("it is free")
}

/// Checks that the holder can still renew, and has lost nothing.
async fn assert_kept(guard: LockGuard) {
    sleep(LEASE).await;
    guard.release().await.expect("it was held");
}

fn term(cluster: &Cluster, member: usize) -> u64 {
    let status = cluster.status();
    let term = status["servers"][member]["member"]["term"].as_u64();
    term.expect("it replies")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_handover_to_a_follower_that_cannot_dial_is_refused() {
    let (cluster, members) = with_one_way_follower().await;
    let [leader, one_way, healthy] = members.map(|member| cluster.address(member));
    let guard = hold(&cluster).await;
    let before = term(&cluster, members[0]);
    let why = "cannot connect to the leader";
    cluster.refused(&["members", "transfer", &one_way], 1, why);
    let shrink = ["members", "remove", &healthy];
    cluster.lockc(&shrink).assert().code(0);
    cluster.refused(&["members", "transfer", &one_way], 1, why);
    cluster.refused(&["members", "remove", &leader], 1, why);
    assert_kept(guard).await;
    assert_eq!(term(&cluster, members[0]), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_leader_that_stops_hands_over_to_a_follower_that_can_dial() {
    let (mut cluster, [leader, _, healthy]) = with_one_way_follower().await;
    let guard = hold(&cluster).await;
    let before = term(&cluster, leader);
    let handover = format!("handing over to member {}", cluster.member_at(healthy));
    cluster.terminate(leader).await;
    assert!(cluster.log(leader).contains(&handover));
    assert_kept(guard).await;
    assert_eq!(term(&cluster, healthy), before + 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_transfer_and_a_removal_of_its_target_leave_a_leader() {
    let cluster = Cluster::begun().await;
    let leader = cluster.leader();
    let [target, third] = [1, 2].map(|it| cluster.member_at((leader + it) % 3));
    let shrink = ["members", "remove", &third];
    cluster.lockc(&shrink).assert().code(0);
    let guard = hold(&cluster).await;
    let run = |command| cluster.lockc_async(&["members", command, &target]).output();
    let (transferred, removed) = tokio::join!(run("transfer"), run("remove"));
    let transferred = transferred.expect("lockc runs");
    assert_matches!(transferred.status.code(), Some(0 | 1));
    assert!(removed.expect("lockc runs").status.success());
    assert_kept(guard).await;
}
