//! What `lockc members` reports when servers hang, replies are lost, or the network is slow.

use std::process::{Output, Stdio};
use std::time::Duration;

use lockservice::testkit::{Direction, Proxy, wait_until};

use super::cluster::{Cluster, TIMEOUT};

#[tokio::test]
async fn every_command_fails_over_past_a_hung_server() {
    let mut cluster = Cluster::begun().await;
    let ids = [0, 1].map(|member| cluster.member_at(member));
    cluster.start(3).await;
    cluster.process(0).stop();
    cluster.refused(
        &["--timeout", "300ms", "members", "init"],
        69,
        "nothing was changed",
    );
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
}

#[tokio::test]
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

/// Removes a follower, and kills the leader between the two steps of that change. No leader can be
/// elected until it is back, which it is before the command ends if `restarts_in_time`.
async fn interrupted_removal(timeout: &str, restarts_in_time: bool) -> Output {
    let mut cluster = Cluster::new();
    let mut proxies = vec![];
    for member in 0..3 {
        let upstream = cluster.address(member).parse().expect("an address");
        let proxy = Proxy::start(upstream).await.expect("it is free");
        cluster
            .start_as(member, &["--advertise", &proxy.addr().to_string()])
            .await;
        proxies.push(proxy);
    }
    cluster.lockc(&["members", "init"]).assert().code(0);
    cluster.wait_until_whole();
    let leader = cluster.leader();
    let (removed, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let id = cluster.member_at(removed);
    // The removed one answers at once, which keeps the leader in office.
    proxies[other].delay(Direction::Replies, Duration::from_millis(300));
    let mut remove = cluster.lockc_async(&["--timeout", timeout, "members", "remove", &id]);
    let removing = remove.stderr(Stdio::piped()).kill_on_drop(true).spawn();
    let has_begun = async || cluster.log(other).contains("the members are changing");
    wait_until("the first step arrives", TIMEOUT, has_begun).await;
    cluster.kill(leader);
    proxies[other].delay(Direction::Replies, Duration::ZERO);
    let advertised = ["--advertise", &proxies[leader].addr().to_string()];
    if restarts_in_time {
        cluster.start_as(leader, &advertised).await;
    }
    let output = removing.expect("lockc runs").wait_with_output().await;
    if !restarts_in_time {
        cluster.start_as(leader, &advertised).await;
        cluster.wait_for_members(|members| members.len() == 2);
    }
    assert_eq!(cluster.members().len(), 2);
    output.expect("lockc ends")
}

#[tokio::test]
async fn a_removal_across_a_leader_change_is_reported_as_done() {
    let output = interrupted_removal("40s", true).await;
    assert!(output.status.success(), "{output:?}");
}

#[tokio::test]
async fn a_removal_that_the_next_leader_completes_after_the_timeout_is_reported_as_unknown() {
    let output = interrupted_removal("5s", false).await;
    assert_eq!(output.status.code(), Some(69), "{output:?}");
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("the outcome is unknown"),
        "{output:?}"
    );
}
