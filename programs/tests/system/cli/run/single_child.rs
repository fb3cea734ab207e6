//! `lockc run --single-child` leaves it to the command to stop its workers.
//!
//! The leases last an hour and the grace periods 12 minutes, so no SIGKILL helps a test.

use rustix::process::Signal;

use super::fixture::{FROM_A_TERMINAL, is_stopped};
use super::shutdown::script;
use crate::support::fixture::Fixture;
use crate::support::lockc::LOCKC;
use crate::support::program::Program;

const OPTIONS: &str = "--single-child --lease 1h x";

/// Reports each signal, and exits at SIGWINCH or after its worker. The worker prints its id and the
/// lock's token, and completes its task at a line of input, unless a signal has killed it.
const POOL: &str = r"exec 3<&0
trap 'echo asked' TERM HUP INT USR1
trap exit WINCH
env --default-signal sh -c 'echo $$; echo $LOCK_TOKEN; read go; echo completed' <&3 &
while kill -0 $! 2>&-; do sleep 0.05; done";

/// Waits for the worker of [`POOL`], and asks the pool to stop. Returns the lock's token.
async fn ask(run: &mut Program, signal: Signal) -> String {
    run.line().await;
    let token = run.line().await;
    run.send(signal);
    run.says("asked").await;
    token
}

#[tokio::test]
async fn a_worker_completes_its_task_after_a_signal_only_with_the_option() {
    let fixture = Fixture::new().await;
    for signal in [Signal::TERM, Signal::HUP, Signal::INT, Signal::USR1] {
        let mut control = fixture.run("--lease 1h x", POOL);
        ask(&mut control, signal).await;
        control.close_stdin();
        assert_eq!(control.rest().await.0, "", "{signal:?}");

        let mut run = fixture.run(OPTIONS, POOL);
        ask(&mut run, signal).await;
        run.send(signal);
        run.says("asked").await;
        assert_eq!(fixture.code("-n x", "true").await, Some(1));
        run.tell("go").await;
        assert_eq!(run.rest().await, ("completed\n".to_owned(), String::new()));
        assert_eq!(run.exited().await.code(), Some(0));
    }
}

#[tokio::test]
async fn of_two_nested_runs_only_the_inner_one_needs_the_option() {
    let fixture = Fixture::new().await;
    let pool = script(&fixture, "pool", POOL);
    let mut run = fixture.run(
        "--lease 1h outer",
        &format!("exec {LOCKC} run {OPTIONS} -- {pool}"),
    );
    ask(&mut run, Signal::TERM).await;
    assert_eq!(run.answer("go").await, "completed");
}

#[tokio::test]
async fn the_exit_of_the_command_ends_its_worker_and_names_it_where_possible() {
    let fixture = Fixture::new().await;
    let witness = fixture.witness("witness");
    let without_proc = ["env", "LOCKSERVICE_TEST_PORTABLE=1"];
    // Only a debug build reads the variable.
    let is_ignored = !cfg!(debug_assertions);
    for (starter, is_named) in [(FROM_A_TERMINAL, true), (without_proc, is_ignored)] {
        let mut run = fixture.run_by(&starter, OPTIONS, &witness.of(POOL));
        ask(&mut run, Signal::TERM).await;
        run.send(Signal::WINCH);
        witness.is_freed().await;
        let (_, err) = run.rest().await;
        assert_eq!(err.contains("outlived the command: sh"), is_named, "{err}");
    }
}

#[tokio::test]
async fn after_the_exit_of_the_command_signals_reach_the_rest_of_its_group() {
    let fixture = Fixture::new().await;
    let worker = "(trap 'echo asked' TERM; echo ready; while :; do sleep 0.05; done) & wait";
    let witness = fixture.witness("witness");
    let mut run = fixture.run(OPTIONS, &witness.of(worker));
    run.says("ready").await;
    run.send(Signal::TERM);
    run.says("asked").await;
    run.send(Signal::HUP);
    witness.is_freed().await;
}

#[tokio::test]
async fn a_loss_ends_the_worker_of_a_pool_that_drains() {
    let fixture = Fixture::new().await;
    let witness = fixture.witness("witness");
    let mut run = fixture.run(OPTIONS, &witness.of(POOL));
    let token = ask(&mut run, Signal::TERM).await;
    fixture.break_lock("x", &token).await;
    witness.is_freed().await;
    assert_eq!(run.exited().await.code(), Some(75));
}

/// Without the option, the outer run's SIGTERM would count as the announcement of the limit.
#[tokio::test]
async fn the_hold_limit_ends_the_worker_even_in_a_nested_run() {
    let fixture = Fixture::new().await;
    let witness = fixture.witness("witness");
    let pool = script(&fixture, "pool", &witness.of(POOL));
    let inner = format!("exec {LOCKC} run --at-most 5s {OPTIONS} -- {pool}");
    let mut run = fixture.run("--lease 1h outer", &inner);
    ask(&mut run, Signal::TERM).await;
    witness.is_freed().await;
    assert_eq!(run.exited().await.code(), Some(75));
}

#[tokio::test]
async fn the_watchdog_ends_the_worker_when_lockc_is_killed() {
    let fixture = Fixture::new().await;
    let witness = fixture.witness("witness");
    let pool = POOL.replace("read go", "sleep 1000");
    let mut run = fixture.run(OPTIONS, &witness.of(&pool));
    ask(&mut run, Signal::TERM).await;
    run.kill().await;
    witness.is_freed().await;
}

#[tokio::test]
async fn a_worker_is_suspended_and_continued_with_its_pool() {
    let fixture = Fixture::new().await;
    // With the terminal of the test runner, `lockc` would suspend that runner too.
    let mut run = fixture.run_by(&["setsid", "env", "--default-signal"], OPTIONS, POOL);
    let worker = run.line().await;
    run.line().await;
    run.send(Signal::TSTP);
    is_stopped(&worker).await;
    run.send(Signal::CONT);
    assert_eq!(run.answer("go").await, "completed");
}
