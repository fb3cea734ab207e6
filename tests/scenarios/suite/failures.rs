//! One client after the other, and a server that dies between two calls.

use lockservice::clerk::RoleName;

use super::engines::Replicas;
use super::fixture::{Fixture, lock, unlock};

/// Basic lock and unlock: every possible answer, on two independent locks.
pub(crate) async fn none(servers: Replicas) {
    let mut fixture = Fixture::new(servers).await;
    let one = fixture.client().await;
    let other = fixture.client().await;

    assert!(!unlock(&one, "x").await, "a lock never used is free");
    assert!(lock(&one, "x").await);
    assert!(!lock(&one, "x").await, "held by the same client");
    assert!(!lock(&other, "x").await, "held by another client");
    assert!(lock(&other, "y").await);
    assert!(unlock(&one, "x").await);
    assert!(!unlock(&one, "x").await, "free already");
    assert!(!lock(&one, "y").await, "still held");
    assert!(unlock(&one, "y").await, "anybody may unlock");
    assert!(!unlock(&other, "y").await);
    assert!(lock(&other, "x").await);
    fixture.end().await;
}

/// The primary dies: its backup keeps what was held, and what was free.
pub(crate) async fn of_the_primary(servers: Replicas) {
    outlive(true, servers).await;
}

/// The backup dies: the primary goes on alone.
pub(crate) async fn of_the_backup(servers: Replicas) {
    outlive(false, servers).await;
}

async fn outlive(leader_dies: bool, servers: Replicas) {
    let mut fixture = Fixture::new(servers).await;
    let leader = fixture.leader;
    let other = fixture.other;
    let dead = if leader_dies { leader } else { other };
    let one = fixture.client().await;
    let other = fixture.client().await;
    assert!(lock(&one, "held").await);
    assert!(lock(&other, "freed").await);
    assert!(unlock(&one, "freed").await);

    fixture.servers.kill(dead);
    assert!(!lock(&one, "held").await);
    assert!(!lock(&other, "held").await);
    assert!(!unlock(&one, "freed").await);
    if let Replicas::Pair(pair) = &fixture.servers {
        pair.wait_role(dead.peer(), RoleName::Standalone).await;
    }
    assert!(unlock(&other, "held").await);
    assert!(lock(&other, "freed").await);
    let newcomer = fixture.client().await;
    assert!(!lock(&newcomer, "freed").await);
    assert!(lock(&newcomer, "held").await);
    fixture.end_after_a_kill_of(dead).await;
}
