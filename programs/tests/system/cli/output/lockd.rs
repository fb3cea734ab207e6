//! `lockd` with a log that cannot be written: it loses log lines, and nothing else.

use std::io::Read as _;
use std::process::Stdio;

use lockservice::clerk::Clerk;
use lockservice_test_support::testbed::Testbed;
use rustix::process::Signal;

use super::fault::{Fault, Faulty, TIMEOUT, Which};
use crate::support::whole::wait_until_whole;

struct Pair {
    place: Testbed,
    primary: Faulty,
    backup: Faulty,
}

impl Pair {
    async fn start(fault: Fault, options: &[&str]) -> Self {
        let place = Testbed::on_sockets(&["a", "b"]);
        let start = |role| {
            let args = [&[role], options].concat();
            Faulty::start(
                env!("CARGO_BIN_EXE_lockd"),
                &args,
                &place.list(),
                (Which::Stderr, fault),
                Stdio::null(),
            )
        };
        let primary = start("primary");
        let backup = start("backup");
        wait_until_whole(TIMEOUT, async || place.reports(TIMEOUT).await).await;
        Self {
            place,
            primary,
            backup,
        }
    }

    async fn clerk(&self) -> Clerk {
        let clerk = Clerk::connect(self.place.servers()).await;
        clerk.expect("a server answers")
    }
}

/// Checks that a backup takes over with every lock, and stops on request, whatever its log does.
async fn nothing_is_lost_but_lines(fault: Fault) {
    for format in ["text", "json"] {
        let mut pair = Pair::start(fault, &["--log", format, "--log-filter", "debug"]).await;
        let clerk = pair.clerk().await;
        assert!(clerk.lock("x").await.expect("an answer"), "{format}");
        pair.primary.child.kill().await.expect("it can be killed");
        let again = clerk.lock("x").await.expect("an answer");
        assert!(!again, "{format}: the lock is gone");
        assert!(clerk.lock("y").await.expect("an answer"), "{format}");
        pair.backup.send(Signal::TERM);
        let code = pair.backup.code().await;
        assert_eq!(code, Some(0), "{format}");
    }
}

#[tokio::test]
async fn a_server_whose_stderr_is_closed_serves_on() {
    nothing_is_lost_but_lines(Fault::Closed).await;
}

#[tokio::test]
async fn a_server_whose_stderr_is_full_serves_on() {
    nothing_is_lost_but_lines(Fault::Full).await;
}

#[tokio::test]
async fn a_server_whose_stderr_is_blocked_serves_on() {
    nothing_is_lost_but_lines(Fault::Blocked).await;
}

#[tokio::test]
async fn a_server_whose_log_nobody_reads_any_more_serves_on() {
    nothing_is_lost_but_lines(Fault::ReaderGone).await;
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn lines_that_were_lost_are_counted_and_that_is_told_once() {
    let mut pair = Pair::start(Fault::Blocked, &["--log-filter", "trace"]).await;
    let clerk = pair.clerk().await;
    // These calls log more lines than the log's queue holds.
    for _ in 0..3_000 {
        clerk.lock("x").await.expect("an answer");
    }
    let mut reader = pair.primary.reader.take().expect("a pipe");
    let reading = tokio::task::spawn_blocking(move || {
        let mut log = Vec::new();
        reader.read_to_end(&mut log).expect("it can be read");
        String::from_utf8_lossy(&log).into_owned()
    });
    pair.primary.send(Signal::TERM);
    assert_eq!(pair.primary.code().await, Some(0));
    let log = reading.await.expect("no panic");
    let told: Vec<_> = log
        .lines()
        .filter_map(|line| line.split_once("log lines were lost: stderr did not take them lost="))
        .collect();
    assert_eq!(told.len(), 1, "{told:?}");
    let lost: u64 = told[0].1.parse().expect("a number");
    assert!(lost > 0);
}
