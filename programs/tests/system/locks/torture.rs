//! `lockc torture` against real processes. It finds no fault in a pair that loses one server at a
//! time or has both paused, and finds the fault in a pair that lost its state.

use std::path::{Path, PathBuf};
use std::time::Duration;

use assert_cmd::Command;
use fastrand::Rng;
use lockservice::testkit::{History, Pair, PairOptions, Process, linearizability, wait_until};
use lockservice::types::ServerId;
use serde_json::Value;
use tempfile::TempDir;
use tokio::time::{Instant, sleep_until};

use crate::support::edition::rounds;
use crate::support::lockc::{LOCKC, Lockc};

/// Longer than any step takes, even on a busy machine.
const TIMEOUT: Duration = Duration::from_mins(2);

/// The default. With a shorter one, a busy machine would pause a server while its peer is killed.
const PEER_TIMEOUT: Duration = Duration::from_secs(1);

fn processes() -> PairOptions {
    PairOptions::processes(env!("CARGO_BIN_EXE_lockd"))
}

/// A `lockc torture` that runs.
struct Torture {
    process: Process,
    directory: TempDir,
}

impl Torture {
    /// Starts it, and waits until it holds locks.
    async fn start(pair: &Pair, args: &[&str]) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let history = directory.path().join("history").display().to_string();
        let servers = pair.servers().to_string();
        let fixed = [
            "torture",
            "--json",
            "--servers",
            &servers,
            "--history",
            &history,
        ];
        // The user's `LOCK_*` variables must not apply.
        let program = Path::new("env");
        let args = ["-i", LOCKC].iter().chain(&fixed).chain(args);
        let process = Process::start("lockc", program, args, directory.path().join("output"))
            .expect("lockc runs");
        let torture = Self { process, directory };
        wait_until("a lock is held", TIMEOUT, async || {
            let mut reports = pair.reports().await.into_iter();
            reports.any(|report| report.status.is_ok_and(|status| status.locks > 0))
        })
        .await;
        torture
    }

    fn is_over(&mut self) -> bool {
        self.process.status().is_some()
    }

    /// Waits until it ends. Returns its exit code, and what it printed.
    async fn end(&mut self) -> (Option<i32>, Value) {
        let code = self.process.wait(TIMEOUT).await.code();
        let report = serde_json::from_str(&self.process.log());
        (code, report.expect("it prints JSON"))
    }

    fn history(&self) -> PathBuf {
        self.directory.path().join("history")
    }
}

/// Fails one server or the link, or pauses both servers, and waits until the pair is whole again.
async fn fault(pair: &mut Pair, random: &mut Rng) {
    let server = if random.bool() {
        ServerId::A
    } else {
        ServerId::B
    };
    match random.u32(..12) {
        0..=4 => pair.restart(server),
        5..=6 => {
            let woken = Instant::now() + PEER_TIMEOUT.mul_f64(2.0 * random.f64());
            pair.stop(server);
            sleep_until(woken).await;
            pair.wake(server);
        }
        7 => {
            pair.terminate(server).await;
            pair.run(server);
        }
        8..=9 => pause_both(pair, server, random).await,
        _ => pair.reset_link(),
    }
    pair.wait_whole().await;
}

/// Pauses `first` and then its peer, and wakes them in either order.
async fn pause_both(pair: &mut Pair, first: ServerId, random: &mut Rng) {
    let mut servers = [first, first.peer()];
    for server in servers {
        pair.stop(server);
        sleep_until(Instant::now() + PEER_TIMEOUT.mul_f64(random.f64())).await;
    }
    random.shuffle(&mut servers);
    pair.wake(servers[0]);
    sleep_until(Instant::now() + PEER_TIMEOUT.mul_f64(2.0 * random.f64())).await;
    pair.wake(servers[1]);
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn every_answer_is_right_through_pauses_and_failures_of_one_server_at_a_time() {
    let seconds = rounds(3, 60);
    let seed = fastrand::u64(..);
    println!("seed {seed}");
    let mut random = Rng::with_seed(seed);
    let mut pair = Pair::start(processes().peer_timeout(PEER_TIMEOUT)).await;
    let duration = format!("{seconds}s");
    let seed = seed.to_string();
    let mut torture = Torture::start(&pair, &["--duration", &duration, "--seed", &seed]).await;
    let mut faults = 0;
    while !torture.is_over() {
        fault(&mut pair, &mut random).await;
        faults += 1;
    }
    println!("{faults} faults");
    let (code, report) = torture.end().await;
    assert_eq!(
        (code, &report["verdict"]),
        (Some(0), &"clean".into()),
        "{report}"
    );
    assert_eq!(report["failed"], serde_json::json!({}), "{report}");
    assert_eq!(report["not_freed"], 0);
    assert!(faults > seconds / 4, "{faults} faults");
    pair.wait_whole().await;
    for server in ServerId::BOTH {
        assert_eq!(pair.status(server).await.expect("it answers").locks, 0);
        let log = pair.log(server);
        assert!(!log.contains("differs") && !log.contains("panicked"));
    }
}

#[tokio::test]
async fn a_pair_that_lost_its_locks_is_reported_with_the_calls_that_show_it() {
    let mut pair = Pair::start(processes()).await;
    let mut torture = Torture::start(&pair, &["--duration", "1m", "--locks", "500"]).await;
    let clerk = pair.clerk().await;
    assert!(clerk.lock("of a user").await.expect("an answer"));
    // As documented, a pair loses its locks if both servers die.
    for server in ServerId::BOTH {
        pair.kill(server);
    }
    for server in ServerId::BOTH {
        pair.run(server);
    }
    let (code, report) = torture.end().await;
    assert_eq!(
        (code, &report["verdict"]),
        (Some(1), &"violated".into()),
        "{report}"
    );
    assert_eq!(report["history"], torture.history().display().to_string());

    let text = std::fs::read_to_string(torture.history()).expect("a file");
    let shown: History = text.parse().expect("a history");
    let wrong = linearizability::check(&shown).expect_err("it cannot be explained");
    let violation = report["violation"].as_str().expect("a sentence");
    assert!(violation.contains(wrong.call.name.as_str()), "{violation}");
}

#[tokio::test]
async fn the_locks_of_users_are_left_alone_and_an_interrupt_ends_it_early() {
    let pair = Pair::start(PairOptions::threads()).await;
    let clerk = pair.clerk().await;
    assert!(clerk.lock("lockc-torture").await.expect("an answer"));
    let mut torture =
        Torture::start(&pair, &["--duration", "1h", "--prefix", "lockc-torture"]).await;
    wait_until("many locks are held", TIMEOUT, async || {
        pair.status(ServerId::A)
            .await
            .is_some_and(|status| status.locks > 10)
    })
    .await;
    torture.process.terminate();
    let (code, report) = torture.end().await;
    assert_eq!(code, Some(0), "{report}");
    assert!(report["answered"].as_u64() > Some(0));
    let status = pair.status(ServerId::A).await.expect("it answers");
    assert_eq!(status.locks, 1, "only the user's is held");
}

#[test]
fn without_a_server_there_is_no_verdict() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().display();
    Lockc::new()
        .into_assert()
        .args(["--servers", &format!("unix:{path}/a,unix:{path}/b")])
        .args(["--timeout", "200ms", "torture", "--duration", "1s"])
        .assert()
        .code(69)
        .stdout("");
}

/// Returns a command that runs the script `name`, and ends it if it hangs.
///
/// [`Command::timeout`] would use SIGKILL. The script could then not stop its servers and clients,
/// and the test would wait for them to close its output. The limit is generous, because a script
/// restarts dozens of unoptimized servers under load, and has a deadline of its own for each.
fn script(name: &str) -> Command {
    let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scripts");
    let mut command = Command::new("timeout");
    command.args(["--foreground", "10m"]);
    command.arg(scripts.join(name));
    command
}

/// The script that replaces servers by those of another release, here of the same one.
#[test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
fn a_rolling_upgrade_fails_no_call_and_loses_no_lock() {
    let programs = Path::new(env!("CARGO_BIN_EXE_lockd")).parent();
    let programs = programs.expect("they are in a directory");
    let mut upgrade = script("upgrade");
    upgrade.args([programs, programs]).assert().code(0);
}

/// The script that kills and pauses servers at random under `lockc torture`.
#[test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
fn the_nemesis_script_finds_nothing_wrong() {
    let programs = Path::new(env!("CARGO_BIN_EXE_lockd")).parent();
    let assert = script("nemesis")
        .args(["--duration", "4s", "--peer-timeout", "1000", "--bin"])
        .arg(programs.expect("they are in a directory"))
        .assert()
        .code(0);
    let said = String::from_utf8_lossy(&assert.get_output().stdout).into_owned();
    assert!(
        said.contains("CLEAN") && said.contains("nothing was wrong"),
        "{said}"
    );
}
