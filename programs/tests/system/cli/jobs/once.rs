//! `lockc run --once` and `--once-per`.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::future::join_all;
use lockservice::testkit::wait_until;
use rustix::process::{Signal, getuid};
use tokio::time::sleep;

use super::{Ended, on_both_engines};
use crate::support::group::{Group, TIMEOUT};

const PERIOD: Duration = Duration::from_secs(1);
const PERIODS: usize = 20;

/// Runs a candidate. Returns its period, and whether it ran the job.
async fn candidate(group: &Group) -> (u64, bool) {
    let script = "exec lockc run --once-per 1s --lease 30s job -- sh -c 'echo $LOCK_PERIOD'";
    let Ended { code, out, err } = group.script(script).await;
    assert_eq!(code, Some(0), "{err}");
    if let Ok(period) = out.trim().parse() {
        return (period, true);
    }
    let (_, start) = err.trim().rsplit_once(" began at ").expect(&err);
    let start = humantime::parse_rfc3339(start).expect(&err);
    let since = start.duration_since(UNIX_EPOCH).expect("a later time");
    (since.as_secs(), false)
}

/// On a busy machine, a replica may miss a period. So each candidate says which period it had, and
/// the schedule goes on until twenty have had one.
#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn three_late_replicas_run_each_of_twenty_periods_once_through_a_leader_change() {
    on_both_engines(async |group| {
        let tried = RefCell::new(BTreeSet::new());
        let runs = RefCell::new(Vec::new());
        let periods = || tried.borrow().len();
        let replica = async |number: u32| {
            for round in (number..).take_while(|_| periods() < PERIODS) {
                let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("later");
                let lateness = PERIOD / 4 * (round % 3);
                sleep(PERIOD.saturating_sub(Duration::new(0, now.subsec_nanos())) + lateness).await;
                let (period, has_run) = candidate(&group).await;
                tried.borrow_mut().insert(period);
                runs.borrow_mut().extend(has_run.then_some(period));
            }
        };
        let failure = async {
            wait_until("half are over", 3 * TIMEOUT, async || {
                periods() >= PERIODS / 2
            })
            .await;
            group.kill_leader().await;
        };
        tokio::join!(join_all((0..3).map(replica)), failure);
        runs.borrow_mut().sort_unstable();
        assert_eq!(runs.take(), Vec::from_iter(tried.take()));
    })
    .await;
}

#[tokio::test]
async fn the_next_candidate_runs_after_a_failure_a_death_or_a_loss() {
    on_both_engines(async |group| {
        let run = |words: &str| format!("exec lockc run --once key --remember 1d job {words}");
        group.script(&run("-- sh -c 'exit 3'")).await.expect(3, "");

        let mut dying = group.start_script(&run("--lease 3s -- sh -c 'echo runs; cat'"));
        assert_eq!(dying.line().await, "runs");
        let job = "-- sh -c 'trap \"exit 0\" TERM; echo $LOCK_TOKEN; read line'";
        let mut broken = group.start_script(&run(job));
        dying.send(Signal::KILL);
        let token = broken.line().await;
        let refused = group.script(&run("-n -- true")).await;
        refused.expect(1, "not run: job ");
        let breaks = format!("lockc break job --reason test --token {token}");
        group.script(&breaks).await.expect(0, "");
        assert_eq!(broken.exited().await.code(), Some(75));

        let job = run("-- echo runs");
        let said = "job has succeeded, which is remembered for 1 day\n";
        assert_eq!(group.script(&job).await.expect(0, said), "runs\n");
        let said = "lockc: not run: job has succeeded already for the key `key`\n";
        assert_eq!(group.script(&job).await.expect(0, said), "");
        assert_eq!(
            group.script(&run("-q -n -- echo runs")).await.expect(0, ""),
            ""
        );
    })
    .await;
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_job_needs_only_the_right_to_lock_a_prefix_and_is_refused_before_it_runs() {
    for group in [Group::pair(), Group::cluster()] {
        let policy = format!(
            "[[identity]]\nname = 'cron'\nuid = [{}]\nroles = ['cron']\n\
             [role.cron]\n'jobs/*' = ['lock']\n'exact' = ['lock']\nadmin = true\n",
            getuid().as_raw()
        );
        let file = group.path().join("access.toml");
        fs::write(&file, policy).expect("a file");
        let mut group = group.with(&[format!("--access={}", file.display())]);
        group.start_all().await;
        for (words, code, said, printed) in [
            ("--once k --remember 1d jobs/a -q", 0, "", "runs\n"),
            ("--once-per 366days jobs/a", 0, "for 732 days\n", "runs\n"),
            ("--once-per 1h jobs/a", 0, "for 2 hours\n", "runs\n"),
            (
                "--once l --remember 90 jobs/a",
                0,
                "for 90 seconds\n",
                "runs\n",
            ),
            ("--once-per 2h --remember 1h jobs/a", 2, "one period", ""),
            ("--once-per 0 jobs/a", 2, "from a second", ""),
            ("--once k --remember 1d jobs/a", 0, "succeeded already", ""),
            ("--once k --remember 1d exact", 77, "and exact/.once*", ""),
            ("--once '' --remember 1d jobs/a", 2, "must not be empty", ""),
            ("--once-per 367d jobs/a", 2, "366 days", ""),
            ("--once-per 1.5 jobs/a", 2, "whole seconds", ""),
        ] {
            let script = format!("lockc run {words} -- echo runs");
            assert_eq!(group.script(&script).await.expect(code, said), printed);
        }
    }
}

#[tokio::test]
async fn a_key_without_remember_is_refused_and_both_offered_options_work() {
    let mut group = Group::pair();
    group.start_all().await;
    for (key, advice, said) in [
        ("a", "--remember forever", "remembered forever"),
        ("b", "--remember 1d", "remembered for 1 day"),
    ] {
        let run = |options| format!("lockc run --once {key} {options} job -- echo runs");
        let refused = group.script(&run("")).await;
        assert_eq!(refused.expect(2, &format!("`{advice}`")), "");
        assert_eq!(group.script(&run(advice)).await.expect(0, said), "runs\n");
    }
}
