//! Jobs that are rarer than daily.

use std::fs;

use lockservice::testkit::wait_until;

use crate::support::group::{Group, TIMEOUT};

const DAILY: &str = "--once today daily";
const WEEKLY: &str = "--once-per 7d --at 2031-04-05 weekly";
const MIGRATION: &str = "--once v42 --remember forever db/migrate";

/// Kills all members, and starts them with clocks that [`jump`] moves.
async fn restart(group: &mut Group) {
    group.kill_all();
    for member in 0..group.size() {
        let clock = group.path().join("clock.so");
        let lockd = group.lockd(member).env("LD_PRELOAD", clock.display());
        group.serve(member, lockd).await;
    }
    group.leader().await;
}

fn jump(group: &Group, clock: &str, days: usize) {
    let new = group.path().join("days");
    fs::write(&new, vec![0; days]).expect("it is written");
    fs::rename(new, group.path().join(clock)).expect("it is moved");
}

async fn runs(group: &Group, job: &str) -> bool {
    let script = format!("lockc run -q {job} -- echo runs");
    !group.script(&script).await.expect(0, "").is_empty()
}

async fn records(group: &Group, job: &str) -> String {
    let script = format!("lockc ls {job}/.once");
    group.script(&script).await.expect(0, "")
}

/// Lets days pass for the servers' timers, until the record of `job` has ended.
async fn outlive(group: &Group, job: &str, days: usize) {
    jump(group, "monotonic", days);
    let has_ended = async || !records(group, job).await.contains(job);
    wait_until("the record has ended", TIMEOUT, has_ended).await;
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_migration_and_a_weekly_job_run_once_across_restarts_and_jumps_of_the_clocks() {
    let mut group = Group::cluster();
    let source = include_str!("jumping_clock.c");
    fs::write(group.path().join("clock.c"), source).expect("it is written");
    let built = group.script("cc -shared -fPIC -o clock.so clock.c").await;
    built.expect(0, "");
    group.start_all().await;
    for job in [DAILY, WEEKLY, MIGRATION] {
        assert!(runs(&group, job).await, "{job}");
    }

    restart(&mut group).await;
    for days in [400, 0] {
        jump(&group, "wall", days);
        for job in [DAILY, WEEKLY, MIGRATION] {
            assert!(!runs(&group, job).await, "{job}");
        }
    }
    outlive(&group, "daily", 6).await;
    restart(&mut group).await;
    assert!(!runs(&group, WEEKLY).await && !runs(&group, MIGRATION).await);
    assert!(records(&group, "weekly").await.contains("7 days left"));

    outlive(&group, "weekly", 15).await;
    assert!(!runs(&group, "--once v42 db/migrate").await);
    assert!(records(&group, "db/migrate").await.contains("  forever"));
    let why = group.script("lockc why db/migrate").await.expect(0, "");
    let record = "db/migrate/.once/v42 skips runs for the same key or period forever";
    assert!(
        why.contains("Last success") && why.contains(record),
        "{why}"
    );

    let listed = group.lockc_json(&["ls", "--json", "db/migrate/.once"]);
    let token = &listed["locks"][0]["holders"][0]["token"];
    let forget = format!("lockc break db/migrate/.once/v42 --token {token} --reason again");
    group.script(&forget).await.expect(0, "");
    assert!(runs(&group, MIGRATION).await);
}
