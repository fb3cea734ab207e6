//! What happens to a command when `lockc run` or its watchdog dies.

use std::time::Instant;

use futures::{StreamExt as _, stream};
use lockservice::testkit::wait_until;
use rustix::process::{Signal, kill_process};

use super::fixture::{Witness, children_of};
use crate::support::edition::rounds;
use crate::support::fixture::Fixture;
use crate::support::program::{Program, TIMEOUT};

/// A command and its child, which both ignore SIGTERM.
fn stubborn(witness: &Witness) -> String {
    witness.of("trap '' TERM; echo ready; sleep 1000 & wait")
}

/// The moment at which `lockc run` is killed.
#[derive(Debug, Clone, Copy)]
enum At {
    /// It has its lock, and starts a watchdog.
    Watchdog,
    /// It has a watchdog, and starts the command.
    Launch,
    /// The command runs.
    Run,
}

impl At {
    async fn is_reached(self, run: &mut Program) {
        let children = match self {
            Self::Watchdog => 1,
            Self::Launch => 2,
            Self::Run => return run.says("ready").await,
        };
        wait_until("there are children", TIMEOUT, async || {
            children_of(run.pid()).len() >= children
        })
        .await;
    }
}

#[tokio::test]
async fn when_lockc_is_killed_its_command_is_gone_before_the_lease_ends() {
    let fixture = Fixture::new().await;
    let check = async |(round, at): (usize, &At)| {
        let name = format!("{round}-{at:?}");
        let witness = fixture.witness(&name);
        let words = format!("--lease 3s {name}");
        let mut run = fixture.run_without_hangup(&words, &stubborn(&witness));
        at.is_reached(&mut run).await;
        run.kill().await;
        let next = fixture.code(&name, &witness.check()).await;
        assert_eq!(next, Some(0), "{name}");
    };
    let moments = (0..rounds(2, 100)).flat_map(|_| &[At::Run, At::Watchdog, At::Launch, At::Run]);
    // The runs overlap, as each waits for its lease to end.
    let runs = stream::iter(moments.enumerate());
    runs.for_each_concurrent(8, check).await;
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn lockc_that_is_paused_beyond_its_lease_at_the_launch_starts_no_command() {
    let fixture = Fixture::new().await;
    let mut paused = Vec::new();
    for round in 0..rounds(24, 200) {
        let file = fixture.path(&round.to_string());
        let script = format!(": > '{}'; sleep 1000", file.display());
        let mut run = fixture.run(&format!("--lease 1s {round}"), &script);
        // The loop spins, because the launch takes less time than `wait_until` pauses between
        // checks.
        let start = Instant::now();
        while children_of(run.pid()).len() < 2 && !run.has_ended() {
            assert!(start.elapsed() < TIMEOUT, "no command is launched");
            tokio::task::yield_now().await;
        }
        if !run.has_ended() {
            run.send(Signal::STOP);
            paused.push((round.to_string(), file, run));
        }
    }
    assert!(!paused.is_empty());
    for (name, file, mut run) in paused {
        assert_eq!(fixture.code(&name, "true").await, Some(0));
        let had_started = file.exists();
        run.send(Signal::CONT);
        wait_until("lockc exits", TIMEOUT, async || run.has_ended()).await;
        assert_eq!(file.exists(), had_started, "it ran after the next holder");
    }
}

#[tokio::test]
async fn when_lockc_is_killed_its_command_may_clean_up() {
    let fixture = Fixture::new().await;
    let witness = fixture.witness("witness");
    let script = witness.of("trap 'echo bye; exit' TERM; echo ready; sleep 1000 & wait");
    let mut run = fixture.run("--lease 1h --grace 1s x", &script);
    run.says("ready").await;
    run.kill().await;
    run.says("bye").await;
    witness.is_freed().await;
}

#[tokio::test]
async fn when_lockc_is_killed_a_stopped_command_dies_too() {
    let fixture = Fixture::new().await;
    let witness = fixture.witness("witness");
    let script = "sleep 1000 & kill -STOP $!; echo $$; kill -STOP $$";
    let mut run = fixture.run("--lease 1h --grace 200ms x", &witness.of(script));
    run.says_that_it_stops().await;
    run.kill().await;
    witness.is_freed().await;
}

#[tokio::test]
async fn when_lockc_is_stopped_its_command_is_gone_before_the_lease_ends() {
    let fixture = Fixture::new().await;
    let witness = fixture.witness("witness");
    let script = witness.of("echo ready; sleep 1000 & wait");
    let mut run = fixture.run("--lease 3s x", &script);
    run.says("ready").await;
    run.send(Signal::STOP);
    assert_eq!(fixture.code("x", &witness.check()).await, Some(0));
    run.send(Signal::CONT);
    assert_eq!(run.exited().await.code(), Some(75));
}

#[tokio::test]
async fn when_the_watchdog_is_killed_there_is_another() {
    let fixture = Fixture::new().await;
    let witness = fixture.witness("witness");
    let script =
        "trap '' TERM; trap 'echo resized' WINCH; echo ready; while :; do sleep 0.05; done";
    let mut run = fixture.run("--lease 1h --grace 1s x", &witness.of(script));
    run.says("ready").await;
    for _ in 0..3 {
        let watchdog = run.watchdog().await;
        kill_process(watchdog, Signal::KILL).expect("it runs");
        wait_until("there is another watchdog", TIMEOUT, async || {
            run.watchdog().await != watchdog
        })
        .await;
    }
    // `lockc` passes a signal on only after it has told the new watchdog about the command.
    run.send(Signal::WINCH);
    run.says("resized").await;
    assert!(!run.has_ended() && !witness.is_free());
    run.kill().await;
    witness.is_freed().await;
}

#[tokio::test]
async fn a_command_cannot_shake_off_its_watchdog() {
    let fixture = Fixture::new().await;
    let witness = fixture.witness("witness");
    let script = "trap '' TERM HUP; echo ready; read go; kill -TERM 0; echo set; sleep 1000 & wait";
    let mut run = fixture.run("--lease 1h --grace 1s x", &witness.of(script));
    run.says("ready").await;
    let watchdog = run.watchdog().await;
    run.tell("go").await;
    run.says("set").await;
    for signal in [Signal::TERM, Signal::HUP, Signal::INT, Signal::TSTP] {
        kill_process(watchdog, signal).expect("it runs");
    }
    run.kill().await;
    witness.is_freed().await;
}
