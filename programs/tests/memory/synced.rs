//! A snapshot transfer with little memory left.

use std::assert_matches;

use futures::future::join_all;
use lockservice::Clerk;
use lockservice::clerk::{CallError, Resource, Unavailable};
use tokio_util::sync::CancellationToken;

use crate::fixture::{Fixture, STATUS_TIMEOUT};

/// Small, so that short names, which cost most to copy, soon fill it.
const MEMORY: u64 = 40 * 1024 * 1024;

const TASKS: u32 = 128;

pub(crate) async fn a_lone_primary_near_its_limit_survives_the_return_of_its_backup()
-> Result<(), String> {
    let mut fixture = Fixture::new(MEMORY).await?;
    fixture.kill(1);
    fixture.until_alone(0).await;
    let clerk = fixture.clerk().await;
    let taken = join_all((0..TASKS).map(|task| fill(&clerk, task))).await;
    let held = taken.iter().map(|count| u64::from(*count)).sum::<u64>();
    assert!(held > 10_000, "only {held} locks fit");

    let stop = CancellationToken::new();
    let churning = join_all(taken.iter().zip(0..).map(|(count, task)| {
        let clerk = clerk.clone();
        let stop = stop.clone();
        let count = *count;
        async move { churn(&clerk, task, count, &stop).await }
    }));
    let churning = tokio::spawn(churning);
    fixture.start(1);
    fixture.until_whole().await;
    stop.cancel();
    churning.await.expect("every answer is right");
    fixture.until_whole().await;
    for server in fixture.reports(STATUS_TIMEOUT).await {
        let status = server.status.expect("it answers");
        assert_eq!(status.locks, held, "{status:?}");
    }
    Ok(())
}

fn name(task: u32, number: u32) -> String {
    format!("{task}/{number}")
}

/// Locks until it is refused. Returns how many locks it has.
async fn fill(clerk: &Clerk, task: u32) -> u32 {
    let mut number = 0;
    loop {
        match clerk.lock(&name(task, number)).await {
            Ok(true) => number += 1,
            Err(CallError::Unavailable {
                reason:
                    Unavailable::Overloaded {
                        resource: Resource::Memory,
                        ..
                    },
                ..
            }) => return number,
            other => panic!("{task}, {number}: {other:?}"),
        }
    }
}

/// Unlocks and locks its names in turn, so that every shard is written to during the transfer.
async fn churn(clerk: &Clerk, task: u32, count: u32, stop: &CancellationToken) {
    for number in (0..count).cycle() {
        if stop.is_cancelled() {
            return;
        }
        let name = name(task, number);
        assert_eq!(clerk.unlock(&name).await.ok(), Some(true), "{name}");
        let locked = clerk.lock(&name).await;
        assert_matches!(locked, Ok(true), "{name}: {locked:?}");
    }
}
