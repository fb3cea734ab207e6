//! The process groups and sessions that a command makes end if its run is cut short, and only then.

use std::os::unix::process::ExitStatusExt as _;

use futures::future::join_all;
use lockservice::testkit::wait_until;
use lockservice_test_support::skip::skip_without_root;
use rustix::process::{Pid, Signal, kill_process};

use super::fixture::{Witness, has_exited};
use crate::support::fixture::Fixture;
use crate::support::lockc::LOCKC;
use crate::support::program::{Program, TIMEOUT, next_line};
use crate::support::succeeds;

/// Work that prints its process id, and ignores SIGTERM.
const WORK: &str = "sh -c 'trap \"\" TERM; echo $$; exec sleep 1000 >&- 2>&-'";

/// How a run is cut short.
#[derive(Debug, Clone, Copy)]
enum Cut {
    /// `lockc` gets this signal.
    Lockc(Signal),
    CommandKilled,
    Broken,
}

/// A run whose script has printed its process id and its token, and then the id of its work.
struct Run {
    lockc: Program,
    command: Pid,
    token: String,
    work: Pid,
    witness: Witness,
}

impl Run {
    async fn start(fixture: &Fixture, words: &str, name: &str, script: &str) -> Self {
        let witness = fixture.witness(name);
        let script = witness.of(&format!("echo $$; echo $LOCK_TOKEN; {script}"));
        let mut lockc = fixture.run(&format!("{words} {name}"), &script);
        Self {
            command: pid(&lockc.line().await),
            token: lockc.line().await,
            work: pid(&lockc.line().await),
            lockc,
            witness,
        }
    }

    async fn cut(&self, fixture: &Fixture, name: &str, cut: Cut) {
        match cut {
            Cut::Lockc(signal) => self.lockc.send(signal),
            Cut::CommandKilled => kill_process(self.command, Signal::KILL).expect("it runs"),
            Cut::Broken => fixture.break_lock(name, &self.token).await,
        }
    }

    /// Checks that the work is still alive, and kills it.
    async fn kill_work(&self) {
        assert!(!self.witness.is_free());
        kill_process(self.work, Signal::KILL).expect("it runs");
        self.witness.is_freed().await;
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        if !self.witness.is_free() {
            let _ = kill_process(self.work, Signal::KILL);
        }
    }
}

fn pid(line: &str) -> Pid {
    Pid::from_raw(line.parse().expect("a number")).expect("not zero")
}

const CUTS: [Cut; 4] = [
    Cut::Lockc(Signal::TERM),
    Cut::Lockc(Signal::KILL),
    Cut::CommandKilled,
    Cut::Broken,
];

const BRIEF_GRACE: &str = "--lease 1h --grace 100ms";

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn the_groups_of_a_run_that_is_cut_short_end_before_it_does() {
    let fixture = Fixture::new().await;
    let gate = fixture.path("gate").display().to_string();
    let orphan = format!("(flock {gate} true; exec timeout 1h {WORK}) 8>&- &");
    let scripts = [
        format!("timeout 1h {WORK}; exit"),
        format!("trap 'exit 0' TERM; env -i timeout 1h {WORK} & wait"),
        // In this script, the work is an orphan before it starts.
        format!("(exec 8>{gate}; flock 8; {orphan}); cat"),
        format!("exec bash -c \"set -m; {} & wait\"", escaped(WORK)),
        format!("{LOCKC} run --lease 1h inner-$$ -- {WORK}; exit"),
    ];
    for (number, script) in scripts.iter().enumerate() {
        assert_ends_at_each_cut(&fixture, number, script).await;
    }
}

async fn assert_ends_at_each_cut(fixture: &Fixture, number: usize, script: &str) {
    for (round, cut) in CUTS.into_iter().enumerate() {
        let name = format!("{number}-{round}");
        let mut run = Run::start(fixture, BRIEF_GRACE, &name, script).await;
        run.cut(fixture, &name, cut).await;
        run.lockc.exited().await;
        if matches!(cut, Cut::Lockc(Signal::KILL)) {
            run.witness.is_freed().await;
        } else {
            assert!(has_exited(run.work), "{cut:?}: {script}");
        }
    }
}

fn escaped(text: &str) -> String {
    text.replace('"', "\\\"").replace('$', "\\$")
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn the_groups_of_a_stopped_run_end_before_its_lease_does() {
    let fixture = Fixture::new().await;
    let script = format!("timeout 1h {WORK}; exit");
    let mut run = Run::start(&fixture, "--lease 5s", "x", &script).await;
    run.lockc.send(Signal::STOP);
    assert_eq!(fixture.code("x", &run.witness.check()).await, Some(0));
    run.lockc.send(Signal::CONT);
    assert_eq!(run.lockc.exited().await.code(), Some(75));
}

#[tokio::test]
async fn work_in_another_group_may_clean_up_and_its_end_is_reported() {
    let fixture = Fixture::new().await;
    let work = "trap \"trap '' TERM; echo bye; exit\" TERM; echo $$; while :; do sleep 0.1; done";
    let script = format!("timeout 1h sh -c \"{}\" 2>&-; exit", escaped(work));
    for (round, cut) in CUTS.into_iter().enumerate() {
        let name = round.to_string();
        let mut run = Run::start(&fixture, "--lease 1h", &name, &script).await;
        run.cut(&fixture, &name, cut).await;
        let (out, err) = run.lockc.rest().await;
        assert_eq!(out, "bye\n", "{cut:?}");
        let is_reported = err.contains("outlived the command: timeout (pid ");
        let is_expected = matches!(cut, Cut::Lockc(Signal::TERM) | Cut::CommandKilled);
        assert_eq!(is_reported, is_expected, "{cut:?}: {err}");
    }
}

/// The first signal ends the parent of each session, which its leader outlives.
#[tokio::test]
async fn a_session_whose_parent_is_in_the_job_ends_before_a_run_that_is_cut_short() {
    let fixture = Fixture::new().await;
    let scripts = [
        format!("(setsid {WORK}; exit); exit"),
        format!("(setsid -w setsid -w timeout 1h {WORK}; exit); exit"),
        format!("{LOCKC} run --lease 1h inner-$$ -- setsid -w {WORK}; exit"),
    ];
    let scripts = scripts.iter().enumerate();
    join_all(scripts.map(|(number, it)| assert_ends_at_each_cut(&fixture, number, it))).await;
}

/// There the watchdog sends the first signal, and `lockc` can no longer find the session itself.
#[tokio::test]
async fn a_session_ends_before_a_run_that_reaches_its_limit() {
    let fixture = Fixture::new().await;
    let script = format!("setsid {WORK}; exit");
    let words = "--lease 1h --grace 1s --at-most 2s";
    let mut run = Run::start(&fixture, words, "x", &script).await;
    run.lockc.send(Signal::STOP);
    wait_until("the command ends", TIMEOUT, async || {
        has_exited(run.command)
    })
    .await;
    run.lockc.send(Signal::CONT);
    assert_eq!(run.lockc.exited().await.code(), Some(75));
    assert!(has_exited(run.work));
}

#[tokio::test]
async fn a_session_outlives_a_command_that_exits_by_itself_also_after_a_reload() {
    let fixture = Fixture::new().await;
    let script = format!(
        "trap 'echo hup; hup=1' HUP; setsid {WORK} 2>&- & \
         until [ $hup ]; do sleep 0.05; done 2>&-; read go; sleep 1"
    );
    let mut run = Run::start(&fixture, BRIEF_GRACE, "x", &script).await;
    run.lockc.send(Signal::HUP);
    run.lockc.says("hup").await;
    run.lockc.tell("go").await;
    assert_eq!(run.lockc.exited().await.code(), Some(0));
    run.kill_work().await;
}

/// The work prints a line for each SIGTERM.
#[tokio::test]
async fn a_session_gets_one_sigterm_whether_or_not_its_parent_passes_it_on() {
    let fixture = Fixture::new().await;
    let work = "sh -c 'trap \"echo term\" TERM; echo $$; while :; do sleep 1000 & wait; done'";
    let passes_on = "trap 'sleep 0.3; kill $!; sleep 1000' TERM;";
    let check = async |(name, trap)| {
        let script = format!("{trap} setsid {work} & wait");
        let mut run = Run::start(&fixture, "--lease 1h --grace 3s", name, &script).await;
        run.cut(&fixture, name, Cut::Broken).await;
        assert_eq!(run.lockc.rest().await.0, "term\n", "{script}");
    };
    let exits = "trap 'exit 1' TERM;";
    join_all([("a", passes_on), ("b", ""), ("c", exits)].map(check)).await;

    // This work cleans up within half of the grace period, and its parent does not wait for that.
    let work = work.replace("echo term", "echo term; sleep 0.5; kill -KILL 0");
    let script = format!("trap 'kill $!; exit 1' TERM; setsid {work} & wait");
    let mut run = Run::start(&fixture, "--lease 1h --grace 1m", "d", &script).await;
    run.cut(&fixture, "d", Cut::Lockc(Signal::TERM)).await;
    assert_eq!(run.lockc.rest().await.0, "term\n");
}

#[tokio::test]
async fn a_reload_ends_a_session_only_if_it_ends_the_command() {
    let fixture = Fixture::new().await;
    let script = format!("setsid {WORK} & wait");
    let mut run = Run::start(&fixture, "--lease 1h --grace 2s", "a", &script).await;
    run.lockc.send(Signal::HUP);
    run.lockc.exited().await;
    assert!(has_exited(run.work));

    let script = format!("trap : HUP; (setsid {WORK} & wait) 2>&-; echo reloaded; sleep 1000");
    let mut run = Run::start(&fixture, BRIEF_GRACE, "b", &script).await;
    run.lockc.send(Signal::HUP);
    run.lockc.says("reloaded").await;
    run.cut(&fixture, "b", Cut::Broken).await;
    run.lockc.exited().await;
    run.kill_work().await;
}

#[tokio::test]
async fn a_daemon_that_has_forked_away_outlives_a_run_that_is_cut_short() {
    let fixture = Fixture::new().await;
    // The id of the daemon is printed only after its parent has exited.
    let script = format!("echo $(setsid -f {WORK} | head -n 1); cat");
    let nested = format!(
        "{LOCKC} run --lease 1h inner-$$ sh -c \"{}\"",
        escaped(&script)
    );
    // The leader of this daemon's session stays a zombie.
    let unreaped = format!(
        "setsid sh -c \"(sleep 0.2; exec {}) &\" & exec sleep 1000",
        escaped(WORK)
    );
    for (number, script) in [script, nested, unreaped].iter().enumerate() {
        for (round, cut) in CUTS.into_iter().enumerate() {
            let name = format!("{number}-{round}");
            let mut run = Run::start(&fixture, BRIEF_GRACE, &name, script).await;
            let watchdog = run.lockc.watchdog().await;
            run.cut(&fixture, &name, cut).await;
            run.lockc.exited().await;
            wait_until("the watchdog ends", TIMEOUT, async || has_exited(watchdog)).await;
            run.kill_work().await;
        }
    }
}

#[tokio::test]
async fn another_group_outlives_a_command_that_exits_by_itself() {
    let fixture = Fixture::new().await;
    let script = format!("timeout 1h {WORK} 2>&- & read go; exit 3");
    let mut run = Run::start(&fixture, BRIEF_GRACE, "x", &script).await;
    run.lockc.send(Signal::WINCH);
    run.lockc.tell("go").await;
    assert_eq!(run.lockc.exited().await.code(), Some(3));
    run.kill_work().await;
    let (_, err) = run.lockc.rest().await;
    assert!(err.starts_with("lockc: left running without"), "{err}");
}

/// Returns a script that starts `work` in another group, and exits some `seconds` after a signal.
fn exit_after_signal(work: &str, seconds: u32) -> String {
    format!("trap 'sleep {seconds}; exit 0' HUP INT QUIT TERM; timeout 1h {work} 2>&- & wait")
}

#[tokio::test]
async fn only_sigterm_cuts_short_a_run_whose_command_outlasts_the_grace() {
    let fixture = Fixture::new().await;
    let script = exit_after_signal(WORK, 1);
    let check = async |signal: Signal| {
        let name = signal.as_raw().to_string();
        let mut run = Run::start(&fixture, BRIEF_GRACE, &name, &script).await;
        run.lockc.send(signal);
        assert_eq!(run.lockc.exited().await.code(), Some(0), "{signal:?}");
        assert_eq!(has_exited(run.work), signal == Signal::TERM, "{signal:?}");
    };
    join_all([Signal::HUP, Signal::INT, Signal::QUIT, Signal::TERM].map(check)).await;
}

#[tokio::test]
async fn a_command_that_fails_long_after_a_signal_was_cut_short() {
    let fixture = Fixture::new().await;
    let script = exit_after_signal(WORK, 1).replace("exit 0", "exit 3");
    let mut run = Run::start(&fixture, BRIEF_GRACE, "x", &script).await;
    run.lockc.send(Signal::INT);
    assert_eq!(run.lockc.exited().await.code(), Some(3));
    assert!(has_exited(run.work));
}

#[tokio::test]
async fn a_command_that_exits_within_the_grace_after_a_signal_was_cut_short() {
    let fixture = Fixture::new().await;
    let script = exit_after_signal("sh -c 'echo $$; exec sleep 1000'", 0);
    for signal in [Signal::HUP, Signal::INT, Signal::QUIT] {
        let mut run = Run::start(&fixture, "--lease 1h", "x", &script).await;
        run.lockc.send(signal);
        assert_eq!(run.lockc.exited().await.code(), Some(0), "{signal:?}");
        assert!(has_exited(run.work), "{signal:?}");
    }
}

#[tokio::test]
async fn work_that_lockc_may_not_signal_is_named_and_keeps_the_lock() {
    let starter = ["setpriv", "--bounding-set=-kill", "--inh-caps=-kill"];
    if !succeeds(&[&starter[..], &["setpriv", "--reuid=65534", "true"]].concat()) {
        return skip_without_root("it needs root, to start a process of another user");
    }
    let fixture = Fixture::new().await;
    let script = "timeout 1h setpriv --reuid=65534 sh -c 'echo $$; read go'; exit";
    let mut lockc = fixture.run_by(&starter, &format!("{BRIEF_GRACE} x"), script);
    let work = lockc.line().await;
    lockc.send(Signal::TERM);
    assert_eq!(
        next_line(&mut lockc.stderr).await,
        format!("lockc: waiting for processes that it may not signal: sh (pid {work})")
    );
    assert_eq!(fixture.code("-n x", "true").await, Some(1));
    lockc.tell("go").await;
    assert_eq!(lockc.exited().await.signal(), Some(Signal::TERM.as_raw()));
    let (_, err) = lockc.rest().await;
    assert!(!err.contains("waiting"), "{err}");
}

/// A process supervisor stops its children in its own order.
#[tokio::test]
async fn a_forwarded_signal_spares_the_other_groups_while_the_command_runs() {
    let fixture = Fixture::new().await;
    // Unlike `wait`, the loop also ends if the signal comes before it has begun.
    let script = "trap 'echo asked; asked=1' TERM; timeout 1h sh -c 'echo $$; exec sleep 1000' & \
                  until [ $asked ]; do sleep 0.05; done 2>&-; \
                  read go; kill -HUP $!; wait $!; echo $?";
    let mut run = Run::start(&fixture, BRIEF_GRACE, "x", script).await;
    run.lockc.send(Signal::TERM);
    run.lockc.says("asked").await;
    run.lockc.tell("go").await;
    run.lockc.says("129").await;
}

#[tokio::test]
async fn the_command_of_a_nested_run_is_asked_to_end_once() {
    let fixture = Fixture::new().await;
    let work = "trap \"echo asked\" TERM; echo $$; while :; do sleep 0.1; done 2>&-";
    let script = format!("exec {LOCKC} run --lease 1h inner -- sh -c '{work}'");
    let mut run = Run::start(&fixture, "--lease 1h --grace 3s", "x", &script).await;
    run.cut(&fixture, "x", Cut::Broken).await;
    assert_eq!(run.lockc.rest().await.0, "asked\n");
}

#[tokio::test]
async fn a_child_that_lockc_has_inherited_from_a_shell_is_left_alone() {
    let fixture = Fixture::new().await;
    let witness = fixture.witness("witness");
    let start = format!(
        "({}) & read go; exec \"$@\"",
        witness.of(&format!("exec timeout 1h {WORK}"))
    );
    let starter = ["sh", "-c", &start, "sh"];
    let mut lockc = fixture.run_by(
        &starter,
        &format!("{BRIEF_GRACE} x"),
        "echo ready; exec cat",
    );
    let work = pid(&lockc.line().await);
    lockc.tell("go").await;
    lockc.says("ready").await;
    lockc.send(Signal::TERM);
    assert_eq!(lockc.exited().await.signal(), Some(Signal::TERM.as_raw()));
    assert!(!witness.is_free());
    kill_process(work, Signal::KILL).expect("it runs");
}

#[tokio::test]
async fn of_the_orphans_that_lockc_adopts_only_those_of_the_command_are_ended() {
    let fixture = Fixture::new().await;
    // The work's process id is printed only after the subshell that started the work has exited.
    let orphan = format!("echo $( (timeout 1h {WORK} 2>&- &) | head -n 1)");
    let start = format!("exec 3<&0; (read go <&3; {orphan}) & exec \"$@\"");
    let starter = ["sh", "-c", &start, "sh"];
    let script = format!("{orphan}; sleep 1000");
    let mut lockc = fixture.run_by(&starter, &format!("{BRIEF_GRACE} x"), &script);
    let own = pid(&lockc.line().await);
    lockc.tell("go").await;
    let foreign = pid(&lockc.line().await);
    lockc.send(Signal::TERM);
    lockc.exited().await;
    let ended = [own, foreign].map(has_exited);
    let _ = kill_process(foreign, Signal::KILL);
    assert_eq!(ended, [true, false]);
}
