//! Jobs that are rarer than daily.

use std::fs;

use lockservice::testkit::wait_until;
use lockservice_test_support::launch::Launch;

use crate::support::group::{Group, TIMEOUT};

const DAILY: &str = "--once today --remember 1d daily";
const WEEKLY: &str = "--once-per 7d --at 2031-04-05 weekly";
const MIGRATION: &str = "--once v42 --remember forever db/migrate";

/// Adds the clocks that [`jump`] moves.
async fn with_clocks(group: &Group, lockd: Launch) -> Launch {
    let clock = group.path().join("clock.so");
    if !clock.exists() {
        let source = include_str!("jumping_clock.c");
        fs::write(group.path().join("clock.c"), source).expect("it is written");
        let built = group.script("cc -shared -fPIC -o clock.so clock.c").await;
        built.expect(0, "");
    }
    lockd.env("LD_PRELOAD", clock.display())
}

async fn restart(group: &mut Group) {
    group.kill_all();
    for member in 0..group.size() {
        let lockd = with_clocks(group, group.lockd(member)).await;
        group.serve(member, lockd).await;
    }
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

async fn all_run(group: &Group, expected: bool) {
    for job in [DAILY, WEEKLY, MIGRATION] {
        assert_eq!(runs(group, job).await, expected, "{job}");
    }
}

/// On a lone primary: a cluster would take the jump for an outage, which does not count.
#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn as_days_pass_each_record_ends_in_its_turn_unless_it_is_kept_forever() {
    let mut group = Group::pair();
    let lockd = with_clocks(&group, group.lockd(0).args(["--alone"])).await;
    group.serve(0, lockd).await;
    all_run(&group, true).await;
    for (days, ended, kept) in [(13, "daily", WEEKLY), (15, "weekly", MIGRATION)] {
        jump(&group, "monotonic", days);
        let has_ended = async || !records(&group, ended).await.contains(ended);
        wait_until("the record has ended", TIMEOUT, has_ended).await;
        assert!(!runs(&group, kept).await, "{kept}");
    }
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_migration_and_a_weekly_job_run_once_across_restarts_and_jumps_of_the_clock() {
    let mut group = Group::cluster();
    group.start_all().await;
    all_run(&group, true).await;
    for days in [400, 0] {
        restart(&mut group).await;
        all_run(&group, false).await;
        jump(&group, "wall", days);
        all_run(&group, false).await;
    }
    assert!(records(&group, "weekly").await.contains("13 days left"));
    assert!(records(&group, "db/migrate").await.contains("  forever"));
    assert!(!runs(&group, "--once v42 --remember 1d db/migrate").await);
    let why = group.script("lockc why db/migrate").await.expect(0, "");
    let record = "db/migrate/.once/v42 skips runs for the same key or period forever";
    assert!(
        why.contains("Last success") && why.contains(record),
        "{why}"
    );

    let listed = group.lockc_json(&["ls", "--json", "db/migrate/.once"]);
    let token = &listed["locks"][0]["holders"][0]["token"];
    let forget =
        format!("lockc break --record db/migrate/.once/v42 --token {token} --reason again");
    group.script(&forget).await.expect(0, "");
    assert!(runs(&group, MIGRATION).await);
}
