//! What happens to locks when their session ends.

use std::io;
use std::process::Stdio;
use std::time::{Duration, SystemTime};

use lockservice::clerk::{CallError, Clerk, Unavailable};
use lockservice::fencing::{FileGate, GateError};
use lockservice::testkit::{Pair, PairOptions};
use lockservice::types::{ServerId, Token, UnixTime};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{ChildStdin, ChildStdout, Command};
use tokio::time::Instant;

use super::fixture::{Engine, LONG, clerk};

#[tokio::test(start_paused = true)]
async fn the_locks_of_a_closed_clerk_are_free_at_once() {
    for engine in Engine::BOTH {
        let replicas = engine.simulate().await;
        let alice = replicas.clerk(LONG).await;
        let bob = replicas.clerk(LONG).await;
        let held = alice.acquire("job").await.expect("it is free");
        alice.close().await;
        let next = bob.try_acquire("job").await.expect("an answer");
        assert!(next.is_acquired(), "{held:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_clerk_from_before_its_servers_connects_with_the_first_call() {
    let mut pair = Pair::prepare(PairOptions::memory()).await;
    let timeout = Duration::from_millis(500);
    let builder = Clerk::builder(pair.servers().clone()).network(pair.network());
    let early = builder.clone().timeout(timeout).connect_lazily();
    let early = early.expect("described well");
    let late = builder.connect_lazily().expect("described well");
    let begun = Instant::now();
    let error = early.lock("x").await.expect_err("no server runs");
    assert_eq!(begun.elapsed(), timeout);
    let CallError::Unavailable {
        reason: Unavailable::Unanswered { after, .. },
        may_have_happened: false,
    } = error
    else {
        panic!("{error:?}")
    };
    assert_eq!(after, timeout);
    for server in ServerId::BOTH {
        pair.run(server);
    }
    pair.wait_whole().await;
    let guard = late.acquire("x").await.expect("it is free");
    guard.release().await.expect("it was held");
    assert!(early.lock("x").await.expect("answered"));
}

#[tokio::test(start_paused = true)]
async fn since_when_a_lock_is_held_is_told_by_the_wall_clock_also_after_a_failover() {
    for engine in Engine::BOTH {
        let mut replicas = engine.simulate().await;
        let alice = replicas.clerk(LONG).await;
        let before = UnixTime::from(SystemTime::now());
        let _held = alice.acquire("job").await.expect("it is free");
        let after = UnixTime::from(SystemTime::now());
        let since = async || {
            let lock = alice.show("job").await.expect("an answer");
            lock.entries[0].since.expect("it holds the lock")
        };
        let told = since().await;
        assert!(before <= told && told <= after, "{told:?}");
        replicas.kill_leader().await;
        assert_eq!(since().await, told);
    }
}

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
    let mut holder = Command::new(env!("CARGO_BIN_EXE_lockc"))
        .args(["--servers", &pair.servers().to_string(), "shell"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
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
    assert!(matches!(late, Err(GateError::Stale(_))), "{late:?}");
    second.release().await.expect("nobody took it away");
}
