//! What `lockc members` reports when servers hang, replies are lost, or the network is slow.

use std::process::Stdio;
use std::time::Duration;

use lockservice::testkit::{Direction, Proxy, wait_until};
use tokio::process::Child;

use super::cluster::{Cluster, TIMEOUT};

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn every_command_fails_over_past_a_hung_server() {
    let mut cluster = Cluster::begun().await;
    let ids = [0, 1].map(|member| cluster.member_at(member));
    cluster.start(3).await;
    cluster.process(0).stop();
    let new = cluster.address(3);
    for command in [
        ["list", "--json"],
        ["transfer", &ids[1]],
        ["remove", &ids[0]],
        ["add", &new],
    ] {
        cluster
            .lockc(&["--timeout", "40s", "members"])
            .args(command)
            .assert()
            .code(0);
    }
    cluster.refused(
        &["--timeout", "300ms", "members", "init"],
        69,
        "nothing was changed",
    );
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn no_fixed_limit_undercuts_the_timeout() {
    let cluster = Cluster::begun().await;
    let follower = cluster.address((cluster.leader() + 1) % 3);
    let proxy = Proxy::start(follower.parse().expect("an address"))
        .await
        .expect("it is free");
    proxy.delay(Direction::Replies, Duration::from_millis(1_100));
    let only = proxy.addr().to_string();
    let run = async |command| {
        let args = ["--servers", &only, "--timeout", "40s", "members", command];
        let output = cluster
            .lockc_async(&args)
            .output()
            .await
            .expect("lockc runs");
        assert!(output.status.success(), "{output:?}");
    };
    tokio::join!(run("init"), run("list"));
}

/// Starts `count` servers that advertise a proxy each. The first three form a cluster.
async fn behind_proxies(count: usize) -> (Cluster, Vec<Proxy>) {
    let mut cluster = Cluster::new();
    let mut proxies = vec![];
    for member in 0..count {
        let upstream = cluster.address(member).parse().expect("an address");
        let proxy = Proxy::start(upstream).await.expect("it is free");
        cluster
            .start_as(member, &["--advertise", &proxy.addr().to_string()])
            .await;
        proxies.push(proxy);
    }
    cluster.lockc(&["members", "init"]).assert().code(0);
    cluster.wait_until_whole();
    (cluster, proxies)
}

fn set_round_trip(proxies: &[Proxy], millis: u64) {
    for proxy in proxies {
        proxy.delay(Direction::Replies, Duration::from_millis(millis));
    }
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn changes_work_from_one_address_at_a_round_trip_of_300_ms() {
    let (cluster, proxies) = behind_proxies(4).await;
    let leader = cluster.leader();
    let id = cluster.member_at(leader);
    let [follower, new] = [(leader + 1) % 3, 3].map(|it| proxies[it].addr().to_string());
    set_round_trip(&proxies, 300);
    // Removing the leader includes a leadership transfer.
    for change in [["add", &new], ["remove", &id]] {
        let mut lockc = cluster.lockc(&["--servers", &follower, "--timeout", "40s", "members"]);
        lockc.args(change).assert().code(0);
    }
}

/// Begins to remove a follower. Returns the command and the leader, which is stopped after it has
/// sent the change, and before it has committed it.
async fn interrupt_removal(
    cluster: &mut Cluster,
    proxies: &[Proxy],
    timeout: &str,
) -> (Child, usize) {
    let leader = cluster.leader();
    let id = cluster.member_at((leader + 1) % 3);
    set_round_trip(proxies, 300);
    let mut remove = cluster.lockc_async(&["--timeout", timeout, "members", "remove", &id]);
    let changes = || {
        cluster
            .log((leader + 2) % 3)
            .matches("the members are ")
            .count()
    };
    let before = changes();
    let removing = remove.stderr(Stdio::piped()).kill_on_drop(true).spawn();
    wait_until("the change arrives", TIMEOUT, async || changes() > before).await;
    cluster.process(leader).stop();
    set_round_trip(proxies, 0);
    (removing.expect("lockc runs"), leader)
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_removal_across_a_leader_change_is_reported_as_done() {
    let (mut cluster, proxies) = behind_proxies(4).await;
    cluster
        .lockc(&["members", "add", &cluster.address(3)])
        .assert()
        .code(0);
    cluster.wait_until_caught_up();
    let (removing, _) = interrupt_removal(&mut cluster, &proxies, "40s").await;
    let output = tokio::time::timeout(TIMEOUT, removing.wait_with_output()).await;
    let output = output.expect("it keeps its timeout").expect("lockc ends");
    assert!(output.status.success(), "{output:?}");
    assert_eq!(cluster.members().len(), 3);
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_removal_that_the_next_leader_completes_after_the_timeout_is_reported_as_unknown() {
    let (mut cluster, proxies) = behind_proxies(3).await;
    let (removing, leader) = interrupt_removal(&mut cluster, &proxies, "5s").await;
    // The new configuration has two members, and no majority without the killed leader.
    cluster.kill(leader);
    let output = removing.wait_with_output().await.expect("lockc ends");
    let told = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(69), "{told}");
    assert!(told.contains("the outcome is unknown"), "{told}");
    cluster
        .start_as(
            leader,
            &["--advertise", &proxies[leader].addr().to_string()],
        )
        .await;
    cluster.wait_for_members(|members| members.len() == 2);
}
