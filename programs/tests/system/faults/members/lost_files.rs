//! The files of running members are deleted or damaged.

use std::fs;
use std::os::unix::fs::FileExt as _;

use futures::future::try_join_all;
use lockservice::Clerk;
use lockservice::testkit::wait_until;
use lockservice_test_support::launch::Launch;

use crate::support::group::{Group, TIMEOUT};
use crate::support::preload;

/// Writes more than a segment of the log, and with a memory limit, several snapshots.
async fn fill_log(clerk: &Clerk) {
    let name = "x".repeat(1_000);
    for _ in 0..70 {
        let calls = try_join_all((0..64).map(|_| clerk.unlock(&name)));
        calls.await.expect("the members serve");
    }
}

async fn check(group: &Group, member: usize) -> (Option<i32>, String) {
    let data_dir = group.data_dir(member).display().to_string();
    let options = [
        "--data-dir",
        &data_dir,
        "--listen",
        &group.addresses[member],
    ];
    let lockd = Launch::lockd(["check", "member"]).args(options);
    lockd.run(group.path()).await
}

async fn start() -> Group {
    let mut group = Group::cluster().with(&["--max-memory=40MiB".to_owned()]);
    group.start_all().await;
    group.lockc(&["lock", "held"]).assert().code(0);
    group
}

#[tokio::test]
async fn members_whose_directories_are_deleted_say_so_and_serve_until_they_are_saved() {
    let mut group = start().await;
    assert_eq!(check(&group, 0).await.0, Some(0));
    for member in 0..3 {
        fs::remove_dir_all(group.data_dir(member)).expect("it is there");
    }
    for member in 0..3 {
        group.logs(member, "run `lockc backup FILE`").await;
        let metrics = group.get(member, "/metrics").await.body;
        assert!(metrics.contains("\nlockd_data_at_risk 1"), "{metrics}");
    }
    let status = group.status();
    assert!(status["whole"] == false && status["serves"] == true);
    assert_eq!(group.get(0, "/whole").await.status, 503);
    // The rolling restart of the manual stops here.
    let (code, said) = check(&group, 0).await;
    assert!(code == Some(2) && said.contains("was deleted"), "{said}");

    fill_log(&group.clerk().await).await;
    group.assert_alive();
    let backup = group.lockc_json(&["backup", "-"]);
    assert_eq!(backup["unowned"][0], "held");
}

#[tokio::test]
async fn a_leader_with_a_damaged_snapshot_fails_its_check_and_rewrites_it_for_a_new_member() {
    let mut group = start().await;
    let transfer = ["members", "transfer", &group.addresses[0]];
    group.lockc(&transfer).assert().code(0);
    fill_log(&group.clerk().await).await;
    // The last snapshot may still be replaced, so the damage is repeated until it stays.
    wait_until("the check finds the damage", TIMEOUT, async || {
        damage_snapshots(&group);
        let (code, said) = check(&group, 0).await;
        code == Some(2) && said.contains("is damaged at byte") && said.contains("lockd restore")
    })
    .await;

    let lost = group.addresses[2].clone();
    group.lockc(&["members", "remove", &lost]).assert().code(0);
    group.kill(2);
    fs::remove_dir_all(group.data_dir(2)).expect("it is there");
    let lockd = group.lockd(2);
    group.serve(2, lockd).await;
    group.lockc(&["members", "add", &lost]).assert().code(0);
    group.wait_until_whole();
    assert_eq!(check(&group, 0).await.0, Some(0));
    let metrics = group.get(0, "/metrics").await.body;
    assert!(metrics.contains("\nlockd_snapshot_read_errors_total 1"));
    let file = format!("{}/snapshot-", group.data_dir(0).display());
    assert!(group.log(0).contains(&file), "{}", group.log(0));
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
async fn members_find_damage_by_themselves_rewrite_a_snapshot_and_report_a_log() {
    let mut group = Group::cluster();
    let source = concat!(
        "#define _GNU_SOURCE\n",
        include_str!("../../cli/jobs/jumping_clock.c"),
        include_str!("futex_deadlines.c")
    );
    let library = preload::compile(&group, source);
    for member in 0..3 {
        let lockd = group.bootstrapping(member).args(["--max-memory=40MiB"]);
        group.serve(member, lockd.env("LD_PRELOAD", &library)).await;
    }
    group.wait_until_whole();
    let clerk = group.clerk().await;
    fill_log(&clerk).await;
    clerk.close().await;
    wait_until("both checks find the damage", TIMEOUT, async || {
        damage_snapshots(&group);
        damage_logs(&group, 1);
        check(&group, 0).await.0 == Some(2) && check(&group, 1).await.0 == Some(2)
    })
    .await;
    group.wait_until_whole();

    fs::write(group.path().join("monotonic"), "1").expect("a day passes");
    group.logs(0, "a new snapshot has replaced").await;
    group.logs(1, "would not survive a restart").await;
    assert_eq!(check(&group, 0).await.0, Some(0));
    let status = group.wait_for_status("the members serve", |it| it["serves"] == true);
    assert_eq!(status["whole"], false);
    assert!(group.log(1).contains("/log-") && !group.log(2).contains("damaged"));
}

/// Overwrites some bytes of the first frame of each segment.
fn damage_logs(group: &Group, member: usize) {
    let entries = fs::read_dir(group.data_dir(member)).expect("a directory");
    for entry in entries.flatten() {
        let is_segment = entry.file_name().to_string_lossy().starts_with("log-");
        if is_segment && let Ok(file) = fs::File::options().write(true).open(entry.path()) {
            file.write_at(b"damage", 30).expect("it is written");
        }
    }
}

/// Overwrites some bytes of the last chunk, so the beginning of the file stays intact.
fn damage_snapshots(group: &Group) {
    for entry in fs::read_dir(group.data_dir(0))
        .expect("a directory")
        .flatten()
    {
        let is_snapshot = entry.file_name().to_string_lossy().starts_with("snapshot-");
        if is_snapshot && let Ok(file) = fs::File::options().write(true).open(entry.path()) {
            let size = file.metadata().expect("it is open").len();
            file.write_at(b"damage", size - 48).expect("it is written");
        }
    }
}
