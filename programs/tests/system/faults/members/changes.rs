//! What operators change: the members, where they are, and what they begin anew.

use std::time::Duration;

use lockservice::internals::config::MAX_FRAME_BYTES;
use lockservice::internals::rpc::{Purpose, client_transport, dial, without_deadline};
use lockservice::protocol::LockServiceClient;
use lockservice::testkit::{Direction, Proxy, wait_until};
use lockservice::{GuardState, SystemNetwork};
use serde_json::Value;

use super::cluster::{Cluster, TIMEOUT};

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_member_that_was_started_at_another_address_is_found_there() {
    let mut cluster = Cluster::begun().await;
    let clerk = cluster.clerk().await;
    assert_eq!(clerk.lock("a").await, Ok(true));
    let leader = cluster.leader();
    let moved = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    cluster.terminate(moved).await;
    let address = cluster.address(3);
    cluster.start_at(moved, &address).await;
    cluster.wait_until_listed(&address, true);
    // The moved member's vote counts, so the cluster tolerates the loss of another member.
    cluster.kill(other);
    assert_eq!(clerk.lock("a").await, Ok(false));
}

/// Whether one server answers a request. A clerk would go on to the others.
async fn serves(cluster: &Cluster, member: usize) -> bool {
    let address = cluster.address(member).parse().expect("an address");
    let stream = dial(&SystemNetwork::default(), &address, Purpose::Client).await;
    let transport = client_transport(stream.expect("it listens"), MAX_FRAME_BYTES);
    let client = LockServiceClient::new(tarpc::client::Config::default(), transport);
    tokio::spawn(client.dispatch);
    let name = "a".parse().expect("a name");
    let shown = client.client.show(without_deadline(), name).await;
    shown.expect("it replies").is_ok()
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_removed_member_says_so_and_relays_no_more() {
    let cluster = Cluster::begun().await;
    let removed = (cluster.leader() + 1) % 3;
    let id = cluster.member_at(removed);
    wait_until("it relays", TIMEOUT, async || {
        serves(&cluster, removed).await
    })
    .await;
    cluster.lockc(&["members", "remove", &id]).assert().code(0);
    assert!(!serves(&cluster, removed).await);
    cluster.logs(removed, "removed from its cluster").await;
    let status = cluster.lockc(&["status"]).output().expect("lockc runs");
    let told = String::from_utf8_lossy(&status.stdout).into_owned();
    assert!(told.contains("`lockc members add`"), "{told}");
    let address = cluster.address(removed);
    let add = ["members", "add", &address];
    cluster.lockc(&add).assert().code(0);
    cluster.wait_until_whole();
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_refused_init_binds_no_server() {
    let mut cluster = Cluster::begun().await;
    cluster.start(3).await;
    cluster.start(4).await;
    let init = |servers, code, why| {
        let servers = cluster.servers_of(servers);
        cluster.refused(&["--servers", &servers, "members", "init"], code, why);
    };
    init(&[3, 4, 0], 1, "nothing was changed");
    init(&[0, 1, 3], 1, "nothing was changed");
    init(&[3, 4], 2, "three or five members");
    init(&[3, 4, 5], 69, "nothing was changed");
    // Repeating the original init changes nothing.
    cluster.lockc(&["members", "init"]).assert().code(0);
    // The refused inits have left the new servers free to join.
    for server in [3, 4] {
        let address = cluster.address(server);
        cluster
            .lockc(&["members", "add", &address])
            .assert()
            .code(0);
    }
}

#[tokio::test]
async fn a_server_that_others_cannot_reach_where_it_says_is_not_added() {
    let mut cluster = Cluster::begun().await;
    let nowhere = format!("{}/nowhere", cluster.address(4));
    cluster.start_as(3, &["--advertise", &nowhere]).await;
    let address = cluster.address(3);
    let add = ["members", "add", &address];
    cluster.refused(&add, 1, "--advertise");
    // The server belongs to no cluster yet, and can be added once it advertises a reachable
    // address.
    cluster.terminate(3).await;
    cluster.start(3).await;
    cluster.lockc(&add).assert().code(0);
}

#[tokio::test]
async fn a_server_of_a_pair_becomes_no_member() {
    let mut cluster = Cluster::new();
    for member in [0, 1] {
        cluster.start(member).await;
    }
    cluster.start_primary(2).await;
    cluster.refused(&["members", "init"], 69, "it is a server of another kind");
    cluster.terminate(2).await;
    cluster.start(2).await;
    cluster.lockc(&["members", "init"]).assert().code(0);
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_list_of_two_clusters_changes_neither() {
    let mut one = Cluster::begun().await;
    let other = Cluster::begun().await;
    let mix = format!("{},{}", one.servers_of(&[0, 1]), other.address(0));
    let id = one.member_at((one.leader() + 1) % 3);
    let mixed = ["--servers", &mix];
    one.refused(
        &[&mixed[..], &["members", "remove", &id]].concat(),
        2,
        "mixes two clusters",
    );
    let status = one.lockc(&[&mixed[..], &["status", "--json"]].concat());
    let status = { status }.output().expect("lockc runs").stdout;
    let status: Value = serde_json::from_slice(&status).expect("JSON");
    assert_eq!(status["serves"], false, "{status}");
    assert_eq!(one.members().len(), 3);

    let leader = one.leader();
    one.kill((leader + 1) % 3);
    one.kill((leader + 2) % 3);
    let list = || {
        one.lockc(&["--timeout", "500ms", "members", "list"])
            .output()
            .expect("lockc runs")
    };
    let is_told = async || list().status.code() == Some(69);
    wait_until("nobody leads a majority", TIMEOUT, is_told).await;
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn members_are_removed_as_long_as_the_others_can_go_on() {
    let mut cluster = Cluster::begun().await;
    let clerk = cluster.clerk().await;
    assert_eq!(clerk.lock("a").await, Ok(true));
    cluster.refused(
        &["members", "add", "unix:/nowhere"],
        1,
        "cannot use the server",
    );
    cluster.refused(&["members", "remove", "00000000"], 1, "there is no member");

    let leader = cluster.leader();
    let [one, other] = [1, 2].map(|next| (leader + next) % 3);
    let ids = [leader, one, other].map(|member| cluster.member_at(member));
    cluster.kill(one);
    cluster.wait_until_missed(one);
    cluster.refused(&["members", "remove", &ids[2]], 1, "no majority");
    cluster.start(one).await;
    cluster.wait_until_whole();

    // The leader is removed first, and another member takes over.
    for id in &ids[..2] {
        cluster.lockc(&["members", "remove", id]).assert().code(0);
        assert_eq!(clerk.lock("a").await, Ok(false));
    }
    cluster.refused(&["members", "remove", &ids[2]], 1, "has the locks");
    assert_eq!(clerk.unlock("a").await, Ok(true));
}

/// Returns a cluster that holds the lock `a` and whose members have all moved, and their new
/// addresses.
async fn moved() -> (Cluster, String) {
    let mut cluster = Cluster::begun().await;
    cluster.lockc(&["lock", "a"]).assert().code(0);
    cluster.kill_all();
    for (member, place) in [(0, 3), (1, 4), (2, 5)] {
        let address = cluster.address(place);
        cluster.start_at(member, &address).await;
    }
    let there = cluster.servers_of(&[3, 4, 5]);
    let lock = ["--servers", &there, "--timeout", "2s", "lock", "a"];
    cluster.refused(&lock, 69, "not ready");
    (cluster, there)
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn members_that_have_all_moved_go_on_when_one_is_back_where_it_was() {
    let (mut cluster, _) = moved().await;
    // The other members find member 0 at its old address.
    cluster.kill(0);
    cluster.start(0).await;
    cluster.lockc(&["lock", "a"]).assert().code(1);
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn members_that_have_all_moved_go_on_when_they_are_told_where_the_others_are() {
    let (cluster, there) = moved().await;
    let at = |command: &[&str]| cluster.lockc(&[&["--servers", &there], command].concat());
    at(&["members", "init"]).assert().code(0);
    at(&["lock", "a"]).assert().code(1);
    let is_remembered = async || {
        let output = at(&["members", "list"]).output().expect("lockc runs");
        let listed = String::from_utf8_lossy(&output.stdout).into_owned();
        there.split(',').all(|address| listed.contains(address))
    };
    wait_until("the membership has the addresses", TIMEOUT, is_remembered).await;
}

/// A leader that hands over takes no locks any more. Clients that read must not keep it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_transfer_that_fails_costs_a_moment_and_one_to_the_leader_nothing() {
    let cluster = Cluster::begun().await;
    let clerk = cluster.clerk().await;
    let leader = cluster.leader();
    let id = cluster.member_at(leader);
    cluster
        .lockc(&["members", "transfer", &id])
        .assert()
        .code(0);
    let held = clerk.acquire("a").await.expect("it is free");

    let reader = cluster.clerk().await;
    let reading = tokio::spawn(async move {
        loop {
            let _ = reader.show("a").await;
        }
    });
    let next = (leader + 1) % 3;
    let id = cluster.member_at(next);
    cluster.process(next).stop();
    cluster.refused(&["members", "transfer", &id], 1, "did not take over");
    assert_eq!(clerk.lock("b").await, Ok(true));
    reading.abort();
    assert_eq!(held.state(), GuardState::Held);
    cluster.process(next).wake();
    cluster.wait_until_whole();
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_server_is_added_while_a_member_is_down_and_although_it_dies_meanwhile() {
    let mut cluster = Cluster::begun().await;
    let clerk = cluster.clerk().await;
    assert_eq!(clerk.lock("a").await, Ok(true));
    let leader = cluster.leader();
    cluster.kill((leader + 1) % 3);

    // A proxy delays the log, so that the new server is killed before it has caught up.
    let upstream = cluster.address(3).parse().expect("an address");
    let proxy = Proxy::start(upstream).await.expect("it is free");
    let address = proxy.addr().to_string();
    let advertised = ["--advertise", &address];
    cluster.start_as(3, &advertised).await;
    proxy.delay(Direction::Requests, Duration::from_millis(300));
    let add = ["members", "add", &cluster.address(3)];
    let mut adding = cluster.lockc_async(&add);
    let adding = adding.kill_on_drop(true).spawn().expect("lockc runs");
    let is_listed = async || cluster.log(leader).contains(&address);
    wait_until("the leader lists it", TIMEOUT, is_listed).await;
    cluster.kill(3);
    // The new server has no vote yet, so the two running members are a majority.
    assert_eq!(clerk.lock("b").await, Ok(true));
    drop(adding);

    proxy.delay(Direction::Requests, Duration::ZERO);
    cluster.start_as(3, &advertised).await;
    // The first `members add` may take a moment to end, and blocks another until then.
    let is_added = async || {
        cluster
            .lockc(&add)
            .output()
            .expect("lockc runs")
            .status
            .success()
    };
    wait_until("the server is added", TIMEOUT, is_added).await;
    let has_vote = |member: &Value| member["votes"] == true;
    cluster.wait_for_members(|members| members.iter().filter(|it| has_vote(it)).count() == 4);
    assert_eq!(clerk.lock("a").await, Ok(false));
}
