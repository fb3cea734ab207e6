//! A member syncs the snapshot of one leader, when the next leader sends an older one.

use std::fs;

use futures::future::try_join_all;
use lockservice::Clerk;
use lockservice::testkit::wait_until;
use serde_json::Value;

use super::cluster::{Cluster, TIMEOUT};
use crate::support::preload::compile;

/// With this limit, a member writes a snapshot after less than 1 MiB of log.
const SMALL_LOG: [&str; 2] = ["--max-memory", "40MiB"];

const RECEIVER: usize = 2;

/// The temporary files of the first two snapshots that a process writes.
const FIRST: &str = "snapshot.new-1";
const SECOND: &str = "snapshot.new-2";

#[derive(Debug, Clone, Copy)]
enum Change {
    Kill,
    Transfer,
}

/// The name of a member's snapshot, which sorts by its position.
fn snapshot(cluster: &Cluster, member: usize) -> Option<String> {
    let files = fs::read_dir(cluster.data_dir(member)).expect("a directory");
    let names = files.filter_map(|file| file.ok()?.file_name().into_string().ok());
    names.filter(|name| name.starts_with("snapshot-")).max()
}

/// Makes calls until both running members have purged what the receiver lacks, and their snapshots
/// differ. Returns the member with the newer snapshot, and then the other.
async fn outrun_receiver(cluster: &Cluster, clerk: &Clerk) -> [usize; 2] {
    let name = "x".repeat(1_000);
    let snapshots = || [0, 1].map(|member| snapshot(cluster, member));
    for _ in 0..2 {
        let before = snapshots();
        wait_until("both have a new snapshot", TIMEOUT, async || {
            let calls = try_join_all((0..64).map(|_| clerk.unlock(&name)));
            calls.await.expect("a majority runs");
            let now = snapshots();
            now[0] != before[0] && now[1] != before[1] && now[0] != now[1]
        })
        .await;
    }
    let mut members = [0, 1];
    members.sort_by_key(|member| std::cmp::Reverse(snapshot(cluster, *member)));
    members
}

fn transfer(cluster: &Cluster, member: usize) {
    let transfer = ["members", "transfer", &cluster.address(member)];
    cluster.lockc(&transfer).assert().code(0);
}

async fn replicas_stay_equal(change: Change) {
    let mut cluster = Cluster::new();
    for member in 0..3 {
        cluster.start_as(member, &SMALL_LOG).await;
    }
    cluster.lockc(&["members", "init"]).assert().code(0);
    cluster.wait_until_whole();
    let clerk = cluster.clerk().await;
    assert_eq!(clerk.lock("held").await, Ok(true));
    cluster.kill(RECEIVER);
    let [newer, older] = outrun_receiver(&cluster, &clerk).await;
    transfer(&cluster, newer);

    let holds = cluster.path().to_owned();
    for name in [FIRST, SECOND] {
        fs::write(holds.join(name), "").expect("it is written");
    }
    let lockd = cluster.lockd(RECEIVER).args(SMALL_LOG);
    let lockd = lockd.env(
        "LD_PRELOAD",
        compile(&cluster, include_str!("held_snapshots.c")),
    );
    let lockd = lockd.env("HELD_SNAPSHOTS", holds.display());
    cluster.serve(RECEIVER, lockd).await;
    let data = cluster.data_dir(RECEIVER);
    let exists = |name| data.join(name).exists();
    wait_until("a snapshot arrives", TIMEOUT, async || exists(FIRST)).await;
    match change {
        Change::Kill => cluster.kill(newer),
        Change::Transfer => transfer(&cluster, older),
    }
    wait_until("the older one arrives", TIMEOUT, async || exists(SECOND)).await;
    fs::remove_file(holds.join(FIRST)).expect("it is there");
    wait_until("the newer one is synced", TIMEOUT, async || !exists(FIRST)).await;
    fs::remove_file(holds.join(SECOND)).expect("it is there");

    assert_eq!(clerk.lock("later").await, Ok(true));
    let state = |status: &Value, member: usize| {
        let server = &status["servers"][member];
        [
            &server["member"]["applied"],
            &server["op"],
            &server["digest"],
        ]
        .map(Value::clone)
    };
    cluster.wait_for_status("the replicas are equal", |status| {
        let found = state(status, RECEIVER);
        found == state(status, older) && !found.contains(&Value::Null)
    });
    transfer(&cluster, RECEIVER);
    for name in ["held", "later"] {
        assert_eq!(clerk.lock(name).await, Ok(false));
    }
    assert!(cluster.is_running(RECEIVER), "{}", cluster.log(RECEIVER));
}

#[tokio::test]
async fn replicas_stay_equal_if_the_sender_of_a_snapshot_is_killed() {
    replicas_stay_equal(Change::Kill).await;
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn replicas_stay_equal_if_the_sender_of_a_snapshot_hands_over() {
    replicas_stay_equal(Change::Transfer).await;
}
