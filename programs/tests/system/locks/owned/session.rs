//! Sessions that end because a process is killed or stopped.

use std::assert_matches;
use std::io;
use std::process::Stdio;

use lockservice::fencing::{FileGate, GateError};
use lockservice::testkit::{Pair, PairOptions};
use lockservice::types::{ServerId, Token};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{ChildStdin, ChildStdout};

use super::{LONG, clerk};
use crate::support::lockc::Lockc;

#[tokio::test]
async fn tokens_rise_also_when_both_servers_were_lost() {
    let mut pair = Pair::start(PairOptions::processes(env!("CARGO_BIN_EXE_lockd"))).await;
    let alice = clerk(pair.servers(), LONG).await;
    let held = alice.acquire("job").await.expect("it is free");
    for server in ServerId::BOTH {
        pair.kill(server);
    }
    for server in ServerId::BOTH {
        pair.run(server);
    }
    pair.wait_whole().await;
    held.lost().await;
    let again = alice.acquire("job").await.expect("a new pair has no locks");
    assert!(again.token() > held.token());
}

/// Sends a line to a shell, and returns its answer.
async fn answer_to(
    order: &[u8],
    orders: &mut ChildStdin,
    answers: &mut Lines<BufReader<ChildStdout>>,
) -> String {
    orders.write_all(order).await.expect("it reads");
    let answer = answers.next_line().await.expect("an answer");
    answer.expect("an answer")
}

/// Its process is stopped (SIGSTOP) for longer than its lease, while another holder writes.
#[tokio::test]
async fn a_holder_that_was_stopped_finds_its_lock_lost_and_its_late_write_is_refused() {
    let pair = Pair::start(PairOptions::processes(env!("CARGO_BIN_EXE_lockd"))).await;
    let mut holder = Lockc::new()
        .into_tokio()
        .args(["--servers", &pair.servers().to_string(), "shell"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("lockc starts");
    let mut orders = holder.stdin.take().expect("it is piped");
    let mut answers = BufReader::new(holder.stdout.take().expect("it is piped")).lines();
    let answer = answer_to(b"acquire report\n", &mut orders, &mut answers).await;
    let first: Token = answer.parse().expect("a token");

    let process = holder
        .id()
        .and_then(|id| Pid::from_raw(id.try_into().ok()?));
    let process = process.expect("it runs");
    kill_process(process, Signal::STOP).expect("it is ours");
    let other = clerk(pair.servers(), LONG).await;
    let second = other.acquire("report").await.expect("its lease ends");

    let directory = tempfile::tempdir().expect("a directory");
    let gate = FileGate::new(directory.path().join("report.fence"));
    gate.write(second.token(), || Ok(()))
        .expect("the newer one");
    kill_process(process, Signal::CONT).expect("it is ours");
    let answer = answer_to(b"release report\n", &mut orders, &mut answers).await;
    assert!(answer.starts_with("error: "), "{answer}");
    let late = gate.write(first, || -> io::Result<()> {
        panic!("it must not be written")
    });
    assert_matches!(late, Err(GateError::Stale(_)));
    second.release().await.expect("nobody took it away");
}
