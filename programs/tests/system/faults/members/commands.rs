//! The commands that tests of the programs run on a pair, each once on a cluster.

use rustix::process::Signal;
use serde_json::Value;

use super::cluster::Cluster;
use crate::support::program::Program;

/// The limit of all servers: more than `lockc bench` locks at once below.
const MOST_LOCKS: u64 = 12;

fn start(cluster: &Cluster, line: &str) -> Program {
    Program::start(cluster.lockc_async(&line.split(' ').collect::<Vec<_>>()))
}

/// Waits until the program is elected, and returns its token.
async fn elected(candidate: &mut Program) -> u64 {
    let line = candidate.line().await;
    let token = line.strip_prefix("leader ").and_then(|it| it.parse().ok());
    token.unwrap_or_else(|| panic!("no token: {line}"))
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn elections_shells_measurements_and_limits_work_on_a_cluster_too() {
    let mut cluster = Cluster::new();
    for member in 0..3 {
        let most = MOST_LOCKS.to_string();
        cluster.start_as(member, &["--max-locks", &most]).await;
    }
    cluster.lockc(&["members", "init"]).assert().code(0);
    cluster.wait_until_whole();

    let bench = "bench --json --warm-up 10ms --duration 1s --clerks 2 --in-flight 3";
    let (told, _) = start(&cluster, bench).rest().await;
    let told: Value = serde_json::from_str(&told).unwrap_or_else(|_| panic!("no JSON: {told}"));
    assert!(told["calls"].as_u64() > Some(0), "{told}");
    assert_eq!(told["failed"], 0, "{told}");

    let mut first = start(&cluster, "elect boss");
    let token = elected(&mut first).await;
    let mut next = start(&cluster, "elect boss");
    cluster.wait_for_waiters("boss", 1);
    let leader = cluster.leader();
    cluster.kill(leader);
    first.send(Signal::TERM);
    let code = first.exited().await.code();
    let rest = first.rest().await;
    assert_eq!(code, Some(0), "{rest:?}");
    let later = elected(&mut next).await;
    assert!(later > token, "{later} after {token}");

    // The elected candidate's lock counts as two locks, because an owned lock has a queue.
    let mut shell = start(&cluster, "shell");
    for number in 0..MOST_LOCKS - 2 {
        shell.tell(&format!("lock {number}")).await;
        assert_eq!(shell.line().await, "true", "lock {number}");
    }
    shell.close_stdin();
    assert_eq!(shell.exited().await.code(), Some(0));
    let full = ["--timeout", "1s", "lock", "one-more"];
    cluster.refused(&full, 69, "too many held locks");
}

#[tokio::test]
async fn a_member_is_named_by_its_address_or_by_an_id_that_completes() {
    let cluster = Cluster::begun().await;
    let next = (cluster.leader() + 1) % 3;
    let id = cluster.member_at(next);
    let address = cluster.address(next);
    for command in ["remove", "transfer"] {
        let line = [
            "__complete",
            "--within=1m",
            "--",
            "members",
            command,
            &id[..7],
        ];
        let expected = format!("words\n{id}\t{address}\n");
        cluster.lockc(&line).assert().stdout(expected);
        cluster.refused(&["members", command, &cluster.address(3)], 1, &id);
        cluster.refused(&["members", command, "lock-a"], 2, "HOST:PORT");
    }
    let transfer = ["members", "transfer", &address];
    cluster.lockc(&transfer).assert().code(0);
    assert_eq!(cluster.leader(), next);
    let remove = ["members", "remove", &address];
    cluster.lockc(&remove).assert().code(0);
    let members = cluster.members();
    assert_eq!(members.len(), 2);
    assert!(members.iter().all(|it| it["member"] != id), "{members:?}");
}
