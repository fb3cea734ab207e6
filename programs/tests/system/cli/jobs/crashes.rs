//! The recipes for a job that runs at most once, and for one that needs another, through a crash.

use std::fs;

use futures::future::join_all;
use rustix::process::{Pid, Signal, kill_process};

use super::{Ended, on_both_engines, output, recipe};
use crate::support::group::Group;
use crate::support::program::Program;

/// Installs a job that logs its start and its success. Its first run prints the process id of its
/// `lockc`, and hangs.
async fn install(group: &Group, job: &str) {
    let hang = format!("mkdir {job}.hung 2> /dev/null && echo $LOCKC && exec sleep 600");
    let script = format!("echo {job} begins >> log; {hang}; echo {job} is done >> log");
    group.install(job, &script).await;
}

/// Starts a recipe as one machine does. Its outer `lockc` has its process id in `LOCKC`.
fn start_machine(group: &Group, heading: &str) -> Program {
    let wrapper = r#"lockc() { sh -c 'export LOCKC=$$; exec lockc "$@"' sh "$@"; }"#;
    group.start_script(&format!("{wrapper}\n{}", recipe(heading)))
}

/// Kills the `lockc` whose job `machine` reports as hung. Its watchdog then kills the job.
async fn crash(machine: &mut Program) {
    let lockc = machine.line().await.parse().ok().and_then(Pid::from_raw);
    kill_process(lockc.expect("a process id"), Signal::KILL).expect("it runs");
}

fn log(group: &Group) -> String {
    fs::read_to_string(group.path().join("log")).expect("a job has begun")
}

#[tokio::test]
async fn a_mail_is_not_sent_again_after_a_crash_until_its_claim_is_released() {
    const HEADING: &str = "A job that runs at most once";
    on_both_engines(async |group| {
        install(&group, "send").await;
        let mut first = start_machine(&group, HEADING);
        crash(&mut first).await;
        group.kill_leader().await;
        for other in join_all([(); 2].map(|()| group.script(recipe(HEADING)))).await {
            assert_eq!(other.code, Some(1), "{other:?}");
        }
        assert_eq!(log(&group), "send begins\n");
        let alarm = group.script("lockc jobs check --failing").await;
        assert!(alarm.expect(1, "").starts_with("mail/weekly: "));

        let claims = super::json_of(&group, "lockc ls --json mail/begun/").await;
        let claim = claims["locks"][0]["name"].as_str().expect("a claim");
        output(&group, &format!("lockc unlock {claim}")).await;
        for _ in 0..2 {
            output(&group, recipe(HEADING)).await;
        }
        assert_eq!(log(&group), "send begins\nsend begins\nsend is done\n");
    })
    .await;
}

#[tokio::test]
async fn a_job_waits_for_the_success_of_another_through_a_crash_in_each() {
    const HEADING: &str = "A job that needs another's success";
    on_both_engines(async |group| {
        install(&group, "load").await;
        install(&group, "report").await;
        let mut first = start_machine(&group, HEADING);
        group.wait_until_held("etl/load").await;
        let mut second = start_machine(&group, HEADING);
        group.has_waiters("etl/load", 1).await;
        crash(&mut first).await;

        group.wait_until_held("etl/report").await;
        let third = start_machine(&group, HEADING);
        group.has_waiters("etl/report", 1).await;
        crash(&mut second).await;
        Ended::of(third).await.expect(0, "");
        let runs = |job| format!("{job} begins\n{job} begins\n{job} is done\n");
        assert_eq!(log(&group), runs("load") + &runs("report"));
    })
    .await;
}
