//! A job that is asked to end has not succeeded, whatever its exit code is.

use std::os::unix::process::ExitStatusExt as _;

use futures::future::join_all;
use rustix::process::Signal;

use super::{Ended, on_both_engines};
use crate::support::group::Group;
use crate::support::program::Program;

const ONCE: &str = "exec lockc run -q --once key --remember 1d --lease 1m --grace 2s";

/// Starts a job that runs `handler` at each signal, and waits until it is ready for one.
async fn start(group: &Group, run: &str, handler: &str) -> Program {
    let job = format!(
        "trap \"{handler}\" TERM INT HUP QUIT USR1; echo ready; while :; do sleep .1; done"
    );
    let mut program = group.start_script(&format!("{run} -- sh -c '{job}'"));
    program.line().await;
    program
}

async fn is_done(group: &Group, name: &str) -> bool {
    let next = group
        .script(&format!("{ONCE} -n {name} -- echo runs"))
        .await;
    next.expect(0, "").is_empty()
}

#[tokio::test]
async fn a_signal_that_ends_a_job_prevents_its_record() {
    on_both_engines(async |group| {
        let group = &group;
        let cases = [
            (Signal::TERM, "exit 0", false),
            (Signal::INT, "exit 0", false),
            (Signal::HUP, "exit 0", false),
            (Signal::QUIT, "exit 0", false),
            (Signal::USR1, "exit 0", true),
            // These end after the grace, so SIGHUP and SIGQUIT have meant something else.
            (Signal::TERM, "sleep 4; exit 0", false),
            (Signal::INT, "sleep 4; exit 0", false),
            (Signal::HUP, "sleep 4; exit 0", true),
            (Signal::QUIT, "sleep 4; exit 0", true),
        ];
        let each = async |(number, (signal, handler, is_recorded)): (usize, (Signal, _, bool))| {
            let name = format!("job{number}");
            let mut job = start(group, &format!("{ONCE} {name}"), handler).await;
            job.send(signal);
            let (_, said) = job.rest().await;
            let status = job.exited().await;
            let case = format!("{signal:?}, `{handler}`: {status}: {said}");
            assert_eq!(is_done(group, &name).await, is_recorded, "{case}");
            assert_eq!(said.contains("is not recorded"), !is_recorded, "{case}");
            let death = (!is_recorded).then_some(signal.as_raw());
            assert_eq!((status.success(), status.signal()), (is_recorded, death));
        };
        join_all(cases.into_iter().enumerate().map(each)).await;
    })
    .await;
}

#[tokio::test]
async fn a_plain_run_and_a_failed_job_keep_the_exit_code_of_the_command() {
    on_both_engines(async |group| {
        for (run, code) in [("exec lockc run", 0), (ONCE, 3)] {
            let job = start(&group, &format!("{run} job"), &format!("exit {code}")).await;
            job.send(Signal::TERM);
            assert_eq!(Ended::of(job).await.code, Some(code));
        }
    })
    .await;
}

/// systemd signals all processes of a unit, so the job may be gone before `lockc` runs again. With
/// `--verbose`, `lockc` has one more thread that can take the signal.
#[tokio::test]
async fn a_signal_that_arrives_together_with_the_end_of_the_job_prevents_its_record() {
    on_both_engines(async |group| {
        let job = "kill -STOP $PPID; kill -TERM $PPID; (sleep .2; kill -CONT $PPID) & exit 0";
        let run = async |number| {
            let name = format!("job{number}");
            let verbose = ONCE.replace("-q", "--verbose");
            let script = format!("{verbose} {name} -- sh -c '{job}'");
            let ended = group.script(&script).await;
            assert!(ended.err.contains("is not recorded"), "{ended:?}");
        };
        for round in 0..10 {
            join_all((5 * round..5 * round + 5).map(run)).await;
        }
        assert_eq!(
            group
                .script("lockc ls --json")
                .await
                .out
                .matches(".once")
                .count(),
            0
        );
    })
    .await;
}

#[tokio::test]
async fn a_signal_after_the_end_of_the_command_does_not_prevent_its_record() {
    on_both_engines(async |group| {
        // The straggler sees the command disappear once `lockc` has reaped it.
        let straggler = "while [ -e /proc/$$ ]; do sleep .01; done; kill -TERM $PPID";
        let run = format!("{ONCE} job -- sh -c 'trap \"\" TERM; ({straggler}) & exit 0'");
        let ended = group.script(&run).await;
        assert_eq!(ended.code, Some(0), "{ended:?}");
        assert!(is_done(&group, "job").await);
    })
    .await;
}
