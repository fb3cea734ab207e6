//! The audit log and the history log when a file, a disk or a clock fails. Every line is written,
//! or is counted and reported on stderr, and no failure spoils the lines that were written.

use std::assert_matches;
use std::fs::{self, File};
use std::io;
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use futures::{StreamExt as _, stream};
use lockservice::clerk::{BreakOutcome, Clerk};
use lockservice::testkit::wait_until;
use lockservice_test_support::launch::{Launch, TIMEOUT};
use lockservice_test_support::skip::skip;
use lockservice_test_support::testbed::Testbed;
use rustix::fs::{CWD, Mode, OFlags, mkfifoat, open};
use rustix::process::{Pid, Resource, Rlimit, prlimit};
use serde_json::Value;

use crate::support::preload::compile;

/// The names of the logs, which are also those of their files.
const LOGS: [&str; 2] = ["audit", "history"];

const IN_FLIGHT: usize = 100;

fn pair() -> Testbed {
    Testbed::on_sockets(&["a", "b"])
}

fn both_engines() -> [Testbed; 2] {
    [pair(), Testbed::on_sockets(&["only-member"])]
}

/// The first server, with both logs. It needs no other server.
fn lockd(bed: &Testbed) -> Launch {
    let lockd = bed
        .lockd(0)
        .args(["--audit=audit", "--history-log=history"]);
    match bed.size() {
        2 => lockd.args(["--alone"]),
        _ => lockd.args(["--bootstrap", "--servers", &bed.list()]),
    }
}

async fn start(bed: &mut Testbed, lockd: Launch) -> Clerk {
    bed.serve(0, lockd).await;
    connect(bed).await
}

async fn connect(bed: &Testbed) -> Clerk {
    let builder = Clerk::builder(bed.servers())
        .timeout(TIMEOUT)
        .lease(TIMEOUT);
    builder.connect().await.expect("a server answers")
}

/// Causes one line in the history log, and two in the audit log.
async fn acquire_and_break(clerk: &Clerk, name: &str) {
    let guard = clerk.acquire(name).await.expect("it is free");
    let broken = clerk.break_lock(name, guard.token(), name).await;
    assert_eq!(broken.expect("an answer"), BreakOutcome::Broken);
}

fn read(bed: &Testbed, file: &str) -> String {
    fs::read_to_string(bed.path().join(file)).unwrap_or_default()
}

fn parse(text: &str) -> Vec<Value> {
    text.lines()
        .map(|line| serde_json::from_str(line).expect(line))
        .collect()
}

/// Breaks a lock, and waits for its lines in the files whose names have `suffix` after the log's.
async fn is_logged(bed: &Testbed, clerk: &Clerk, name: &str, suffix: &str) {
    acquire_and_break(clerk, name).await;
    for (log, count) in LOGS.into_iter().zip([2, 1]) {
        wait_until(&format!("{log}{suffix} has {name}"), TIMEOUT, async || {
            let text = read(bed, &format!("{log}{suffix}"));
            text.lines().filter(|line| line.contains(name)).count() >= count
        })
        .await;
    }
}

async fn both_report(bed: &Testbed, text: &str) {
    for log in LOGS {
        bed.logs(0, &format!("the {log} log {text}")).await;
    }
}

/// How many lost lines the server has reported on stderr.
fn reported(bed: &Testbed, log: &str) -> usize {
    let stderr = bed.log(0);
    let report = format!("lines of the {log} log were lost lost=");
    let reports = stderr.lines().filter_map(|line| line.split_once(&report));
    reports
        .map(|(_, count)| count.parse::<usize>().expect(count))
        .sum()
}

#[tokio::test]
async fn a_rotation_to_a_file_that_cannot_be_opened_is_reported() {
    let mut bed = pair();
    let lockd = lockd(&bed);
    let clerk = start(&mut bed, lockd).await;
    is_logged(&bed, &clerk, "x/before", "").await;
    let paths = LOGS.map(|log| bed.path().join(log));
    for path in &paths {
        fs::rename(path, path.with_extension("1")).expect("it is moved");
        // Not even root can append to a directory.
        fs::create_dir(path).expect("a directory");
    }
    is_logged(&bed, &clerk, "x/moved", ".1").await;
    both_report(&bed, "continues in the moved file: cannot open").await;

    for path in &paths {
        fs::remove_file(path.with_extension("1")).expect("it is deleted");
    }
    acquire_and_break(&clerk, "x/lost").await;
    both_report(&bed, "loses lines: cannot open").await;

    for path in &paths {
        fs::remove_dir(path).expect("it is deleted");
    }
    is_logged(&bed, &clerk, "x/after", "").await;
    both_report(&bed, "were lost").await;
    assert_eq!(reported(&bed, "history"), 1);
}

/// A limit on the size of files cuts a write short, as a full disk does.
#[tokio::test]
async fn a_full_file_keeps_whole_lines_and_is_continued_when_it_has_room() {
    let mut bed = pair();
    // The file size limit also applies to stderr, so the two logs must be the largest files.
    let earlier = format!("\"{}\"\n", "x".repeat(100_000));
    for log in LOGS {
        fs::write(bed.path().join(log), &earlier).expect("it is written");
    }
    let lockd = lockd(&bed);
    let clerk = start(&mut bed, lockd).await;
    let pid = Pid::from_raw(bed.process(0).id().cast_signed());
    let limit_files = |current| {
        let maximum = None;
        prlimit(pid, Resource::Fsize, Rlimit { current, maximum }).expect("it is our child");
    };
    limit_files(Some(earlier.len() as u64 + 1_500));
    acquire_and_break(&clerk, &"y".repeat(1_000)).await;
    both_report(&bed, "loses lines: File too large").await;
    limit_files(None);
    is_logged(&bed, &clerk, "x/after", "").await;
    bed.terminate(0).await;
    assert_eq!(parse(&read(&bed, "history")).len(), 2);
    assert_eq!(reported(&bed, "history"), 1);
    assert!(
        parse(&read(&bed, "audit"))
            .iter()
            .any(|it| it["lost"].is_u64())
    );
}

#[tokio::test]
async fn neither_half_a_line_from_a_crash_nor_a_truncation_spoils_the_next_line() {
    let mut bed = pair();
    for log in LOGS {
        fs::write(bed.path().join(log), "{\"na").expect("it is written");
    }
    let lockd = lockd(&bed);
    let clerk = start(&mut bed, lockd).await;
    is_logged(&bed, &clerk, "x/first", "").await;
    for log in LOGS {
        assert!(read(&bed, log).starts_with("{\"na\n{"), "{log}");
        fs::write(bed.path().join(log), "").expect("it is truncated");
    }
    is_logged(&bed, &clerk, "x/second", "").await;
    assert_eq!(parse(&read(&bed, "history")).len(), 1);
}

#[tokio::test]
async fn lines_that_the_disk_accepts_and_then_fails_to_store_are_counted() {
    let mut bed = pair();
    let disk = compile(&bed, include_str!("matrix/faulty_disk.c"));
    // The length of the fault file is the errno with which a sync fails, and 5 is EIO.
    fs::write(bed.path().join("fault"), [0; 5]).expect("it is written");
    let lockd = lockd(&bed).env("LD_PRELOAD", disk);
    let clerk = start(&mut bed, lockd).await;
    acquire_and_break(&clerk, "x").await;
    both_report(&bed, "loses lines: Input/output error").await;
    // Only the sync at exit reveals that the line of this second grant is lost.
    acquire_and_break(&clerk, "y").await;
    bed.terminate(0).await;
    assert_eq!(reported(&bed, "history"), 2);
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_file_that_hangs_is_reported_at_once_and_its_lines_are_counted_at_the_exit() {
    // At 2 KiB each, the lines of these grants exceed a sixteenth of `--max-memory`.
    const GRANTS: usize = 1_100;
    let mut bed = pair();
    let [audit, history] = LOGS.map(|log| {
        let path = bed.path().join(log);
        mkfifoat(CWD, &path, Mode::RWXU).expect("a pipe");
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        File::from(open(&path, flags, Mode::empty()).expect("it opens"))
    });
    let lockd = lockd(&bed).args(["--max-memory=28MiB", "--log-filter=error"]);
    bed.spawn(0, lockd);
    bed.wait_for_status("it serves", |status| status["serves"] == true);
    let clerk = connect(&bed).await;
    for number in 0..GRANTS {
        acquire_and_break(&clerk, &format!("{number:01000}")).await;
    }
    both_report(&bed, "loses lines: its file takes them too slowly").await;
    drop(audit);
    bed.logs(0, "the audit log loses lines: Broken pipe").await;
    bed.terminate(0).await;
    let written = parse(&io::read_to_string(history).expect("text")).len();
    assert_eq!(written + reported(&bed, "history"), GRANTS);
    assert!(reported(&bed, "audit") > GRANTS);
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn all_grants_of_a_client_that_exits_with_10_000_locks_are_logged() {
    const LOCKS: usize = 10_000;
    for mut bed in both_engines() {
        let lockd = lockd(&bed);
        let clerk = start(&mut bed, lockd).await;
        let requests = stream::iter(0..LOCKS).map(|number| clerk.acquire(number.to_string()));
        let guards: Vec<_> = requests.buffer_unordered(IN_FLIGHT).collect().await;
        assert!(guards.iter().all(Result::is_ok));
        clerk.close().await;
        let has_all = async || read(&bed, "history").lines().count() == LOCKS;
        wait_until("all are logged", TIMEOUT, has_all).await;
    }
}

#[tokio::test]
async fn a_clock_that_was_a_year_ahead_spoils_no_later_grant() {
    for mut bed in both_engines() {
        let clock = compile(&bed, include_str!("../cli/jobs/jumping_clock.c"));
        let days_ahead = bed.path().join("wall");
        fs::write(&days_ahead, [0; 365]).expect("it is written");
        let lockd = lockd(&bed).env("LD_PRELOAD", clock);
        let clerk = start(&mut bed, lockd).await;
        is_logged(&bed, &clerk, "x/ahead", "").await;
        fs::remove_file(days_ahead).expect("it is deleted");
        is_logged(&bed, &clerk, "x/right", "").await;

        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let now = now.expect("it is after 1970").as_secs();
        let grants = parse(&read(&bed, "history"));
        assert!(grants[0]["until"].as_u64() > Some(now), "{grants:?}");
        assert!(grants[1]["until"].as_u64() <= Some(now), "{grants:?}");
        let history = clerk.history("").await.expect("an answer");
        assert!(history.complete_since.0 <= now, "{history:?}");
    }
}

#[tokio::test]
async fn a_member_that_restarts_with_a_wrong_clock_logs_new_grants_and_no_old_ones() {
    let [_, mut bed] = both_engines();
    let first = lockd(&bed);
    let clerk = start(&mut bed, first).await;
    is_logged(&bed, &clerk, "x/old", "").await;
    clerk.close().await;
    bed.terminate(0).await;

    let clock = compile(&bed, include_str!("../cli/jobs/jumping_clock.c"));
    let days_ahead = bed.path().join("wall");
    fs::write(&days_ahead, [0; 365]).expect("it is written");
    let second = lockd(&bed).env("LD_PRELOAD", clock);
    let clerk = start(&mut bed, second).await;
    fs::remove_file(days_ahead).expect("it is deleted");
    is_logged(&bed, &clerk, "x/new", "").await;
    assert_eq!(parse(&read(&bed, "history")).len(), 2);
}

#[tokio::test]
async fn a_server_that_has_missed_grants_reports_the_gap_in_its_log() {
    let mut bed = pair();
    let primary = lockd(&bed);
    let clerk = start(&mut bed, primary).await;
    acquire_and_break(&clerk, "x").await;
    let backup = bed.lockd(1).args(["--history-log=of-backup"]);
    bed.spawn(1, backup);
    let report = "the history log may have a gap";
    bed.logs(1, report).await;
    assert!(!bed.log(0).contains(report));
}

#[tokio::test]
async fn the_filter_of_the_manual_leaves_out_grants_that_were_only_passed_on() {
    if Command::new("jq").arg("--version").output().is_err() {
        return skip("it needs jq");
    }
    let page = include_str!("../../../../docs/internals/server-design.md");
    let (_, rest) = page
        .split_once("lockc history gpu/ --json | jq '")
        .expect("the filter");
    let (filter, _) = rest.split_once('\'').expect("its end");
    let mut bed = pair();
    let lockd = lockd(&bed);
    let job = start(&mut bed, lockd).await;
    let holder = connect(&bed).await;
    let devices = ["gpu/0", "gpu/1"];
    let _held = tokio::join!(holder.acquire(devices[0]), holder.acquire(devices[1]));
    let free_both = async {
        for device in devices {
            let waits = async || job.show(device).await.is_ok_and(|it| it.waiters == 1);
            wait_until("the job waits", TIMEOUT, waits).await;
        }
        holder.close().await;
    };
    let mut run = bed.lockc(&[
        "run",
        "--any",
        devices[0],
        devices[1],
        "--",
        "printenv",
        "LOCK_TOKEN",
    ]);
    let run = tokio::task::spawn_blocking(move || run.assert().success());
    let (run, ()) = tokio::join!(run, free_both);
    let token = parse(&String::from_utf8_lossy(
        &run.expect("it has run").get_output().stdout,
    ));

    let mut history = bed.lockc_json(&["history", "gpu/", "--json"]);
    let grants = history["grants"].as_array_mut().expect("a list");
    grants.drain(..devices.len());
    assert_eq!(grants.len(), 2, "the job was granted both");
    let mut jq = assert_cmd::Command::new("jq");
    let output = jq
        .args(["-c", filter])
        .write_stdin(history.to_string())
        .output();
    let kept = parse(&String::from_utf8_lossy(&output.expect("jq runs").stdout));
    assert_matches!(&kept[..], [only] if only["token"] == token[0], "{kept:?}");
}
