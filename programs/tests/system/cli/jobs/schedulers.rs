//! The recipes for jobs, in the situations that a scheduler brings about.

use std::fs;
use std::time::Duration;

use futures::future::join_all;
use lockservice::testkit::wait_until;
use lockservice_test_support::skip::skip_without_root;
use rustix::process::Signal;

use super::{Ended, on_both_engines, recipe};
use crate::support::group::{Group, TIMEOUT};
use crate::support::lockc::LOCKC;
use crate::support::program::Program;
use crate::support::succeeds;

/// Returns the command of a crontab's line with that schedule, without the loading of its
/// variables, which `scripts/check-packages` tests.
fn cron_command<'a>(line: &'a str, schedule: &str) -> Option<&'a str> {
    line.strip_prefix(schedule)?
        .strip_prefix("  set -a; . /etc/lockc/env;")
}

/// The command of the hourly job, with `ours` in place of `written`.
fn hourly(written: &str, ours: &str) -> String {
    let mut lines = recipe("A cron job on several machines").lines();
    let command = lines.find_map(|it| cron_command(it, "0 * * * *"));
    let command = command.expect("an hourly job");
    assert!(command.contains(written), "{command}");
    format!("exec {}", command.replace(written, ours))
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_period_can_be_chosen_and_a_slow_job_builds_no_backlog() {
    on_both_engines(async |group| {
        group.install("report", "echo $LOCK_PERIOD; cat").await;
        let at = |time| hourly("1h", &format!("1h --at {time}"));
        let mut slow = group.start_script(&at("1970-01-01T04:00:00+02:00"));
        assert_eq!(slow.line().await, "7200");
        let next = group.script(&hourly("-w 50m", "-w 0.1")).await;
        next.expect(1, "not run: reports/hourly ");
        Ended::of(slow).await.expect(0, "");
        assert_eq!(group.script(&at("@10799")).await.expect(0, ""), "");
        assert_eq!(group.script(&at("@7199")).await.expect(0, ""), "3600\n");

        let unexpanded = group.script("lockc run -q --once '$(date +%F)' --remember 1d a -- true");
        unexpanded.await.expect(0, "no shell has expanded it");
    })
    .await;
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn standbys_take_over_after_an_outage_that_outlasts_their_lease_and_timeout() {
    let mut group = Group::cluster();
    group.start_all().await;
    group.install("report", "echo ran >> runs").await;
    let brief = "lockc run --lease 5s --timeout 5s";
    let plain = |words: &str| format!("exec {brief} {words} reports/hourly -- true");
    let job = hourly("1h", "1h --at 2021-04-05").replace("lockc run", brief);
    let holder = group.script("lockc lock reports/hourly").await;
    holder.expect(0, "");
    let standbys = [job.clone(), plain("-w 1h")].map(|it| group.start_script(&it));
    let impatient = group.start_script(&plain(""));
    group.has_waiters("reports/hourly", 3).await;
    // The servers list a waiter before their reply has reached it, and a plain request needs that
    // reply to outlast an outage. A call that has outlasted its timeout has had it.
    tokio::time::sleep(Duration::from_secs(5)).await;

    let signal_all = |signal| (0..group.size()).for_each(|it| group.signal(it, signal));
    signal_all(Signal::STOP);
    let late = group.start_script(&job);
    Ended::of(impatient).await.expect(69, "no server answered");
    let limited = group.script(&plain("--once key --remember 1d -w 2")).await;
    limited.expect(69, "no server answered");
    signal_all(Signal::CONT);

    let is_unlocked = async || group.script("lockc unlock reports/hourly").await.code == Some(0);
    wait_until("the lock is free", TIMEOUT, is_unlocked).await;
    for waiter in standbys.into_iter().chain([late]) {
        let ended = Ended::of(waiter).await;
        assert_eq!(ended.code, Some(0), "{ended:?}");
        assert!(
            ended.err.lines().all(|it| it.contains("still trying")),
            "{ended:?}"
        );
    }
    let runs = fs::read_to_string(group.path().join("runs"));
    assert_eq!(runs.expect("it has run"), "ran\n");
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn only_a_timeout_that_was_set_ends_the_wait_for_a_record() {
    on_both_engines(async |group| {
        let start = |name: &str| {
            let run = "unset LOCK_TIMEOUT; exec lockc run -q --lease 5s --once key --remember 1d";
            group.start_script(&format!("{run} {name} -- sh -c 'echo begun; cat'"))
        };
        let mut patient = start("a");
        // This timeout outlasts the default one, which must not end the other job's wait.
        let mut limited = start("--timeout 13s b");
        assert_eq!(patient.line().await, "begun");
        assert_eq!(limited.line().await, "begun");
        (0..group.size()).for_each(|it| group.signal(it, Signal::STOP));
        patient.close_stdin();
        Ended::of(limited)
            .await
            .expect(75, "before the success was recorded");
        patient.send(Signal::TERM);
        let ended = Ended::of(patient).await;
        assert!(
            ended.err.contains("its record was not confirmed"),
            "{ended:?}"
        );
    })
    .await;
}

#[tokio::test]
async fn replicas_migrate_once_and_again_after_a_rollback() {
    on_both_engines(async |group| {
        let tool =
            "mkdir running && { [ -e schema ] || echo migrated; touch schema; rmdir running; }";
        group.install("migrate", tool).await;
        for _ in 0..2 {
            let replicas = join_all([(); 3].map(|()| group.script(recipe("A migration")))).await;
            assert!(replicas.iter().all(|it| it.code == Some(0)), "{replicas:?}");
            let printed: String = replicas.into_iter().map(|it| it.out).collect();
            assert_eq!(printed, "migrated\n");
            fs::remove_file(group.path().join("schema")).expect("it has migrated");
        }
    })
    .await;
}

#[tokio::test]
async fn the_line_for_sudo_keeps_the_servers_and_runs_the_job_as_its_user() {
    if !succeeds(&["sudo", "-n", "runuser", "-u", "nobody", "--", "true"]) {
        return skip_without_root("it needs root and sudo, to run a job as another user");
    }
    let page = include_str!("../../../../../docs/processes.md");
    let mut blocks = page.split("```").filter_map(|it| it.strip_prefix("sh\n"));
    let line = blocks.find(|it| it.starts_with("sudo "));
    // sudo has a search path of its own.
    let line = line.expect("a line for sudo").replace("lockc", LOCKC);
    let line = line.replace("-u app -- ./job", "-u nobody -- id -un");
    on_both_engines(async |group| {
        assert_eq!(group.script(&line).await.expect(0, ""), "nobody\n");
        group.script("lockc lock jobs/worker").await.expect(0, "");
        let beside = group.script(&line.replace(" run ", " run -n ")).await;
        assert_eq!((beside.code, beside.out.as_str()), (Some(1), ""));
    })
    .await;
}

/// The commands of all recipes for jobs, without the syntax of a scheduler around them.
fn commands_of_recipes() -> Vec<String> {
    let headings = [
        "A cron job on several machines",
        "A systemd timer",
        "A Kubernetes CronJob",
        "A script that runs once",
    ];
    let text = headings.map(recipe).concat();
    let text = text.replace("\\\n", "").replace(",\n", ", ");
    let text = text.replace(", ", " ").replace(']', "");
    let text = text.replace("/usr/local/bin/", "./");
    let commands = text.lines().filter_map(|it| it.split_once("lockc run "));
    let script = |(_, rest)| format!("unset LOCK_TIMEOUT; exec lockc run {rest}");
    commands.map(script).collect()
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn each_recipe_runs_once_through_an_outage_at_its_start_and_one_at_its_end() {
    let commands = commands_of_recipes();
    assert_eq!(commands.len(), 5);
    on_both_engines(async |group| {
        for work in ["report", "backfill"] {
            group.install(work, "echo run$LOCK_PERIOD; cat").await;
        }
        let signal_all = |signal| (0..group.size()).for_each(|it| group.signal(it, signal));
        let end_outage = async || {
            // The outage outlasts the default timeout and lease.
            let control = group.script("lockc --timeout 13s run a -- true").await;
            control.expect(69, "no server answered");
            signal_all(Signal::CONT);
        };

        signal_all(Signal::STOP);
        let mut jobs: Vec<_> = commands.iter().map(|it| group.start_script(it)).collect();
        end_outage().await;
        let runs = join_all(jobs.iter_mut().map(Program::line)).await;

        group.leader().await;
        signal_all(Signal::STOP);
        jobs.iter_mut().for_each(Program::close_stdin);
        end_outage().await;
        for ((job, run), command) in jobs.into_iter().zip(runs).zip(&commands) {
            Ended::of(job).await.expect(0, "waiting for a server");
            let again = group.script(command).await;
            assert_eq!(again.code, Some(0), "{again:?}");
            // The next period may have begun meanwhile.
            assert_ne!(again.out.trim(), run);
        }
    })
    .await;
}

#[tokio::test]
async fn a_job_that_finds_no_server_warns_once_and_keeps_trying() {
    let group = Group::pair();
    let job = hourly("-w 50m", "-w 4s --timeout 0.1");
    let ended = group.script(&job).await;
    assert_eq!(ended.err.matches("warning").count(), 1, "{ended:?}");
    ended.expect(69, "warning: still trying: no server answered");
}

#[tokio::test]
async fn two_jobs_under_a_common_lock_both_run_but_never_together() {
    on_both_engines(async |group| {
        group.install("dump", "echo $1; cat").await;
        let recipe = recipe("Jobs that must not overlap").replace("\\\n", "");
        let recipe = recipe.replace("--once-per", "--at 2021-04-04 --once-per");
        let mut jobs = recipe.lines().map(|line| group.start_script(line));
        let mut first = jobs.next().expect("a job");
        assert_eq!(first.line().await, "--changes");
        let second = jobs.next().expect("another job");
        group.has_waiters("backup/disk", 1).await;
        Ended::of(first).await.expect(0, "");
        assert_eq!(Ended::of(second).await.expect(0, ""), "--full\n");
    })
    .await;
}

#[tokio::test]
async fn a_failed_or_skipped_start_leaves_the_backup_alone() {
    on_both_engines(async |group| {
        group.install("dump", "echo rows; test -e healthy").await;
        let job = recipe("Pipes and redirections");
        let on = |day: &str| job.replace("--once-per", &format!("--at {day} --once-per"));
        let backup = async || group.script("gzip -dc backup.gz").await.expect(0, "");

        let first = format!("touch healthy; {}", on("2021-04-05"));
        group.script(&first).await.expect(0, "");
        let skipped = format!("rm healthy; {}", on("2021-04-05"));
        group.script(&skipped).await.expect(0, "");
        assert_eq!(backup().await, "rows\n");
        assert_eq!(group.script(&on("2021-04-06")).await.code, Some(1));
        assert_eq!(backup().await, "rows\n");
    })
    .await;
}

/// The command of the job that starts often, in a period that cannot end during a test.
fn frequent_job() -> String {
    let command = cron_command(recipe("Catch up on a missed run"), "*/10 * * * *");
    let command = command.expect("a line of a crontab");
    command.replace("--once-per", "--at 2021-04-05 --once-per")
}

#[tokio::test]
async fn frequent_starts_repeat_a_failed_run_and_are_otherwise_silent() {
    on_both_engines(async |group| {
        group.install("report", "echo ran; read verdict").await;
        let job = frequent_job();
        assert_eq!(group.script(&job).await.out, "ran\n");
        let mut running = group.start_script(&job);
        assert_eq!(running.line().await, "ran");
        assert_eq!(group.script(&job).await.expect(0, ""), "");
        running.tell("succeed").await;
        Ended::of(running).await.expect(0, "");
        assert_eq!(group.script(&job).await.expect(0, ""), "");
    })
    .await;
}

#[tokio::test]
async fn a_paused_job_does_not_run_and_stays_paused_after_failed_maintenance() {
    on_both_engines(async |group| {
        group.install("report", "echo ran").await;
        group
            .install("maintenance", "echo begun; read verdict")
            .await;
        let run = async || group.script(&frequent_job()).await.expect(0, "");
        let pause = recipe("Pause a job");

        assert!(group.script(pause).await.expect(1, "").ends_with("begun\n"));
        assert_eq!(run().await, "");
        assert_eq!(group.script(pause).await.expect(1, "new schema"), "");
        let resumed = group.script("lockc jobs resume reports/daily").await;
        resumed.expect(0, "");
        let mut maintenance = group.start_script(pause);
        maintenance.tell("succeed").await;
        Ended::of(maintenance).await.expect(0, "");
        assert_eq!(run().await, "ran\n");
    })
    .await;
}

#[tokio::test]
async fn the_candidate_of_the_manual_campaigns_again_after_a_loss() {
    let mut page = include_str!("../../../../../docs/cli.md").lines();
    let candidate = page.find(|line| line.starts_with("until lockc run"));
    on_both_engines(async |group| {
        group.install("db", "echo $LOCK_TOKEN; exec cat").await;
        let mut candidate = group.start_script(candidate.expect("a loop"));
        let term = candidate.line().await;
        let depose = format!("lockc break db/leader --token {term} --reason test");
        group.script(&depose).await.expect(0, "");
        assert_ne!(candidate.line().await, term);
        Ended::of(candidate).await.expect(0, "the lock was lost");
    })
    .await;
}
