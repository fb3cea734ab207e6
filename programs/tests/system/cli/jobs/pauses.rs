//! `lockc jobs pause` and `lockc jobs resume`.

use std::fs;

use futures::future::join;
use lockservice::testkit::wait_until;
use rustix::process::{Signal, getuid};

use super::{Ended, json_of, on_both_engines, output};
use crate::support::group::{Group, TIMEOUT};

const PAUSE: &str = "exec lockc jobs pause job --reason 'new schema' --session-name";
const FOREVER: u64 = 3_153_600_000;

#[tokio::test]
async fn a_pause_has_an_author_and_a_reason_after_a_failover_and_the_history_says_who_ended_it() {
    on_both_engines(async |group| {
        output(&group, &format!("{PAUSE} ops")).await;
        group.kill_leader().await;
        for command in ["show job", "ls", "why job", "jobs"] {
            let shown = output(&group, &format!("lockc {command}")).await;
            let has_time = shown.contains(" ago") || shown.contains(" UTC");
            let has_all = shown.contains("ops") && shown.contains(": new schema") && has_time;
            assert!(has_all && !shown.contains("lockservice pause"), "{shown}");
        }
        let refused = group.script("lockc run -n job -- true").await;
        refused.expect(1, "job was paused by ops ");
        let job = &json_of(&group, "lockc jobs --json").await["without_success"][0];
        assert_eq!(job["paused_by"]["pause"]["reason"], "new schema");
        assert_eq!(job["paused_by"]["retained_seconds"], FOREVER);

        let run = "lockc run -q --once 1 --remember 1d job -- echo ran";
        let waiting = group.start_script(run);
        group.has_waiters("job", 1).await;
        output(&group, "lockc jobs resume job --session-name eve").await;
        assert_eq!(Ended::of(waiting).await.expect(0, ""), "ran\n");
        let ended = &json_of(&group, "lockc history job --json").await["grants"][0];
        assert_eq!(ended["session_name"], "ops");
        assert_eq!(ended["reason"], "resumed by eve; paused for: new schema");

        output(&group, &format!("{PAUSE} ops")).await;
        output(
            &group,
            "lockc jobs resume job && lockc jobs check --failing",
        )
        .await;
    })
    .await;
}

#[tokio::test]
async fn a_pause_drains_shared_runs_and_one_that_loses_does_not_wait() {
    on_both_engines(async |group| {
        let mut running = group.start_script("lockc run -s job -- sh -c 'echo begun; cat'");
        running.line().await;
        let impatient = group.script(&format!("{PAUSE} ann -w 100ms")).await;
        impatient.expect(1, "not paused: job is held by");
        let mut interrupted = group.start_script(&format!("{PAUSE} bob"));
        group.has_waiters("job", 1).await;
        let winner = group.start_script(&format!("{PAUSE} ops"));
        group.has_waiters("job", 2).await;
        let loser = group.start_script(&format!("{PAUSE} eve"));
        group.has_waiters("job", 3).await;
        interrupted.send(Signal::TERM);
        assert_eq!(interrupted.exited().await.code(), Some(143));
        let late = group.script("lockc run -s -n -E 9 job -- true").await;
        assert_eq!(late.code, Some(9));

        Ended::of(running).await.expect(0, "");
        Ended::of(winner).await.expect(0, "");
        let said = "already paused: job was paused by ops ";
        Ended::of(loser).await.expect(1, said);
        group.script(&format!("{PAUSE} eve")).await.expect(1, said);
        assert_eq!(json_of(&group, "lockc show --json job").await["waiters"], 0);
    })
    .await;
}

#[tokio::test]
async fn resume_ends_an_unowned_lock_but_no_run_and_no_retention() {
    on_both_engines(async |group| {
        let mut running = group.start_script("lockc run run -- sh -c 'echo begun; cat'");
        running.line().await;
        let hold = "lockc run --at-least 1h --value 'paused: why' kept -- true; lockc lock job";
        output(&group, hold).await;
        for name in ["run", "kept", "free"] {
            let refused = group.script(&format!("lockc jobs resume {name}")).await;
            refused.expect(1, "nothing was resumed");
        }
        let second = group.script(&format!("{PAUSE} ops")).await;
        second.expect(1, "already paused");
        output(&group, "lockc jobs resume job && lockc show kept").await;
        output(&group, "lockc run -n job -- true").await;
        Ended::of(running).await.expect(0, "");
    })
    .await;
}

#[tokio::test]
async fn a_pause_with_a_time_ends_by_itself_and_leaves_its_reason() {
    on_both_engines(async |group| {
        output(&group, &format!("{PAUSE} ops --for 1s")).await;
        let has_ended = async || group.script("lockc show job").await.code == Some(1);
        wait_until("the pause has ended", TIMEOUT, has_ended).await;
        let history = output(&group, "lockc history").await;
        assert!(
            history.contains("retention_ended  (pause)  new schema"),
            "{history}"
        );
    })
    .await;
}

#[tokio::test]
async fn a_pause_keeps_its_author_and_time_through_an_import() {
    let (mut old, mut new) = (Group::cluster(), Group::pair());
    join(old.start_all(), new.start_all()).await;
    // This value is that of a pause from long before the import.
    let value = "lockservice pause until resumed, of 2020-01-01T00:00:00Z: why";
    let pause = format!("lockc run --session-name ops --at-least 1s --value '{value}' job -- true");
    let file = new.path().join("backup.json").display().to_string();
    output(&old, &format!("{pause} && lockc backup {file} 2>&1")).await;
    for outcome in ["imported", "already present"] {
        let imported = output(&new, &format!("lockc jobs import --locks {file}")).await;
        assert!(
            imported.contains(&format!("lock {outcome}: job")),
            "{imported}"
        );
    }
    let holder = &json_of(&new, "lockc show --json job").await["holders"][0];
    assert_eq!(holder["session_name"], "ops");
    assert_eq!(holder["pause"]["since"], 1_577_836_800);
    assert_eq!(holder["retained_seconds"], FOREVER);
}

#[tokio::test]
async fn bad_input_is_refused_before_any_server_is_asked() {
    let long = "x".repeat(901);
    for (words, said) in [
        ("job", "--reason"),
        ("job --reason ' '", "must not be empty"),
        (&format!("job --reason {long}"), "at most 900 bytes"),
        ("job --reason why --for 25h", "from a second to a day"),
        ("job --reason why --for 0", "from a second to a day"),
        ("job/.once/v1 --reason why", "pause its job, `job`"),
    ] {
        let pause = format!("lockc jobs pause {words}");
        Group::pair().script(&pause).await.expect(2, said);
    }
}

#[tokio::test]
async fn a_pause_needs_only_the_right_to_lock_and_its_end_the_right_to_break() {
    let group = Group::pair();
    let policy = format!(
        "[[identity]]\nname = 'app'\nuid = [{}]\nroles = ['app']\n[role.app]\n\
         job = ['lock', 'look']\nblind = ['lock']\nown = ['lock', 'look', 'break']",
        getuid().as_raw()
    );
    let file = group.path().join("access.toml");
    fs::write(&file, policy).expect("a file");
    let mut group = group.with(&[format!("--access={}", file.display())]);
    group.start_next().await;
    group.start_next().await;
    for (name, code, said) in [("job", 77, "break"), ("blind", 77, "look"), ("own", 0, "")] {
        output(&group, &format!("lockc jobs pause {name} --reason why")).await;
        let resumed = group.script(&format!("lockc jobs resume {name}")).await;
        resumed.expect(code, said);
    }
}
