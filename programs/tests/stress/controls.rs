//! What the test observes by itself: the machine's and the servers' delays, and the listing.

use std::time::Duration;

use lockservice::LockInfo;
use lockservice_test_support::wait::Verdict;
use tokio::time::sleep;

use crate::clients::Driver;
use crate::history::{Controls, Grant, Span};
use crate::load::WATCHED;
use crate::stage::Stage;

pub(crate) const PROBE_INTERVAL: Duration = Duration::from_millis(200);
const LISTING_INTERVAL: Duration = Duration::from_secs(1);

/// The prefix of the controls' own locks.
const CONTROL: &str = "control";

/// Observes until it is dropped, or until a driver exits by itself.
pub(crate) async fn observe(stage: &Stage) -> Verdict {
    let read = async || stage.clerk.show(CONTROL).await.is_ok();
    let cycle = async || match stage.clerk.acquire(stage.fresh_name(CONTROL)).await {
        Ok(guard) => guard.release().await.is_ok(),
        Err(_) => false,
    };
    tokio::select! {
        biased;
        () = probe(stage, |it| &mut it.timers, async || true) => Ok(()),
        () = probe(stage, |it| &mut it.reads, read) => Ok(()),
        () = probe(stage, |it| &mut it.cycles, cycle) => Ok(()),
        failure = watch(stage) => failure,
    }
}

/// Records, again and again, the span from when `step` is due until it has succeeded.
async fn probe(
    stage: &Stage,
    spans: fn(&mut Controls) -> &mut Vec<Span>,
    step: impl AsyncFn() -> bool,
) {
    loop {
        let due = stage.now() + PROBE_INTERVAL;
        sleep(PROBE_INTERVAL).await;
        while !step().await {
            sleep(PROBE_INTERVAL).await;
        }
        spans(&mut stage.recorder.history.borrow_mut().controls).push(Span::new(due, stage.now()));
    }
}

async fn watch(stage: &Stage) -> Verdict {
    loop {
        stage
            .drivers
            .iter()
            .chain(&stage.quiet)
            .try_for_each(Driver::ensure_running)?;
        let asked = stage.now();
        for grant in grants(stage).await {
            stage
                .recorder
                .history
                .borrow_mut()
                .listed
                .insert(grant, asked);
        }
        sleep(LISTING_INTERVAL).await;
    }
}

/// Returns the current grants of the watched locks, or none if the servers do not answer.
///
/// It leaves out a record even while that is being written, as breaking one lets its job run again.
pub(crate) async fn grants(stage: &Stage) -> Vec<Grant> {
    let locks = stage.clerk.list(WATCHED).await.unwrap_or_default();
    let mut grants = Vec::new();
    for lock in locks.iter().filter(|it| !is_record(it)) {
        let tokens = lock.holders().filter_map(|it| it.token);
        grants.extend(tokens.map(|it| Grant {
            name: lock.name.to_string(),
            token: it.0,
        }));
    }
    grants
}

/// Describes what the servers have beyond the records of jobs and the sessions of idle clients.
pub(crate) async fn leftovers(stage: &Stage) -> Vec<String> {
    let mut locks = match stage.clerk.list("").await {
        Ok(locks) => locks,
        Err(error) => return vec![format!("unknown, as the listing failed: {error}")],
    };
    locks.retain(|it| !is_written_record(it) && !it.name.to_string().starts_with(CONTROL));
    let mut leftovers: Vec<_> = locks.iter().map(describe).collect();
    let idle = stage
        .drivers
        .iter()
        .map(|it| it.client.language.idle_sessions());
    // The test's own clerk has a session too, and so may each quiet client.
    let allowed = idle.sum::<u64>() + 1 + stage.quiet.len() as u64;
    let reports = stage.clerk.status().await.into_iter();
    let sessions = reports.filter_map(|it| Some(it.status.ok()?.clients)).max();
    if sessions.is_none_or(|it| it > allowed) {
        leftovers.push(format!("{sessions:?} sessions, expected at most {allowed}"));
    }
    leftovers
}

fn describe(lock: &LockInfo) -> String {
    let holders: Vec<_> = lock.holders().map(|it| (&it.name, it.token)).collect();
    format!(
        "{}, held by {holders:?}, with {} waiters",
        lock.name, lock.waiters
    )
}

fn is_record(lock: &LockInfo) -> bool {
    lock.name.to_string().contains("/.once/")
}

fn is_written_record(lock: &LockInfo) -> bool {
    is_record(lock) && lock.entries.iter().all(|it| it.retained_for.is_some())
}
