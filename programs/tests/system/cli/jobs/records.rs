//! `lockc jobs`, and the same table in the admin API.

use std::fs;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::time::SystemTime;

use lockservice::testkit::wait_until;
use lockservice::types::UnixTime;
use rustix::process::getuid;
use serde_json::{Value, json};

use super::{Ended, json_of, on_both_engines, output, recipe};
use crate::support::group::{Group, TIMEOUT};
use crate::support::lockc::Lockc;

const IMPORT: &str = "lockc jobs import saved.json";
const HOUR: u64 = 3_600;
const FOREVER: u64 = 3_153_600_000;

fn now() -> u64 {
    UnixTime::from(SystemTime::now()).0
}

fn record(name: &str, at: u64, left: u64) -> Value {
    json!({"record": name, "at": at, "session_name": "ann", "retained_seconds": left})
}

/// Writes the file of [`IMPORT`], and returns its text.
fn save(group: &Group, at: u64, records: impl IntoIterator<Item = Value>) -> String {
    let file = json!({"exported_at": at, "records": Value::from_iter(records)});
    let text = format!("{file:#}");
    fs::write(group.path().join("saved.json"), &text).expect("a file");
    text
}

#[tokio::test]
async fn a_row_has_the_last_success_of_a_job_and_who_runs_and_waits() {
    on_both_engines(async |group| {
        let done = "export LOCK_SESSION_NAME=ann
            lockc run -q --once v9 --remember 1d db/a -- true
            lockc run -q --once v10 --remember 1d db/a -- true
            lockc run -q --once v11 --remember 1d db/a -- false
            lockc run --at-least 1h db/no-job -- true
            lockc run -q --once-per 1h --at @7200 db/b -- true
            lockc run --at-least 1h db/b -- true
            lockc run -q --once k --remember 1d other -- true";
        output(&group, done).await;
        let start = |who| {
            let job = "--once v11 --remember 1d db/a";
            let run = format!("exec lockc run -q --session-name {who} {job}");
            group.start_script(&format!("{run} -- sh -c 'echo {who}; cat'"))
        };
        let mut running = start("bob");
        running.line().await;
        let waiting = start("eve");
        group.has_waiters("db/a", 1).await;

        let table = "lockc jobs --prefix db/ | sed -E 's/[0-9]+ seconds? ago/now/g; s/  +/|/g'";
        let expected = "JOB|LAST SUCCESS|BY|FOR|LAST RUN|RUNNING|WAITING\n\
                        db/a|now|ann|v10|exit 1|bob|eve\n\
                        db/b|now|ann|1h from 1970-01-01T02:00:00Z|ok|-|-\n\n\
                        db/a: its last run failed (exit 1) now, by ann\n";
        assert_eq!(output(&group, table).await, expected);
        let printed = json_of(&group, "lockc jobs --json --prefix db/").await;
        for listed in [printed, group.json(1, "/api/v1/jobs?prefix=db/").await] {
            let jobs = &listed["jobs"];
            assert_eq!(jobs[0]["last_success"]["key"], "v10");
            assert_eq!(jobs[0]["running"][0]["session_name"], "bob");
            assert_eq!(jobs[0]["queue"][0]["session_name"], "eve");
            assert_eq!(jobs[1]["last_success"]["period"], 7_200);
            assert!(jobs[1]["paused"].is_null());
            assert!(jobs[2].is_null() && listed["truncated"].is_null());
        }
        output(&group, "lockc lock other").await;
        let paused = output(&group, &table.replace("db/", "other")).await;
        let expected = "|k|ok|(paused)|-\n\n\
                        other: it was paused by an unowned lock\n\
                        A paused job does not run until `lockc jobs resume JOB`.\n";
        assert!(paused.ends_with(expected), "{paused}");
        let printed = json_of(&group, "lockc jobs --json --prefix other").await;
        assert_eq!(printed["jobs"][0]["paused"], true);
        let below = json_of(&group, "lockc jobs --json --prefix db/a/").await;
        assert_eq!(below["jobs"], json!([]));
        let offered = output(&group, "lockc __complete -- jobs check db").await;
        assert_eq!(offered, "words\ndb/a\ndb/b\n");

        // An import neither waits for the running job, nor keeps it from recording its success.
        save(&group, now(), [record("db/a/.once/v11", 5, HOUR)]);
        assert!(output(&group, IMPORT).await.contains("1 imported"));
        Ended::of(running).await.expect(0, "");
        assert_eq!(Ended::of(waiting).await.expect(0, ""), "");
        assert!(
            output(&group, table)
                .await
                .contains("db/a|now|bob|v11|ok|-|-")
        );
    })
    .await;
}

#[tokio::test]
async fn the_monitor_passes_only_after_a_recent_success_even_if_its_record_has_ended() {
    let monitor = "lockc jobs check reports/hourly --within 90m";
    on_both_engines(async |group| {
        let others = "lockc run -q --once-per 1h reports/hourly -- false
            lockc run -q --once-per 1h reports/hourly/.once-more -- true";
        output(&group, others).await;
        let alarm = async || group.script(monitor).await.expect(1, "");
        assert!(alarm().await.contains("no success"));
        for (at, verdict) in [(now() + 9 * HOUR, "future"), (now() - 5_401, "overdue")] {
            let name = format!("reports/hourly/.once/{verdict}");
            save(&group, now(), [record(&name, at, HOUR)]);
            output(&group, IMPORT).await;
            assert!(alarm().await.contains(verdict));
        }
        // The file is dated ahead, so that its short records cannot expire before the import.
        let names = ["reports/hourly/.once/k", "ended/.once/k"];
        save(
            &group,
            now() + HOUR,
            names.map(|it| record(it, now() - HOUR, 4)),
        );
        output(&group, IMPORT).await;
        output(&group, monitor).await;
        let have_ended = async || {
            let locks = group.json(0, "/api/v1/locks").await;
            !locks.to_string().contains(".once/k")
        };
        wait_until("the records have ended", TIMEOUT, have_ended).await;
        assert!(output(&group, monitor).await.contains("minutes ago"));
        assert!(output(&group, "lockc jobs").await.contains("\nended "));
        let listed = group.json(0, "/api/v1/jobs").await;
        assert_eq!(listed["jobs"][0]["name"], "ended");
    })
    .await;
}

#[tokio::test]
async fn the_monitor_of_a_schedule_passes_after_the_due_run_and_not_after_a_backfill() {
    let mut readme = include_str!("../../../../../README.md").split("\n\n");
    let weekdays = readme.find_map(|it| it.split_once("lockc run --once-per"));
    let weekdays = weekdays.expect("a job").1;
    let hourly = "lockc jobs check hourly --once-per 1h --grace 10m";
    on_both_engines(async |group| {
        group.install("report", "true").await;
        for (job, monitor) in [
            (weekdays, recipe("A monitor for a job")),
            ("1h hourly -- true", hourly),
        ] {
            let alarm = async || group.script(monitor).await.expect(1, "");
            assert!(alarm().await.contains("has no success"));
            output(&group, &format!("lockc run -q --at -7d --once-per {job}")).await;
            assert!(alarm().await.contains("the last record is"));
            // A start in the last minute of a period would count for the next one.
            output(&group, &format!("lockc run -q --at -2m --once-per {job}")).await;
            assert!(output(&group, monitor).await.contains("succeeded"));
        }
        for (words, said) in [
            ("--once-per 1h", "--grace"),
            (
                "--once-per 1h --grace 1m --time-zone UTC",
                "requires a schedule",
            ),
            ("--once-per 0s --grace 1m", "period"),
            ("--within 1h --grace 1m", "cannot be used with"),
        ] {
            let check = format!("lockc jobs check hourly {words}");
            group.script(&check).await.expect(2, said);
        }
    })
    .await;
}

#[tokio::test]
async fn the_list_warns_of_a_job_with_records_of_a_schedule_and_a_duration() {
    on_both_engines(async |group| {
        let apart = "lockc run -q --once-per 1h a -- true
            lockc run -q --once v1 --remember 1d a -- true
            lockc run -q --once-per @hourly b -- true; lockc jobs";
        output(&group, apart).await;
        let mixed = group.script("lockc run -q --once-per @hourly a -- true; lockc jobs");
        mixed.await.expect(0, "a has records of both");
    })
    .await;
}

#[tokio::test]
async fn without_servers_each_command_exits_with_69_and_an_export_is_empty() {
    let group = Group::pair();
    save(&group, now(), [record("a/.once/k", 5, HOUR)]);
    for command in [
        "lockc jobs",
        "lockc jobs export",
        recipe("A monitor for a job"),
        IMPORT,
    ] {
        let ended = group.script(&format!("LOCK_TIMEOUT=0.1 {command}")).await;
        assert_eq!(ended.expect(69, "no server").is_empty(), command != IMPORT);
    }
    let ignored = group.script("lockc jobs --prefix a export").await;
    ignored.expect(2, "without a command");
}

#[tokio::test]
async fn an_import_keeps_times_and_lifetimes_and_completes_one_that_was_killed() {
    on_both_engines(async |group| {
        let lifetimes = [
            ("a", 2 * HOUR),
            ("b", 500 * HOUR),
            ("c", FOREVER),
            ("d", 60),
        ];
        let records = lifetimes.map(|(job, left)| record(&format!("{job}/.once/k"), 5, left));
        save(&group, now() - HOUR, records);
        // A killed import leaves this: a record that is held, and not retained.
        let killed = group.clerk().await;
        let held = killed.request("a/.once/k").shared().acquire().await;
        let summary = "4 records: 3 imported, 0 already present, 1 expired\n";
        assert_eq!(output(&group, IMPORT).await, summary);
        held.expect("a grant").release().await.expect("an answer");
        for source in ["cat saved.json", "lockc jobs export", "lockc ls --json"] {
            let again = output(&group, &format!("{source} | lockc jobs import -")).await;
            assert!(again.contains("0 imported, 3 already present"), "{again}");
        }

        let export = json_of(&group, "lockc jobs export").await;
        for (index, expected) in [HOUR, 499 * HOUR, FOREVER].into_iter().enumerate() {
            let found = &export["records"][index];
            let left = found["retained_seconds"].as_u64().expect("a time");
            assert!(left.abs_diff(expected) < 600, "{found}");
            assert!(
                found["at"] == 5 && found["session_name"] == "ann",
                "{found}"
            );
        }
        let why = json_of(&group, "lockc why --json c").await;
        assert_eq!(why["last_success"], record("c/.once/k", 5, FOREVER));
        let run =
            "for job in a b c d; do lockc run -q --once k --remember 1d $job -- echo $job; done";
        assert_eq!(output(&group, run).await, "d\n");

        save(&group, now(), [record("a/.once/k", 6, HOUR)]);
        assert!(output(&group, IMPORT).await.contains("1 imported"));
    })
    .await;
}

#[tokio::test]
async fn a_bad_file_changes_nothing_and_one_from_windows_is_read() {
    let mut group = Group::pair();
    group.start_all().await;
    let text = save(&group, now(), [record("ü/.once/k", 5, HOUR)]);
    let path = group.path().join("saved.json");
    let file = fs::File::options().write(true).open(&path).expect("a file");
    for (length, cause) in [
        ((256 << 20) + 1, "larger than 256 MiB"),
        (text.len() as u64 - 1, "cut off"),
        (0, "empty"),
    ] {
        file.set_len(length).expect("it is ours");
        group.script(IMPORT).await.expect(2, cause);
    }
    let export = group.script("lockc jobs export > saved.json").await;
    export.expect(0, "the servers have no record");
    group
        .script(IMPORT)
        .await
        .expect(0, "the file has no record");

    let windows = format!("\u{feff}{}\r\n", text.replace('\n', "\r\n"));
    let utf16: Vec<_> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::write(&path, utf16).expect("a file");
    output(&group, IMPORT).await;
    output(&group, "lockc run -q --once k --remember 1d ü -- false").await;
}

#[tokio::test]
async fn an_import_does_what_rights_and_quotas_allow_and_reports_the_rest() {
    let group = Group::pair();
    let policy = format!(
        "[[identity]]\nname = 'cron'\nuid = [{}]\nroles = ['cron']\n\
         [role.cron]\n'own/*' = ['lock', 'look']\n'seen/.once-per/*' = ['look']\n\
         [quota.cron]\nsessions = 1\nlocks = 30\n",
        getuid().as_raw()
    );
    let file = group.path().join("access.toml");
    fs::write(&file, policy).expect("a file");
    let mut group = group.with(&[format!("--access={}", file.display())]);
    group.start_all().await;
    let check = async |job| {
        group
            .script(&format!("lockc jobs check {job} --within 1h"))
            .await
    };
    check("hidden").await.expect(77, "look");
    check("seen").await.expect(1, "");

    let own = |count| (0..count).map(|key| record(&format!("own/.once/{key}"), 5, HOUR));
    save(
        &group,
        now(),
        own(20).chain([record("hidden/.once/k", 5, HOUR)]),
    );
    let summary = group.script(IMPORT).await.expect(77, "`hidden/.once/k`");
    assert!(summary.contains("20 imported"), "{summary}");
    output(&group, "lockc lock own/.once/20").await;
    save(&group, now(), own(21));
    group
        .script(IMPORT)
        .await
        .expect(1, "another lock has that name");
    save(&group, now(), own(40));
    group.script(IMPORT).await.expect(69, "repeat the import");
}

/// Node gives its children sockets, which cannot be opened as `/dev/stdin`.
#[test]
fn an_import_reads_from_a_socket() {
    let (closed, _) = UnixStream::pair().expect("sockets");
    let mut lockc = Lockc::new().into_std();
    lockc.args(["--servers=unix:none", "jobs", "import", "-"]);
    let output = lockc.stdin(OwnedFd::from(closed)).output();
    let said = String::from_utf8(output.expect("it runs").stderr).expect("text");
    assert!(said.contains("empty"), "{said}");
}

#[tokio::test]
async fn a_break_removes_a_record_only_with_the_option_that_its_refusal_names() {
    let mut group = Group::pair();
    group.start_all().await;
    let command = "lockc break NAME OPTION --token TOKEN --reason old 2>&1";
    let shell = "echo break NAME OPTION TOKEN old | lockc shell";
    for job in ["--once v1 --remember forever", "--once-per 1h --at @7200"] {
        let run = format!("lockc run -q {job} job -- echo runs");
        for (script, code) in [(command, 2), (shell, 0)] {
            assert_eq!(output(&group, &run).await, "runs\n");
            let record = &group.lockc_json(&["ls", "--json", "job/"])["locks"][0];
            let script = script
                .replace("NAME", &record["name"].to_string())
                .replace("TOKEN", &record["holders"][0]["token"].to_string());
            let refused = group.script(&script.replace("OPTION", "")).await;
            assert!(refused.out.contains("--record"), "{refused:?}");
            refused.expect(code, "");
            assert_eq!(output(&group, &run).await, "");
            let advised = script.replace("OPTION", "--record");
            assert_eq!(output(&group, &advised).await, "true\n");
        }
    }
}
