//! The primary hangs, and each call has a time limit that ends before the clerk would hedge.

use std::time::Duration;

use lockservice::testkit::{Pair, PairOptions, wait_until};
use lockservice::{Clerk, ServerId};
use tokio::time::timeout;

use crate::suite::fixture::HEDGE_DELAY;

const LIMIT: Duration = Duration::from_millis(250);

/// Returns the answer of `lock`, if it comes in time.
async fn lock(clerk: &Clerk, name: &str) -> Option<bool> {
    let answer = timeout(LIMIT, clerk.lock(name)).await.ok()?;
    Some(answer.expect("no error"))
}

#[tokio::test]
async fn lock_under_a_short_timeout_fails_over_to_the_backup() {
    assert!(LIMIT < HEDGE_DELAY);
    let mut pair = Pair::start(PairOptions::threads()).await;
    // On a busy machine, a late timer must not turn into a hedge.
    let builder = Clerk::builder(pair.servers().clone()).hedge_delay(10 * HEDGE_DELAY);
    let clerk = builder.connect().await.expect("an answer");
    assert_eq!(clerk.lock("x").await, Ok(true));

    pair.stop(ServerId::A);
    assert_eq!(lock(&clerk, "x").await, None);
    // No keepalive, of TCP or of the session, can find the silence so soon.
    wait_until("the backup's answer", Duration::from_secs(15), async || {
        let answer = lock(&clerk, "x").await;
        assert_ne!(answer, Some(true), "the lock was lost");
        answer.is_some()
    })
    .await;
    assert_eq!(clerk.unlock("x").await, Ok(true));
}
