//! `lockc run --at-most` ends a command that hangs. The leases last an hour, so no expiry helps.

use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::support::fixture::Fixture;

const ENDED: &str =
    "lockc: the command was ended: the lock was held for longer than --at-most 3s\n";

#[tokio::test]
async fn a_command_that_ignores_sigterm_keeps_its_lock_until_it_is_killed_after_the_grace() {
    let fixture = Fixture::new().await;
    let witness = fixture.witness("witness");
    let script = witness.of("trap '' TERM; echo ready; sleep 1000");
    let begun = Instant::now();
    let mut run = fixture.run("--lease 1h --at-most 3s --grace 2s x", &script);
    run.says("ready").await;
    assert_eq!(fixture.code("-w 30 x", &witness.check()).await, Some(0));
    assert!(begun.elapsed() >= Duration::from_secs(3 + 2));
    assert_eq!(run.exited().await.code(), Some(75));
    assert_eq!(run.rest().await.1, ENDED);
}

/// The grace is 12 minutes, so a command that stops sooner frees its lock sooner.
#[tokio::test]
async fn a_job_that_exits_with_0_at_its_limit_records_no_success() {
    let fixture = Fixture::new().await;
    let script = "trap 'exit 0' TERM; sleep 1000 & wait";
    let code = fixture.code("--lease 1h --at-most 3s --once key --remember 1d x", script);
    assert_eq!(code.await, Some(75));
    let in_time = "--at-most 1h --once key --remember 1d x";
    assert_eq!(fixture.code(in_time, "exit 7").await, Some(7));
    assert_eq!(fixture.code(in_time, "exit 0").await, Some(0));
    assert_eq!(fixture.code(in_time, "exit 7").await, Some(0));
}

#[tokio::test]
async fn the_watchdog_enforces_the_limit_while_lockc_is_stopped() {
    let fixture = Fixture::new().await;
    let witness = fixture.witness("witness");
    let script = witness.of("echo ready; exec sleep 1000");
    let mut run = fixture.run("--lease 1h --at-most 3s --any x y", &script);
    run.says("ready").await;
    run.send(Signal::STOP);
    witness.is_freed().await;
    run.send(Signal::CONT);
    assert_eq!(run.exited().await.code(), Some(75));
    assert_eq!(run.rest().await.1, ENDED);
}

#[tokio::test]
async fn a_limit_of_zero_or_below_the_retention_is_a_usage_error() {
    let fixture = Fixture::new().await;
    for (words, message) in [
        ("--at-most 0 x", "--at-most must be longer than zero"),
        (
            "--at-most 59 --at-least 1m x",
            "--at-most 59s must not be shorter than --at-least 1m",
        ),
    ] {
        let mut run = fixture.run(words, "true");
        assert_eq!(run.exited().await.code(), Some(2));
        let (_, err) = run.rest().await;
        assert!(err.contains(message), "{err}");
    }
    assert_eq!(
        fixture.code("--at-most 1m --at-least 1m x", "true").await,
        Some(0)
    );
}
