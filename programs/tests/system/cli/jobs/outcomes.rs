//! How each run ended, in `lockc jobs`, its alarms and the history.

use std::fs;

use futures::future::join;
use lockservice::testkit::wait_until;
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{Ended, json_of, on_both_engines, output, recipe};
use crate::support::group::{Group, TIMEOUT};

const RUN: &str = "lockc run -q --session-name ann --remember 1d --once";

/// Lets a job run until `lockc` gets `signal`.
async fn interrupt(group: &Group, words: &str, signal: Signal) {
    let script = format!("exec {RUN} {words} -- sh -c 'echo begun; exec sleep 600'");
    let mut job = group.start_script(&script);
    job.line().await;
    job.send(signal);
    job.exited().await;
}

#[tokio::test]
async fn the_table_tells_each_end_of_a_run_apart_after_a_failover() {
    on_both_engines(async |group| {
        let runs = format!(
            "{RUN} 1 exit -- true; {RUN} 2 exit -- sh -c 'exit 3'
            {RUN} 1 never -- false
            {RUN} 1 hung --at-most 100ms -- sleep 600
            {RUN} 1 mended -- false; {RUN} 1 mended -- true
            {RUN} 1 killed -- sh -c 'kill -KILL $$'
            {RUN} 1 machine -- true
            lockc run no-job -- sh -c 'exit 4'"
        );
        assert_eq!(group.script(&runs).await.code, Some(4));
        interrupt(&group, "1 stopped", Signal::TERM).await;
        interrupt(&group, "2 machine --lease 5s", Signal::KILL).await;
        let has_expired = async || group.script("lockc show machine").await.code == Some(1);
        wait_until("the lease has ended", TIMEOUT, has_expired).await;
        let leader = group.leader().await;
        group.kill_leader().await;

        let table = "lockc jobs | sed -E 's/[0-9]+ (second|minute)s? ago/now/g; s/  +/|/g'";
        let expected = "JOB|LAST SUCCESS|BY|FOR|LAST RUN|RUNNING|WAITING\n\
                        exit|now|ann|1|exit 3|-|-\n\
                        hung|-|-|-|at_most|-|-\n\
                        killed|-|-|-|signal 9|-|-\n\
                        machine|now|ann|1|expired|-|-\n\
                        mended|now|ann|1|ok|-|-\n\
                        never|-|-|-|exit 1|-|-\n\
                        stopped|-|-|-|stopped|-|-\n";
        let printed = output(&group, table).await;
        let note = "\nexit: its last run failed (exit 3) now, by ann\n";
        assert!(
            printed.starts_with(&format!("{expected}{note}")),
            "{printed}"
        );
        let printed = json_of(&group, "lockc jobs --json").await;
        let of_page = group.json((leader + 1) % 2, "/api/v1/jobs").await;
        for listed in [printed, of_page] {
            assert_eq!(listed["jobs"][0]["last_run"]["exit_code"], 3);
            let mut jobs = listed["jobs"].as_array().expect("a list").iter();
            assert!(jobs.all(|it| it["last_success"]["at"].is_u64()));
            assert_eq!(listed["without_success"][1]["last_run"]["signal"], 9);
        }
        let alarm = group.script(recipe("One alarm for all jobs")).await;
        let alarm = alarm.expect(1, "");
        let named: Vec<_> = alarm
            .lines()
            .filter_map(|it| it.split(':').next())
            .collect();
        assert_eq!(
            named,
            ["exit", "hung", "killed", "machine", "never", "stopped"]
        );
        let plain = &json_of(&group, "lockc history no-job --json").await["grants"][0];
        let shown = json!([
            plain["end"],
            plain["outcome"],
            plain["exit_code"],
            plain["is_job"]
        ]);
        assert_eq!(shown, json!(["released", "failed", 4, null]));
        assert!(output(&group, "lockc why no-job").await.contains("exit 4"));
    })
    .await;
}

#[tokio::test]
async fn a_waiter_that_finds_its_job_done_reports_no_run() {
    on_both_engines(async |group| {
        let mut first = group.start_script(&format!("{RUN} 1 job -- sh -c 'echo begun; cat'"));
        first.line().await;
        let skipped = group.start_script(&format!("{RUN} 1 job -- false"));
        group.has_waiters("job", 1).await;
        Ended::of(first).await.expect(0, "");
        Ended::of(skipped).await.expect(0, "");
        let grants = &json_of(&group, "lockc history job --json").await["grants"];
        assert_eq!(grants[0]["outcome"], "succeeded");
        assert!(grants[1]["end"] == "released" && grants[1]["outcome"].is_null());
        let quiet = output(&group, "lockc jobs check --failing").await;
        assert!(quiet.starts_with("No job's last run has failed"), "{quiet}");
    })
    .await;
}

#[tokio::test]
async fn the_monitor_says_why_a_job_is_overdue() {
    on_both_engines(async |group| {
        let says = async |cause: &str| {
            for due in ["--within 1h", "--once-per 1h --grace 1s"] {
                let check = format!("lockc jobs check job {due}");
                let said = group.script(&check).await.expect(1, "");
                assert!(said.contains(cause), "{said}");
            }
        };
        output(&group, &format!("{RUN} 1 job2 -- false || true")).await;
        says("; no run was seen since").await;
        let script = format!("{RUN} 1 job -- sh -c 'echo begun; cat; exit 3'");
        let mut running = group.start_script(&script);
        running.line().await;
        says("; it is still running, by ann, which began").await;
        Ended::of(running).await.expect(3, "");
        says("; its last run failed (exit 3) ").await;
        output(
            &group,
            "lockc jobs pause job --reason why --session-name ops",
        )
        .await;
        says("; it was paused by ops ").await;
    })
    .await;
}

#[tokio::test]
async fn the_history_log_of_each_server_has_the_outcome() {
    let test = async |group: Group| {
        let log = group.path().join("history-{}").display().to_string();
        let mut group = group.with(&["--history-log".to_owned(), log]);
        group.start_all().await;
        let hangs = format!("{RUN} 1 job -- false; {RUN} 1 job --at-most 100ms -- sleep 600");
        group.script(&hangs).await.expect(75, "--at-most");
        let are_logged = async || {
            let files = fs::read_dir(group.path()).expect("a directory").flatten();
            let logs = files.filter(|it| it.file_name().to_string_lossy().starts_with("history-"));
            let logs = logs.map(|it| fs::read_to_string(it.path()).expect("text"));
            let outcome =
                |line: &str| Some(serde_json::from_str::<Value>(line).ok()?["outcome"].take());
            let logs: Vec<_> = logs.collect();
            let has_both = |it: &&String| {
                let outcomes = it.lines().filter_map(outcome);
                outcomes.eq(["failed", "at_most"])
            };
            logs.iter().filter(has_both).count() == group.size()
        };
        wait_until("each server has logged both runs", TIMEOUT, are_logged).await;
    };
    join(test(Group::pair()), test(Group::cluster())).await;
}
