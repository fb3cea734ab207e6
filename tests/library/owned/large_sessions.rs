//! Sessions with very many locks: their limit, and their end.

use std::time::Duration;

use futures::{StreamExt as _, stream};
use lockservice::{Clerk, LockGuard};
use tokio::time::sleep;

use super::fixture::{Engine, LONG};

async fn hold(clerk: &Clerk, name: &str, count: usize) -> Vec<LockGuard> {
    let share = async |_| clerk.request(name).shared().acquire().await.expect("room");
    let grants = stream::iter(0..count).map(share);
    grants.buffer_unordered(256).collect().await
}

#[tokio::test(start_paused = true)]
async fn a_large_session_that_closes_after_another_waits_for_its_turn_and_not_for_its_lease() {
    for engine in Engine::BOTH {
        let replicas = engine.simulate().await;
        let mut clerks = Vec::new();
        for (name, count) in [("first", 12_000), ("second", 100), ("small", 1)] {
            let clerk = replicas.clerk(LONG).await;
            let guards = hold(&clerk, name, count).await;
            clerks.push((clerk, guards));
        }
        let observer = replicas.clerk(LONG).await;
        let is_held = async |name| {
            !observer
                .show(name)
                .await
                .expect("an answer")
                .entries
                .is_empty()
        };

        clerks[0].0.clone().close().await;
        let bystander = async {
            clerks[2].0.clone().close().await;
            assert!(!is_held("small").await);
            sleep(Duration::from_millis(5)).await;
            assert!(is_held("second").await);
        };
        tokio::join!(clerks[1].0.clone().close(), bystander);
        assert!(!is_held("first").await && !is_held("second").await);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_session_has_at_most_100_000_locks_and_another_clerk_takes_more() {
    for engine in Engine::BOTH {
        let replicas = engine.simulate().await;
        let full = replicas.clerk(LONG).await;
        let mut guards = hold(&full, "many", 100_000).await;
        let refused = full.acquire("more").await.expect_err("it is full");
        assert!(refused.to_string().contains("this session"), "{refused}");

        hold(&replicas.clerk(LONG).await, "more", 1).await;
        guards
            .pop()
            .expect("a guard")
            .release()
            .await
            .expect("held");
        hold(&full, "more", 1).await;
        full.close().await;
    }
}
