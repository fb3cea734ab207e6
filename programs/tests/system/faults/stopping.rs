//! A server is asked to stop while clients wait at it.

use futures::future::try_join_all;
use lockservice::internals::rpc::{Purpose, dial};
use lockservice::testkit::{Direction, Proxy};
use lockservice::{Clerk, Servers, SystemNetwork};
use lockservice_test_support::testbed::Testbed;
use rustix::process::Signal;

use crate::support::group::{Group, TIMEOUT};

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_server_stops_without_waiting_for_the_polls_of_its_holders() {
    for mut group in [Group::pair(), Group::cluster()] {
        group.start_all().await;
        let mut guards = Vec::new();
        for (server, address) in group.servers().addresses().iter().enumerate() {
            let only = Servers::of(vec![address.clone()]).expect("an address");
            let clerk = Clerk::builder(only).discovery(false).connect().await;
            let clerk = clerk.expect("answered");
            guards.push(clerk.acquire(server.to_string()).await.expect("granted"));
            // The clerk sends its long poll before this call, so the poll is on its way by the
            // reply.
            clerk.unlock("x").await.expect("answered");
        }
        // The followers stop first, because they relay polls. The leader then has no server to hand
        // over to.
        let mut reports = group.clerk().await.status().await;
        reports.sort_by_key(|it| it.status.as_ref().expect("it runs").role.leads());
        for server in reports.iter().map(|it| it.server.index()) {
            group.terminate(server).await;
            let log = group.log(server);
            assert!(!log.contains("stopped with calls unanswered"), "{log}");
        }
    }
}

#[tokio::test]
async fn a_draining_leader_serves_but_is_neither_whole_nor_ready() {
    assert_drain_is_visible(patient_pair(), true).await;
    assert_drain_is_visible(Group::cluster(), true).await;
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_draining_follower_serves_but_is_neither_whole_nor_ready() {
    assert_drain_is_visible(patient_pair(), false).await;
    assert_drain_is_visible(Group::cluster(), false).await;
}

/// A busy machine must cause no takeover, as a server without a partner does not drain.
fn patient_pair() -> Group {
    Group::pair().with(&["--peer-timeout=20s".to_owned()])
}

async fn assert_drain_is_visible(group: Group, leads: bool) {
    // With these numbers, the drain would outlast `TIMEOUT`.
    let mut group = group.with(&["--drain-timeout=2h".to_owned()]);
    let connections = 300;
    group.start_all().await;
    let reports = group.reports(TIMEOUT).await;
    let mut statuses = reports
        .iter()
        .map(|it| it.status.as_ref().expect("it runs"));
    let server = statuses
        .position(|it| it.role.leads() == leads)
        .expect("both roles");
    let network = SystemNetwork::default();
    let dials = (0..connections).map(|_| dial(&network, &reports[server].address, Purpose::Client));
    let clients = try_join_all(dials).await.expect("it accepts them");
    // A cache would keep these answers.
    for any in 0..group.size() {
        group.get(any, "/whole").await;
        group.get(any, "/api/v1/status").await;
    }

    group.process_mut(server).terminate();
    group.logs(server, "moving clients").await;
    for any in 0..group.size() {
        let whole = group.get(any, "/whole").await;
        assert_eq!(whole.status, 503);
        assert!(whole.body.contains("is stopping"), "{whole:?}");
        assert_eq!(group.json(any, "/api/v1/status").await["whole"], false);
        assert_eq!(group.get(any, "/livez").await.status, 200);
    }
    assert_eq!(group.get(server, "/readyz").await.status, 503);
    let address = &group.addresses[server];
    group.lockc(&["health", address]).assert().code(1);
    let there = ["--servers", address, "--no-discovery"];
    group.lockc(&there).args(["lock", "a"]).assert().success();
    let status = group.lockc_json(&[&there[..], &["status", "--json"]].concat());
    assert_eq!(status["serves"], true);
    assert_eq!(status["servers"][0]["stopping"], true);
    assert_eq!(
        status["servers"][0]["in_sync"], false,
        "clients derive `whole` from this"
    );

    drop(clients);
    assert!(group.process_mut(server).wait(TIMEOUT).await.success());
}

fn long_name() -> String {
    "a".repeat(1_000)
}

/// A pair with one lock, whose backup has restarted. Its sync has begun, and its chunk is lost.
async fn syncing() -> (Testbed, Proxy) {
    let mut pair = Testbed::on_sockets(&["primary", "backup"]);
    let link = Proxy::start(pair.servers().addresses()[1].clone()).await;
    let link = link.expect("a proxy");
    let patient = "--peer-timeout=60s";
    let detour = format!("--peer-addr={}", link.addr());
    pair.serve(1, pair.lockd(1).args([patient])).await;
    let primary = pair.lockd(0).args([patient, &detour, "--drain-timeout=3s"]);
    pair.serve(0, primary).await;
    pair.wait_until_whole();
    pair.lockc(&["lock", &long_name()]).assert().success();
    pair.terminate(1).await;

    link.lose_larger_than(Direction::Requests, long_name().len());
    pair.serve(1, pair.lockd(1).args([patient])).await;
    pair.logs(1, "receiving the state from the peer").await;
    (pair, link)
}

#[tokio::test]
async fn both_servers_say_how_far_a_sync_is_and_a_stop_waits_for_it() {
    let (mut pair, link) = syncing().await;
    let sending = "is syncing its peer: 100 % of the state is sent";
    let receiving = "is receiving the state from its peer";
    pair.logs(0, sending).await;
    pair.logs(1, receiving).await;
    let output = pair.lockc(&["status"]).output().expect("it runs");
    let table = String::from_utf8_lossy(&output.stdout);
    for line in [format!("A {sending}"), format!("B {receiving}")] {
        assert!(table.contains(&line), "{table}");
    }

    pair.signal(0, Signal::TERM);
    pair.logs(0, "serving on until the peer has a copy").await;
    link.lose_nothing(Direction::Requests);
    link.reset();
    assert!(pair.process_mut(0).wait(TIMEOUT).await.success());
    pair.lockc(&["lock", &long_name()]).assert().code(1);
    let cause = "the sync was broken off: its connection ended";
    assert!(pair.log(0).contains(cause), "{}", pair.log(0));
}

#[tokio::test]
async fn a_primary_that_must_break_off_its_sync_exits_with_an_error() {
    let (mut pair, _link) = syncing().await;
    pair.signal(0, Signal::TERM);
    assert_eq!(pair.process_mut(0).wait(TIMEOUT).await.code(), Some(70));
    let error = "stopped with the only copy of the state, as the peer is not in sync yet: locks \
                 and records of jobs that end now: 1";
    assert!(pair.log(0).contains(error), "{}", pair.log(0));
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_primary_that_stops_before_its_backup_replies_may_have_had_the_only_copy() {
    let mut pair = patient_pair();
    pair.start_all().await;
    pair.lockc(&["lock", "a"]).assert().success();
    pair.signal(1, Signal::STOP);
    pair.terminate(0).await;
    let log = pair.log(0);
    assert!(log.contains("may have had the only copy"), "{log}");
}
