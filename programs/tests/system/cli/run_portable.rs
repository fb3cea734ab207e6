//! `lockc run` with POSIX alone, as on macOS. On Linux a variable selects that code in a debug
//! build. The tests themselves need only a shell, so they run on both systems.

use std::os::unix::process::ExitStatusExt as _;

use rustix::process::Signal;

use crate::support::fixture::Fixture;
use crate::support::lockc::Lockc;
use crate::support::program::Program;

/// A command and its child, which both ignore SIGTERM. Stdout ends when both are gone.
const STUBBORN: &str = "trap '' TERM HUP; sleep 100 & echo ready; wait";

/// Runs `script` under the lock `x`, as under nohup(1), and waits until it prints `ready`.
async fn run(fixture: &Fixture, options: &str, script: &str) -> Program {
    let start = format!("trap '' HUP; exec \"$0\" run {options} x -- sh -c \"$1\"");
    let lockc = Lockc::under(&["sh", "-c", &start]).servers(fixture.pair.servers());
    let lockc = lockc.env("LOCKSERVICE_TEST_PORTABLE", 1);
    let mut run = lockc.args([script]).start();
    assert_eq!(run.line().await, "ready");
    run
}

async fn is_held(fixture: &Fixture) -> bool {
    let lock = fixture.clerk().await.show("x").await;
    lock.expect("the pair answers").is_held()
}

#[tokio::test]
async fn a_command_runs_under_its_lock_and_the_rest_of_its_group_is_killed() {
    let fixture = Fixture::new().await;
    let script = "trap '' TERM; sleep 100 & echo ready; read code; exit $code";
    let mut run = run(&fixture, "--grace 100ms", script).await;
    assert!(is_held(&fixture).await);
    run.tell("7").await;
    let said = "lockc: terminated processes that outlived the command\n";
    assert_eq!(run.rest().await, (String::new(), said.to_owned()));
    assert_eq!(run.exited().await.code(), Some(7));
    assert!(!is_held(&fixture).await);
}

#[tokio::test]
async fn signals_are_forwarded_and_ignored_ones_stay_ignored() {
    let fixture = Fixture::new().await;
    let mut run = run(&fixture, "", "kill -HUP $$ $PPID; echo ready; exec cat").await;
    run.send(Signal::TERM);
    assert_eq!(run.exited().await.signal(), Some(Signal::TERM.as_raw()));
    assert!(!is_held(&fixture).await);
}

#[tokio::test]
async fn the_watchdog_kills_the_group_when_lockc_is_killed() {
    let fixture = Fixture::new().await;
    let mut run = run(&fixture, "--lease 1h --grace 100ms", STUBBORN).await;
    run.send(Signal::KILL);
    run.rest().await;
    assert!(
        is_held(&fixture).await,
        "the group is gone before the lease"
    );
}

#[tokio::test]
async fn the_watchdog_ends_the_command_when_lockc_is_stopped() {
    let fixture = Fixture::new().await;
    let script = "trap 'echo bye; exit' TERM; sleep 100 & echo ready; wait";
    let mut run = run(&fixture, "--lease 3s --grace 1s", script).await;
    run.send(Signal::STOP);
    assert_eq!(run.line().await, "bye");
    run.send(Signal::CONT);
    assert_eq!(run.exited().await.code(), Some(75));
}

#[tokio::test]
async fn the_group_is_killed_when_the_lock_is_broken() {
    let fixture = Fixture::new().await;
    let mut run = run(
        &fixture,
        "--grace 100ms",
        &STUBBORN.replace("wait", "echo $LOCK_TOKEN; wait"),
    )
    .await;
    let mut lockc = fixture.lockc().into_tokio();
    lockc.args(["break", "x", "--reason=test", "--token", &run.line().await]);
    assert!(lockc.output().await.expect("it runs").status.success());
    assert!(run.rest().await.1.contains("the lock was lost"));
    assert_eq!(run.exited().await.code(), Some(75));
}

#[tokio::test]
async fn a_command_never_starts_if_lockc_dies_before_the_watchdog_knows_it() {
    let mut command = Lockc::new().into_tokio();
    // The argument `0` makes stdin the gate, on which the launcher waits before it runs the
    // command.
    command.arg0("lock-launch").args(["0", "--", "echo", "ran"]);
    let mut launch = Program::start(command);
    launch.close_stdin();
    let (out, err) = launch.rest().await;
    assert!(
        out.is_empty() && err.contains("lockc was killed"),
        "{out}{err}"
    );
}
