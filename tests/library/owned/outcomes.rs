//! The outcomes that jobs report to the history, and pauses.

use std::future::pending;
use std::time::Duration;

use futures::FutureExt as _;
use lockservice::inspect::RunOutcome;
use lockservice::internals::service::Pause;
use lockservice::types::UnixTime;
use lockservice::{Clerk, OnceGuard, OnceRequest};
use tokio::time::{sleep, timeout};

use super::fixture::{Engine, LONG};

const SECOND: Duration = Duration::from_secs(1);

fn job(clerk: &Clerk, name: &str) -> OnceRequest {
    clerk.once(name, "key").remember(LONG)
}

async fn due(request: OnceRequest) -> OnceGuard {
    let once = request.begin().await.expect("an answer");
    once.due().expect("it is due")
}

async fn hangs(_: &OnceGuard) -> Result<(), ()> {
    pending().await
}

async fn reported(clerk: &Clerk, name: &str) -> Vec<Option<RunOutcome>> {
    let history = clerk.last_grants(name, 9).await.expect("an answer");
    let outcome = |it: lockservice::inspect::EndedGrant| {
        assert_eq!(it.is_job, it.outcome.is_some(), "{it:?}");
        it.outcome
    };
    history.grants.into_iter().map(outcome).collect()
}

#[tokio::test(start_paused = true)]
async fn each_end_of_a_job_is_in_the_history_of_the_next_leader() {
    for engine in Engine::BOTH {
        let mut replicas = engine.simulate().await;
        let clerk = &replicas.clerk(LONG).await;
        let run = async |name, result: Result<(), ()>| {
            let ran = job(clerk, name).with_guard(async |_| result).await;
            assert_eq!(ran, Ok(result.map(Some)));
        };
        run("succeeded", Ok(())).await;
        run("failed", Err(())).await;
        drop(due(job(clerk, "dropped")).await);
        let panics = async |_: &OnceGuard| -> Result<(), ()> { panic!("as the test wants") };
        let panicking = tokio::spawn(job(clerk, "panicked").with_guard(panics));
        assert!(panicking.await.is_err());
        let cancelled = timeout(SECOND, job(clerk, "cancelled").with_guard(hangs));
        assert!(cancelled.await.is_err());
        let limited = job(clerk, "hung").at_most(SECOND).with_guard(hangs);
        assert!(limited.await.is_err());
        // Only the limit's own timer releases this one.
        let _kept = due(job(clerk, "kept").at_most(SECOND)).await;
        drop(clerk.acquire("plain").await.expect("it is free"));
        sleep(LONG / 2).await;
        replicas.terminate(replicas.leader().await).await;

        for (name, outcome) in [
            ("succeeded", Some(RunOutcome::Succeeded)),
            ("failed", Some(RunOutcome::Failed)),
            ("dropped", Some(RunOutcome::Failed)),
            ("panicked", Some(RunOutcome::Failed)),
            ("cancelled", Some(RunOutcome::Stopped)),
            ("hung", Some(RunOutcome::AtMost)),
            ("kept", Some(RunOutcome::AtMost)),
            ("plain", None),
        ] {
            assert_eq!(reported(clerk, name).await, [outcome], "{name}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_close_of_a_session_reports_each_of_its_runs() {
    for engine in Engine::BOTH {
        let replicas = engine.simulate().await;
        let clerk = replicas.clerk(LONG).await;
        let _plain = clerk.acquire("plain").await.expect("it is free");
        // With this many, the notes must be cut to fit into the request.
        let names = (0..2_000).map(|it| due(job(&clerk, &format!("running/{it}"))));
        let dropped = due(job(&clerk, "dropped")).await;
        let _running = futures::future::join_all(names).await;
        drop(dropped);
        let mut close = Box::pin(clerk.close());
        // The close begins before the release of the dropped guard is sent.
        assert!((&mut close).now_or_never().is_none());
        close.await;

        let reader = &replicas.clerk(LONG).await;
        assert!(reader.list("").await.expect("an answer").is_empty());
        for (name, outcome) in [
            ("dropped", Some(RunOutcome::Failed)),
            ("running/0", Some(RunOutcome::Stopped)),
            ("plain", None),
        ] {
            assert_eq!(reported(reader, name).await, [outcome], "{name}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_an_outage_has_ended_is_reported_as_lost() {
    for engine in Engine::BOTH {
        let mut replicas = engine.simulate().await;
        let clerk = &replicas.clerk(5 * SECOND).await;
        let guard = due(job(clerk, "job")).await;
        replicas.stop_all();
        assert!(guard.with_guard(hangs).await.is_err());
        for server in replicas.servers().clone().ids() {
            replicas.wake(server);
        }
        drop(clerk.acquire("job").await.expect("its session is closed"));
        assert_eq!(reported(clerk, "job").await[0], Some(RunOutcome::Lost));
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_pause_without_a_time_outlasts_its_retention_also_at_the_next_leader() {
    for engine in Engine::BOTH {
        let mut replicas = engine.simulate().await;
        let clerk = replicas.clerk(LONG).await;
        for (name, is_endless) in [("endless", true), ("timed", false)] {
            let pause = Pause {
                since: UnixTime(1),
                is_endless,
                reason: "why",
            };
            let guard = clerk.request(name).value(pause.value()).acquire().await;
            let retained = guard.expect("it is free").release_after(SECOND).await;
            retained.expect("it is held");
        }
        sleep(5 * SECOND).await;
        replicas.terminate(replicas.leader().await).await;
        sleep(5 * SECOND).await;
        let locks = clerk.list("").await.expect("an answer");
        let names: Vec<_> = locks.iter().map(|it| it.name.as_str()).collect();
        assert_eq!(names, ["endless"]);
    }
}
