//! Real processes far apart. These tests show that the cluster recovers; the simulation checks how
//! soon.

mod regions;

use std::time::{Duration, Instant};

use assert_cmd::Command;
use futures::{StreamExt as _, stream};
use serde_json::Value;

use self::regions::Regions;

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn distant_members_are_whole_and_replace_a_killed_leader() {
    let mut regions = Regions::start(Duration::from_millis(300), &[]).await;
    regions.succeed(&["lock", "a"]).await;
    let leader = regions.wait_until_whole().await;
    regions.members[leader].process.kill();
    regions.succeed(&["unlock", "a"]).await;
}

#[tokio::test]
async fn members_warn_of_an_election_timeout_that_is_too_tight() {
    let regions = Regions::start(Duration::from_millis(160), &["--election-timeout=300ms"]).await;
    let warning = "more than half the election timeout of 300ms";
    regions.wait_until_all_log(warning).await;
    let is_measured = |status: &Value| {
        let servers = &status["servers"];
        let timing = &servers[0]["timing"];
        let peer = servers[1]["member"]["id"].as_str();
        timing["round_trip_seconds"][peer.unwrap_or_default()].as_f64() >= Some(0.16)
            && timing["sync_seconds"].as_f64() > Some(0.0)
    };
    regions
        .wait_for_status("it shows the latencies", is_measured)
        .await;
    let table = regions.succeed(&["status"]).await;
    let has_row = |name| {
        table
            .lines()
            .any(|row| row.starts_with(name) && row.contains(" ms"))
    };
    assert!(
        has_row("round trips") && has_row("disk sync") && table.contains(warning),
        "{table}"
    );
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_distant_member_is_added_by_a_large_snapshot() {
    let mut regions = Regions::start(Duration::ZERO, &[]).await;
    let clerk = regions.clerk().await;
    // The log after a snapshot is at most as large as the snapshot, so the snapshot has about half
    // of the names or more.
    let has_snapshot = |status: &Value, member: usize| {
        status["servers"][member]["member"]["snapshot_bytes"].as_u64() > Some(70_000_000)
    };
    let calls = (0..150_000).map(|number| clerk.lock(format!("{number:01000}")));
    let replies = stream::iter(calls).buffer_unordered(256);
    replies
        .for_each(async |reply| assert_eq!(reply, Ok(true)))
        .await;
    let leader = regions.wait_until_whole().await;
    regions
        .wait_for_status("there is a snapshot", |it| has_snapshot(it, leader))
        .await;
    for (member, round_trip) in [(3, 0), (4, 50)] {
        let address = regions
            .start_member(Duration::from_millis(round_trip), &[])
            .await;
        let begun = Instant::now();
        regions.succeed(&["members", "add", &address]).await;
        println!("{round_trip} ms away: added in {:?}", begun.elapsed());
        regions
            .wait_for_status("it has the snapshot", |it| has_snapshot(it, member))
            .await;
    }
}

/// etcd's option of this name is in milliseconds.
#[test]
fn an_election_timeout_out_of_range_is_refused() {
    for value in ["99ms", "1000"] {
        let mut lockd = Command::new(env!("CARGO_BIN_EXE_lockd"));
        let output = lockd.args(["member", "--election-timeout", value]).output();
        let told = String::from_utf8(output.expect("it runs").stderr).expect("text");
        assert!(told.contains("must be between 100ms and 1m"), "{told}");
    }
}
