//! Locks with permits, which several sessions hold at once.

use std::time::Duration;

use lockservice::clerk::Clerk;
use lockservice::service::LockInfo;
use lockservice::testkit::wait_until;
use lockservice::types::Token;
use tokio::process::Command;

use super::fixture::{Engine, LONG};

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
    wait_until("the places are taken", TIMEOUT, async || {
        let lock = clerk.show(name).await.expect("an answer");
        (tokens(&lock).len(), lock.waiters) == (holders, waiters)
    })
    .await;
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn one_more_than_there_are_permits_waits_until_a_holder_is_killed_also_through_a_failover() {
    for engine in Engine::BOTH {
        let mut replicas = engine.start().await;
        let alice = replicas.clerk(LONG).await;
        let bob = replicas.clerk(LONG).await;
        let mut holder = Command::new(env!("CARGO_BIN_EXE_lockc"))
            .args(["--servers", &replicas.servers().to_string(), "run"])
            .args(["--permits", "2", "--lease", "5s", "pool/db"])
            .args(["--", "sleep", "600"])
            .kill_on_drop(true)
            .spawn()
            .expect("lockc starts");
        wait_for_entries(&alice, "pool/db", 1, 0).await;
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

        holder.kill().await.expect("it runs");
        let next = waits.await.expect("no panic").expect("its turn has come");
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

#[tokio::test]
async fn a_session_can_have_several_permits_and_an_exclusive_waiter_is_not_overtaken() {
    for engine in Engine::BOTH {
        let replicas = engine.start().await;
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
