//! Programs that block a thread while their clerk has work to do.

use std::assert_matches;
use std::convert::Infallible;
use std::sync::mpsc::sync_channel;

use lockservice::Once;
use lockservice::testkit::wait_until;
use tokio::sync::oneshot::channel;
use tokio::time::sleep;

use crate::program::{A_WHILE, PATIENCE, Program};

crate::shapes! {
    a_task_that_drops_its_guard_and_then_computes_frees_the_lock,
    a_request_for_any_passes_its_other_grants_on_while_the_runtime_is_blocked,
    a_blocking_job_is_recorded_although_its_caller_and_its_runtime_have_gone,
}

/// Dropping the guard wakes the task that releases locks, and no other worker steals that task from
/// the blocked worker.
fn a_task_that_drops_its_guard_and_then_computes_frees_the_lock(program: &Program) {
    program.runtime().block_on(async {
        let clerk = program.clerk().await;
        let program = program.clone();
        let task = tokio::spawn(async move {
            let guard = clerk.acquire(program.job()).await.expect("it is free");
            // The sleep lets the clerk's tasks go idle.
            sleep(A_WHILE / 10).await;
            drop(guard);
            program.wait_until_free();
        });
        task.await.expect("no panic");
    });
}

fn a_request_for_any_passes_its_other_grants_on_while_the_runtime_is_blocked(program: &Program) {
    let names = [0, 1, 2].map(|device| program.lock(device));
    let tickets = names.each_ref().map(|name| {
        let acquired = program.rival(async |rival| rival.acquire_ticket(name, PATIENCE).await);
        acquired.expect("it is free").0
    });
    program.runtime().block_on(async {
        let clerk = program.clerk().await;
        let mut request = Box::pin(clerk.acquire_any(&names));
        assert!(futures::poll!(&mut request).is_pending());
        let waits = async || clerk.show(&names[2]).await.expect("an answer").waiters == 1;
        wait_until("it waits", PATIENCE, waits).await;
        program.rival(async |rival| {
            for ticket in &tickets {
                rival.release_ticket(ticket).await.expect("it is held");
            }
            let held = async || rival.list(&program.lock("")).await.expect("an answer");
            wait_until("it keeps one", PATIENCE, async || held().await.len() == 1).await;
        });
        let guard = request.await.expect("its turn");
        assert_eq!(guard.name().as_str(), names[0]);
    });
}

fn a_blocking_job_is_recorded_although_its_caller_and_its_runtime_have_gone(program: &Program) {
    // The name is outside the program's prefix, because the job's record outlives the program.
    let name = format!("jobs/{}", program.job());
    program.runtime().block_on(async {
        let (begun, has_begun) = channel();
        let (cancelled, is_cancelled) = sync_channel(1);
        let job = program.clerk().await.once(&name, "key").remember_forever();
        let program = program.clone();
        let caller = tokio::spawn(job.with_guard_blocking(move |guard| {
            begun.send(()).expect("main waits");
            is_cancelled.recv().expect("main cancels");
            program.work_under(guard.name().as_str(), A_WHILE);
            Ok::<_, Infallible>(())
        }));
        has_begun.await.expect("it begins");
        caller.abort();
        assert!(caller.await.is_err_and(|it| it.is_cancelled()));
        cancelled.send(()).expect("the job waits");
    });
    let again =
        program.rival(async |rival| rival.once(&name, "key").remember_forever().begin().await);
    assert_matches!(again, Ok(Once::Done));
}
