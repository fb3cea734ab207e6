//! Locks with permits, which several sessions hold at once.

use std::time::Duration;

use lockservice::clerk::Clerk;
use lockservice::inspect::LockInfo;
use lockservice::testkit::wait_within;
use lockservice::types::Token;
use tokio::time::Instant;

use super::fixture::{CALLS, Engine, LONG, assert_took};

const LEASE: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the tokens of all holders.
fn tokens(lock: &LockInfo) -> Vec<Token> {
    lock.entries
        .iter()
        .filter_map(|place| place.token)
        .collect()
}

/// Waits until the lock has this many holders and waiters.
async fn wait_for_entries(clerk: &Clerk, name: &str, holders: usize, waiters: u64) {
    wait_within("the places are taken", TIMEOUT, async || {
        let lock = clerk.show(name).await.expect("an answer");
        (tokens(&lock).len(), lock.waiters) == (holders, waiters)
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn one_more_than_there_are_permits_waits_until_a_lease_ends_also_through_a_failover() {
    for engine in Engine::BOTH {
        let mut replicas = engine.simulate().await;
        let alice = replicas.clerk(LONG).await;
        let bob = replicas.clerk(LONG).await;
        let (holder, uplink) = replicas.clerk_with_uplink(LEASE).await;
        let dying = holder.request("pool/db").permits(2).acquire().await;
        let dying = dying.expect("it is free");
        let held = alice.request("pool/db").permits(2).acquire().await;
        let held = held.expect("there is another one");
        let waits = tokio::spawn({
            let request = bob.request("pool/db").permits(2);
            async move { request.acquire().await }
        });
        wait_for_entries(&alice, "pool/db", 2, 1).await;
        let before = alice.show("pool/db").await.expect("an answer");

        let killed = replicas.kill_leader().await;
        let after = alice.show("pool/db").await.expect("an answer");
        assert_eq!(after, before);
        let tried = alice.request("pool/db").permits(2).try_acquire().await;
        assert!(tried.expect("an answer").acquired().is_none());
        replicas.restore(killed).await;

        // A call renews the lease.
        let renewed = Instant::now();
        dying.set_value("last").await.expect("it is held");
        uplink.cut();
        let next = waits.await.expect("no panic").expect("its turn has come");
        assert_took(renewed.elapsed(), LEASE, CALLS);
        assert!(
            tokens(&before)
                .into_iter()
                .all(|token| next.token() > token)
        );
        wait_for_entries(&alice, "pool/db", 2, 0).await;
        held.release().await.expect("it was held all the while");
        let last = alice.request("pool/db").permits(2).try_acquire().await;
        assert!(last.expect("an answer").acquired().is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn a_session_can_have_several_permits_and_an_exclusive_waiter_is_not_overtaken() {
    for engine in Engine::BOTH {
        let replicas = engine.simulate().await;
        let alice = replicas.clerk(LONG).await;
        let bob = replicas.clerk(LONG).await;
        let permit = || alice.request("pool").permits(3).acquire();
        let one = permit().await.expect("it is free");
        let two = permit().await.expect("there are more");
        assert!(one.token() < two.token());
        let alone = tokio::spawn(async move { bob.acquire("pool").await });
        wait_for_entries(&alice, "pool", 2, 1).await;
        one.contended().await;
        two.contended().await;
        let tried = alice.request("pool").permits(3).try_acquire().await;
        assert!(
            tried.expect("an answer").acquired().is_none(),
            "somebody waits"
        );
        one.release().await.expect("it was held");
        two.release().await.expect("it was held");
        let alone = alone.await.expect("no panic").expect("its turn has come");
        alone.release().await.expect("it was held");
    }
}
