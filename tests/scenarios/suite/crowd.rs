//! Clients lock and unlock without a pause, and the server that leads dies in the middle.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use lockservice::testkit::{History, Moment, RecordedClerk, Verb, wait_until};
use tokio::task::{JoinSet, yield_now};
use tokio::time::Instant;

use super::engines::Replicas;
use super::fixture::{Fixture, lock, unlock};

/// How long the clients work before the kill, and after it.
const LOAD: Duration = Duration::from_millis(300);

/// Far longer than it takes until each client has had a lock.
const SOON: Duration = Duration::from_mins(1);

/// Each client has a lock of its own, so that each answer is certain.
pub(crate) async fn each_with_its_own_lock(servers: Replicas) {
    const CLIENTS: u32 = 4;
    let mut fixture = Fixture::new(servers).await;
    let is_over = Arc::<AtomicBool>::default();
    let mut clients = JoinSet::new();
    for number in 0..CLIENTS {
        let client = fixture.client().await;
        let is_over = is_over.clone();
        clients.spawn(async move { work_alone(number, &client, &is_over).await });
    }
    kill_in_the_middle(&mut fixture, CLIENTS, &is_over).await;
    clients.join_all().await;
    let leader = fixture.leader;
    fixture.end_after_a_kill_of(leader).await;
}

/// Every other client leaves its lock held.
async fn work_alone(number: u32, client: &RecordedClerk, is_over: &AtomicBool) {
    let name = format!("own-{number}");
    while !is_over.load(Ordering::Relaxed) {
        assert!(lock(client, &name).await);
        assert!(!lock(client, &name).await);
        assert!(unlock(client, &name).await);
        assert!(!unlock(client, &name).await);
    }
    if number.is_multiple_of(2) {
        assert!(lock(client, &name).await);
    }
}

/// All clients compete for one lock; it guards a counter that they increment in two steps.
pub(crate) async fn all_with_one_lock(servers: Replicas) {
    const CLIENTS: u32 = 8;
    let mut fixture = Fixture::new(servers).await;
    let is_over = Arc::<AtomicBool>::default();
    let guarded = Arc::new(AtomicU64::new(0));
    let mut clients = JoinSet::new();
    for _ in 0..CLIENTS {
        let client = fixture.client().await;
        let guarded = guarded.clone();
        let is_over = is_over.clone();
        clients.spawn(async move { compete(&client, &guarded, &is_over).await });
    }
    kill_in_the_middle(&mut fixture, CLIENTS, &is_over).await;
    let granted: u64 = clients.join_all().await.into_iter().sum();
    assert_eq!(guarded.load(Ordering::Relaxed), granted);
    let leader = fixture.leader;
    fixture.end_after_a_kill_of(leader).await;
}

/// Returns how often it was granted the lock.
async fn compete(client: &RecordedClerk, guarded: &AtomicU64, is_over: &AtomicBool) -> u64 {
    let mut granted = 0;
    while !is_over.load(Ordering::Relaxed) {
        if lock(client, "shared").await {
            let seen = guarded.load(Ordering::Relaxed);
            yield_now().await;
            guarded.store(seen + 1, Ordering::Relaxed);
            granted += 1;
            assert!(unlock(client, "shared").await, "nobody else unlocks it");
        }
    }
    granted
}

/// Lets the clients work, kills the leader, and lets them work on.
async fn kill_in_the_middle(fixture: &mut Fixture, clients: u32, is_over: &AtomicBool) {
    work_on(fixture, clients, None).await;
    fixture.leader = fixture.servers.kill_leader().await;
    let history = fixture.recorder.history();
    let operations = history.operations().iter();
    let moments = operations.flat_map(|operation| [Some(operation.called), operation.answered()]);
    work_on(fixture, clients, moments.flatten().max()).await;
    is_over.store(true, Ordering::Relaxed);
}

/// Waits for a while, and until every client has asked for a lock after `since` and was granted it.
async fn work_on(fixture: &Fixture, clients: u32, since: Option<Moment>) {
    let end = Instant::now() + LOAD;
    wait_until("a lock for every client", SOON, async || {
        Instant::now() >= end && are_all_granted(&fixture.recorder.history(), clients, since)
    })
    .await;
}

fn are_all_granted(history: &History, clients: u32, since: Option<Moment>) -> bool {
    let operations = history.operations().iter();
    let grants = operations
        .filter(|operation| operation.verb == Verb::Lock && operation.result() == Some(true))
        .filter(|operation| Some(operation.called) > since);
    let granted: BTreeSet<_> = grants.map(|operation| operation.client).collect();
    (1..=clients).all(|client| granted.contains(&client))
}
