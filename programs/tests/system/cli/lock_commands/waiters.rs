//! Clerks that wait in a lock's queue.

use lockservice::clerk::{Clerk, LockGuard};
use lockservice::testkit::wait_until;
use tokio::task::JoinHandle;

use crate::support::program::TIMEOUT;

/// Waits until `count` sessions wait for the lock.
pub(crate) async fn wait_for_waiters(clerk: &Clerk, name: &str, count: u64) {
    wait_until("they are in the queue", TIMEOUT, async || {
        let lock = clerk.show(name).await.expect("an answer");
        lock.waiters == count
    })
    .await;
}

/// Queues a clerk for a lock, and waits until it stands behind `before` others.
pub(crate) async fn queue(clerk: &Clerk, name: &str, before: u64) -> JoinHandle<LockGuard> {
    let waits = tokio::spawn({
        let clerk = clerk.clone();
        let name = name.to_owned();
        async move { clerk.acquire(&name).await.expect("its turn comes") }
    });
    wait_for_waiters(clerk, name, before + 1).await;
    waits
}
