//! Commands and the admin API beside many records of jobs.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use lockservice::testkit::{Proxy, wait_until};
use rustix::process::getuid;
use serde_json::json;
use tokio::process::Child;
use tokio::time::sleep;

use super::waiters::queue;
use crate::support::group::{Group, TIMEOUT};
use crate::support::lockc::Lockc;
use crate::support::memory;
use crate::support::whole::wait_until_whole;

async fn with_records(mut group: Group, count: usize) -> Group {
    group.start_all().await;
    import(&group, count).await;
    group
}

async fn import(group: &Group, count: usize) {
    let path = export(group, count);
    let import = Lockc::at(group.servers()).words("jobs import").args([path]);
    let status = import.into_tokio().output().await.expect("it runs").status;
    assert!(status.success());
}

/// Starts an import over a round trip of 200 ms.
async fn import_from_afar(group: &Group, count: usize) -> (Proxy, Child) {
    let proxy = Proxy::start(group.servers().addresses()[0].clone()).await;
    let proxy = proxy.expect("a proxy");
    proxy.set_round_trip(Duration::from_millis(200));
    let import = Lockc::at(proxy.addr()).words("--no-discovery jobs import");
    let child = import.args([export(group, count)]).into_tokio().spawn();
    (proxy, child.expect("it runs"))
}

fn export(group: &Group, count: usize) -> PathBuf {
    let now = UNIX_EPOCH.elapsed().expect("a clock").as_secs();
    let record = |number| {
        let record = format!("job/.once/{number}");
        json!({"record": record, "at": now, "retained_seconds": 86_400})
    };
    let file = json!({"exported_at": now, "records": Vec::from_iter((0..count).map(record))});
    let path = group.path().join("records.json");
    fs::write(&path, file.to_string()).expect("a file");
    path
}

#[tokio::test]
async fn an_import_does_not_repeat_a_record_that_came_after_its_listing() {
    let group = with_records(Group::pair(), 0).await;
    let (_proxy, mut import) = import_from_afar(&group, 400).await;
    let clerk = group.clerk().await;
    let holders = async |key| {
        let record = clerk.show(format!("job/.once/{key}")).await;
        record.expect("answered").holders().count()
    };
    wait_until("it has begun", TIMEOUT, async || holders(0).await > 0).await;
    let run = Lockc::at(group.servers()).words("run --once 399 --remember 1d job -- true");
    assert_eq!(run.output().await.code, Some(0));
    assert!(import.wait().await.expect("it ends").success());
    assert_eq!(holders(399).await, 1);
}

#[tokio::test]
async fn a_distant_import_leaves_a_quota_of_sessions_to_other_clients() {
    let group = Group::pair();
    let policy = format!(
        "[[identity]]\nname = 'cron'\nuid = [{}]\nroles = ['cron']\n\
         [role.cron]\n'*' = ['lock', 'look']\n[quota.cron]\nsessions = 100\n",
        getuid().as_raw()
    );
    let file = group.path().join("access.toml");
    fs::write(&file, policy).expect("a file");
    let group = with_records(group.with(&[format!("--access={}", file.display())]), 0).await;
    let (_proxy, mut import) = import_from_afar(&group, 300).await;
    let mut most = 0;
    while import.try_wait().expect("a child").is_none() {
        let sessions = group.json(0, "/api/v1/status").await["servers"][0]["clients"].as_u64();
        most = most.max(sessions.expect("a number"));
        sleep(Duration::from_millis(50)).await;
    }
    assert!((32..70).contains(&most), "{most}");
}

#[tokio::test]
async fn the_timeout_limits_each_request_of_a_command() {
    let group = with_records(Group::pair(), 2_000).await;
    let proxy = Proxy::start(group.servers().addresses()[0].clone()).await;
    let proxy = proxy.expect("a proxy");
    proxy.set_round_trip(Duration::from_millis(600));
    let ls = Lockc::at(proxy.addr()).words("--no-discovery --timeout 2500ms ls");
    let ended = ls.output().await;
    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    assert_eq!(ended.stdout.matches("job/.once/").count(), 2_000);
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn each_server_finds_a_deadlock_beside_more_records_than_it_searches() {
    for group in [Group::pair(), Group::cluster()] {
        let group = with_records(group, 21_000).await;
        let (one, other) = (group.clerk().await, group.clerk().await);
        let _a = one.acquire("a").await.expect("it is free");
        let _b = other.acquire("b").await.expect("it is free");
        let _waits = (queue(&other, "a", 0).await, queue(&one, "b", 0).await);
        for server in 0..group.size() {
            let found = group.json(server, "/api/v1/deadlocks").await;
            assert_eq!(found["deadlocks"][0].as_array().map(Vec::len), Some(2));
            assert_eq!(found["truncated"], false);
        }
    }
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn records_take_no_more_memory_after_a_restart() {
    let mut group = Group::pair();
    group.start_all().await;
    let resident = |group: &Group| memory(group.process(1), "RssAnon");
    let empty = resident(&group);
    import(&group, 50_000).await;
    let before = resident(&group) - empty;
    group.terminate(1).await;
    let lockd = group.lockd(1);
    group.serve(1, lockd).await;
    let is_whole = async || group.get(0, "/whole").await;
    wait_until_whole(TIMEOUT, is_whole).await;
    let after = resident(&group) - empty;
    assert!(after < before * 11 / 10, "{before} KiB, then {after} KiB");
}
