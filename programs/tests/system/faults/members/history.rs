//! `lockc history` explains each end of a grant, also after a busy lock and a failover.

use std::fs;
use std::time::Duration;

use futures::future::join_all;
use lockservice::testkit::{Pair, PairOptions, wait_until};
use lockservice::{Clerk, ServerId, Servers};
use serde_json::{Value, json};

use super::cluster::{Cluster, TIMEOUT};
use crate::support::lockc::Lockc;

const REASON: &str = "it hangs\n\u{1b}[31m";

fn lockc(servers: &Servers, args: &[&str]) -> String {
    let mut lockc = Lockc::at(servers).into_std();
    let output = lockc.args(args).output().expect("lockc runs");
    assert!(output.status.success(), "{args:?}: {output:?}");
    String::from_utf8(output.stdout).expect("text")
}

/// Ends a grant in each way, records a success, and then runs a busy lock.
async fn make_history(servers: &Servers) {
    let builder = Clerk::builder(servers.clone()).lease(Duration::from_mins(1));
    let clerk = builder.connect().await.expect("a server answers");
    lockc(
        servers,
        &[
            "run",
            "--once",
            "v1",
            "--remember=1d",
            "jobs/released",
            "--",
            "/bin/sh",
            "-c",
            ":",
        ],
    );
    // Nothing renews this ticket, so its lease expires.
    lockc(servers, &["acquire", "--lease", "2s", "jobs/expired"]);
    wait_until("the ticket expires", TIMEOUT, async || {
        let lock = clerk.show("jobs/expired").await;
        lock.is_ok_and(|lock| !lock.is_held())
    })
    .await;
    let held = clerk.acquire("jobs/broken").await.expect("it is free");
    let token = held.token().to_string();
    lockc(
        servers,
        &[
            "break",
            "jobs/broken",
            "--token",
            &token,
            "--reason",
            REASON,
        ],
    );
    let busy = async || {
        for _ in 0..10 {
            let held = clerk.request("busy").shared().acquire().await;
            held.expect("it is shared")
                .release()
                .await
                .expect("it is held");
        }
    };
    join_all((0..30).map(|_| busy())).await;
}

fn check_history(servers: &Servers) {
    let json = |args: &[&str]| serde_json::from_str::<Value>(&lockc(servers, args)).expect("JSON");
    let history = json(&["history", "--json", "jobs/"]);
    let grants = history["grants"].as_array().expect("a list");
    let ends: Value = grants
        .iter()
        .map(|it| json!([it["name"], it["end"]]))
        .collect();
    let expected = ["released", "expired", "broken"].map(|end| json!([format!("jobs/{end}"), end]));
    assert_eq!(ends, json!(expected));
    assert_eq!(grants[2]["reason"], REASON);
    assert!(grants[0]["session_name"].is_string() && grants[0]["token"].is_u64());
    assert!(grants[1]["held_seconds"].as_u64() >= Some(2), "{history}");
    assert!(history["complete_since"].as_u64() <= grants[0]["until"].as_u64());

    let text = lockc(servers, &["history", "jobs/broken"]);
    assert!(text.contains(r"broken  it hangs\n\u{1b}[31m"), "{text}");
    let why = lockc(servers, &["why", "jobs/released"]);
    let record = "Its record jobs/released/.once/v1 skips runs";
    assert!(
        why.contains("Last grants:") && why.contains(record),
        "{why}"
    );
    let last = &json(&["why", "--json", "busy"])["history"];
    assert_eq!(
        (last["grants"].as_array().map(Vec::len), &last["truncated"]),
        (Some(5), &json!(true))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_cluster_explains_each_end_after_a_busy_lock_and_the_death_of_its_leader() {
    let mut cluster = Cluster::new();
    let logs = [0, 1, 2].map(|member| cluster.path().join(format!("grants-{member}")));
    let options = logs.each_ref().map(|log| {
        let log = log.to_str().expect("UTF-8");
        ["--max-history", "192KiB", "--history-log", log]
    });
    for (member, options) in options.iter().enumerate() {
        cluster.start_as(member, options).await;
    }
    cluster.lockc(&["members", "init"]).assert().code(0);
    cluster.wait_until_whole();
    let servers = cluster.servers_of(&[0, 1, 2]).parse().expect("a list");
    make_history(&servers).await;
    let leader = cluster.leader();
    cluster.kill(leader);
    check_history(&servers);
    let kept = lockc(&servers, &["history", "busy"]).lines().count();
    assert!(kept < 300, "the busy lock has filled the recent grants");

    let log = || fs::read_to_string(&logs[(leader + 1) % 3]).expect("the log");
    wait_until("all are logged", TIMEOUT, async || {
        log().lines().count() == 303
    })
    .await;
    let broken = log().lines().nth(2).map(serde_json::from_str::<Value>);
    assert_eq!(broken.expect("a line").expect("JSON")["reason"], REASON);

    // The reason for the break is in the Raft log, which a member replays when it restarts.
    cluster.kill_all();
    cluster.start_all().await;
    check_history(&servers);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pair_explains_each_end_after_the_death_of_its_primary() {
    let mut pair = Pair::start(PairOptions::processes(env!("CARGO_BIN_EXE_lockd")).unix()).await;
    make_history(pair.servers()).await;
    pair.kill(ServerId::A);
    check_history(pair.servers());
}
