//! A command that is stopped may finish: only the end of its lock brings a second SIGTERM, and a
//! kill is reported.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use lockservice::testkit::wait_until;
use rustix::process::{Signal, kill_process};
use tokio::process::Command;

use crate::support::fixture::Fixture;
use crate::support::lockc::{LOCKC, programs};
use crate::support::program::{Program, TIMEOUT};

/// Prints its lock's token. After SIGTERM it drains in a child, which prints its id and stops. A
/// second SIGTERM kills either process. `lockc` sends SIGCONT after any SIGTERM of its own, so the
/// drain ends only when that danger is over.
const WORKER: &str = r"drain() {
    trap - TERM
    sh -c 'echo $$; kill -STOP $$' && echo drained
    exit
}
trap drain TERM
echo $LOCK_TOKEN
while :; do sleep 0.05; done 2>&-";

/// Writes a script, and returns the command that runs it.
pub(super) fn script(fixture: &Fixture, name: &str, text: &str) -> String {
    let path = fixture.path(name);
    fs::write(&path, text).expect("a file");
    format!("sh {}", path.display())
}

/// Starts a command that runs [`WORKER`], and lets the drain begin.
async fn draining(fixture: &Fixture, command: &str) -> Program {
    let mut run = fixture.run("--lease 1h x", command);
    run.line().await;
    run.send(Signal::TERM);
    run.says_that_it_stops().await;
    run
}

#[tokio::test]
async fn a_worker_finishes_its_drain_after_its_wrapper_has_exited() {
    let fixture = Fixture::new().await;
    let worker = script(&fixture, "worker", WORKER);
    for worker in [
        &worker,
        &format!("{LOCKC} run --lease 1h inner -- {worker}"),
    ] {
        let wrapper = format!("trap 'read go; exit' TERM; {worker} & wait");
        let mut run = draining(&fixture, &wrapper).await;
        run.tell("go").await;
        let expected = ("drained\n".to_owned(), String::new());
        assert_eq!(run.rest().await, expected, "{worker}");
    }
}

/// Prints its lock's token, drains for ever after one SIGTERM, and exits at the second.
const SLOW_WORKER: &str = r#"trap 'trap "echo told; exit" TERM; echo draining' TERM
echo $LOCK_TOKEN
while :; do sleep 0.05; done 2>&-"#;

async fn draining_slowly(fixture: &Fixture, options: &str, command: &str) -> (Program, String) {
    let mut run = fixture.run(&format!("--lease 1h --grace 20s {options} x"), command);
    let token = run.line().await;
    run.send(Signal::TERM);
    run.says("draining").await;
    (run, token)
}

#[tokio::test]
async fn a_worker_that_drains_is_told_of_a_loss() {
    let fixture = Fixture::new().await;
    let worker = script(&fixture, "worker", SLOW_WORKER);
    for command in [
        format!("exec {worker}"),
        format!("{worker}; exit"),
        format!("exec {LOCKC} run --lease 1h inner -- env LOCK_TOKEN=$LOCK_TOKEN {worker}"),
    ] {
        let (mut run, token) = draining_slowly(&fixture, "", &command).await;
        fixture.break_lock("x", &token).await;
        assert_eq!(run.rest().await.0, "told\n", "{command}");
        assert_eq!(run.exited().await.code(), Some(75));
    }
}

#[tokio::test]
async fn a_worker_that_drains_is_told_of_its_hold_limit() {
    let fixture = Fixture::new().await;
    let (mut run, _) = draining_slowly(&fixture, "--at-most 5s", SLOW_WORKER).await;
    assert_eq!(run.rest().await.0, "told\n");
    assert_eq!(run.exited().await.code(), Some(75));
}

#[tokio::test]
async fn a_worker_that_drains_is_told_that_its_lease_was_not_renewed() {
    let mut fixture = Fixture::new().await;
    let mut run = fixture.run("--lease 5s --grace 2s x", SLOW_WORKER);
    run.line().await;
    run.send(Signal::TERM);
    run.says("draining").await;
    fixture.kill_servers();
    assert_eq!(run.line().await, "told");
}

#[tokio::test]
async fn a_worker_that_drains_is_told_when_lockc_is_killed() {
    let fixture = Fixture::new().await;
    let (mut run, _) = draining_slowly(&fixture, "", SLOW_WORKER).await;
    run.kill().await;
    assert_eq!(run.rest().await.0, "told\n");
}

#[tokio::test]
async fn a_deadline_that_two_nested_runs_share_brings_one_sigterm() {
    let fixture = Fixture::new().await;
    let worker = script(&fixture, "worker", WORKER);
    let inner = format!("exec {LOCKC} run --lease 1h --at-most 7s inner -- {worker}");
    let mut run = fixture.run("--lease 1h --at-most 4s x", &inner);
    let (out, _) = run.rest().await;
    assert!(out.ends_with("drained\n"), "{out}");
}

#[tokio::test]
async fn a_new_watchdog_spares_the_worker_of_a_wrapper_too() {
    let fixture = Fixture::new().await;
    let worker = script(&fixture, "worker", WORKER);
    let wrapper = format!("trap 'read go; exit' TERM; {worker} & wait");
    let mut run = draining(&fixture, &wrapper).await;
    let watchdog = run.watchdog().await;
    kill_process(watchdog, Signal::KILL).expect("it runs");
    wait_until("there is another watchdog", TIMEOUT, async || {
        run.watchdog().await != watchdog
    })
    .await;
    run.tell("go").await;
    assert_eq!(run.rest().await.0, "drained\n");
}

/// In an outage, a nested run loses its own lock, and also gets SIGTERM from the outer run.
#[tokio::test]
async fn after_a_loss_only_a_repeated_sigterm_is_passed_on() {
    let fixture = Fixture::new().await;
    let command = "trap 'trap - TERM; echo asked' TERM; trap 'echo alive' WINCH; \
                   echo $LOCK_TOKEN; while :; do sleep 0.05; done";
    let mut run = fixture.run("--lease 1h x", command);
    fixture.break_lock("x", &run.line().await).await;
    run.says("asked").await;
    run.send(Signal::TERM);
    run.send(Signal::WINCH);
    run.says("alive").await;
    run.send(Signal::TERM);
    assert_eq!(run.exited().await.code(), Some(75));
}

#[tokio::test]
async fn an_orphan_that_was_started_after_the_signal_gets_its_own() {
    let fixture = Fixture::new().await;
    let worker = script(&fixture, "worker", WORKER);
    let orphan = script(&fixture, "orphan", "echo $$; kill -STOP $$; echo missed");
    let wrapper = format!("trap 'read go; {orphan} & read go; exit' TERM; {worker} & wait");
    let mut run = draining(&fixture, &wrapper).await;
    run.tell("go").await;
    run.says_that_it_stops().await;
    run.tell("go").await;
    assert_eq!(run.rest().await.0, "drained\n");
}

#[tokio::test]
async fn a_background_child_gets_no_second_sigterm_with_the_readers_of_a_pipe() {
    let fixture = Fixture::new().await;
    let worker = script(&fixture, "worker", WORKER);
    let command = format!("sleep 1000 | sleep 1000 & {worker} & read go");
    let mut run = fixture.run("--lease 1h x", &command);
    run.line().await;
    run.tell("go").await;
    run.says_that_it_stops().await;
    run.send(Signal::TERM);
    assert_eq!(run.rest().await.0, "drained\n");
}

#[tokio::test]
async fn a_process_that_is_killed_is_named_with_the_cure() {
    let fixture = Fixture::new().await;
    let work = script(&fixture, "work", "trap '' TERM; echo $$; read never");
    for wrapper in ["", "timeout 1h"] {
        let command = format!("{wrapper} {work}; exit");
        let mut run = fixture.run("--lease 1h --grace 100ms x", &command);
        let named = format!("sh (pid {})", run.line().await);
        run.send(Signal::TERM);
        let (_, err) = run.rest().await;
        let line = err.lines().last().unwrap_or_default();
        for part in ["lockc: killed ", &named, "`exec`", "a longer --grace"] {
            assert!(line.contains(part), "{command}: {err}");
        }
    }
}

#[tokio::test]
#[cfg(debug_assertions)] // Only a debug build reads the variable.
async fn without_proc_a_worker_finishes_its_drain_too() {
    let fixture = Fixture::new().await;
    let worker = script(&fixture, "worker", WORKER);
    let wrapper = format!("trap 'read go; exit' TERM; {worker} & wait");
    let starter = ["env", "LOCKSERVICE_TEST_PORTABLE=1"];
    let mut run = fixture.run_by(&starter, "--lease 1h x", &wrapper);
    run.line().await;
    run.send(Signal::TERM);
    run.says_that_it_stops().await;
    run.tell("go").await;
    run.says("drained").await;
}

#[tokio::test]
async fn the_recipe_keeps_the_lock_until_the_worker_has_drained() {
    let page = include_str!("../../../../../docs/processes.md");
    let (_, section) = page.split_once("# Graceful shutdown\n").expect("a section");
    let recipe = section.lines().find(|it| it.starts_with("lockc run"));
    let fixture = Fixture::new().await;
    let worker = "trap 'echo draining; read go; exit 3' TERM; echo ready; \
                  while :; do sleep 0.05; done";
    for (name, text) in [("prepare", "true"), ("worker", worker)] {
        script(&fixture, name, text);
        fs::set_permissions(fixture.path(name), fs::Permissions::from_mode(0o755)).expect("ours");
    }
    let mut command = Command::new("sh");
    command
        .args(["-c", &format!("exec {}", recipe.expect("a command"))])
        .current_dir(fixture.path(""))
        .env_clear()
        .env("PATH", format!("{}:/usr/bin:/bin", programs().display()))
        .env("LOCK_SERVERS", fixture.pair.servers().to_string());
    let mut run = Program::start(command);
    run.says("ready").await;
    run.send(Signal::TERM);
    run.says("draining").await;
    assert_eq!(fixture.code("-n jobs/worker", "true").await, Some(1));
    run.tell("go").await;
    assert_eq!(run.exited().await.code(), Some(3));
    assert_eq!(fixture.code("-n jobs/worker", "true").await, Some(0));
}
