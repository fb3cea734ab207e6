//! A job's success is recorded and found, whatever happens after the job has ended.

use std::assert_matches;

use lockservice::internals::config::LEASE;
use lockservice::testkit::{Cluster, ClusterOptions, wait_within};
use lockservice::{Clerk, GuardState, LossReason, Once, OnceError, OnceGuard};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::fixture::{CALLS, Engine, LONG, assert_took, has_waiters};

async fn due(clerk: &Clerk, key: &str) -> OnceGuard {
    let once = clerk
        .once("job", key)
        .remember_forever()
        .begin()
        .await
        .expect("an answer");
    once.due().expect("it is due")
}

async fn is_done(clerk: &Clerk, key: &str) -> bool {
    let once = clerk
        .once("job", key)
        .remember_forever()
        .timeout(LONG)
        .begin()
        .await;
    matches!(once.expect("an answer"), Once::Done)
}

#[tokio::test(start_paused = true)]
async fn a_success_is_recorded_although_its_caller_is_cancelled_during_a_cut() {
    for engine in Engine::BOTH {
        let replicas = engine.simulate().await;
        let (holder, uplink) = replicas.clerk_with_uplink(LONG).await;
        let (succeed, has_succeeded) = oneshot::channel();
        let job = holder
            .once("job", "key")
            .remember_forever()
            .with_guard(async |_| {
                uplink.cut();
                succeed.send(())
            });
        tokio::select! {
            result = job => panic!("no server is reachable: {result:?}"),
            _ = has_succeeded => {}
        }
        uplink.mend();
        assert!(is_done(&replicas.clerk(LONG).await, "key").await);
    }
}

/// A pair that loses both servers forgets the session, so this is about a cluster.
#[tokio::test(start_paused = true)]
async fn a_success_is_recorded_after_all_members_were_down_for_longer_than_the_lease() {
    let mut cluster = Cluster::start_with(ClusterOptions::memory(3)).await;
    let holder = cluster.clerk().await;
    let other_lock = holder.acquire("other").await.expect("granted");
    let job = due(&holder, "key").await;
    let members: Vec<_> = cluster.servers().ids().collect();
    for member in &members {
        cluster.kill(*member);
    }
    let recording = tokio::spawn(job.succeed());
    assert_eq!(other_lock.lost().await, LossReason::Expired);
    for member in members {
        cluster.run(member);
    }

    cluster.wait_whole().await;
    let rival = cluster.clerk().await;
    assert!(is_done(&rival, "key").await);
    assert_eq!(recording.await.expect("no panic"), Ok(()));
    assert_eq!(other_lock.state(), GuardState::Lost);
    let is_free = async || rival.list("other").await.expect("an answer").is_empty();
    wait_within("the expired session is closed", LEASE / 2, is_free).await;
}

#[tokio::test(start_paused = true)]
async fn the_recording_fails_once_the_servers_have_ended_the_session() {
    for engine in Engine::BOTH {
        let replicas = engine.simulate().await;
        let (holder, uplink) = replicas.clerk_with_uplink(LEASE).await;
        let begun = Instant::now();
        let job = due(&holder, "key").await;
        uplink.cut();
        let recording = tokio::spawn(job.succeed());
        let _next = due(&replicas.clerk(LONG).await, "key").await;
        assert_took(begun.elapsed(), LEASE, CALLS);
        uplink.mend();
        let lost = OnceError::Lost(LossReason::Expired);
        assert_eq!(recording.await.expect("no panic"), Err(lost));
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_whose_time_ends_behind_another_key_finds_the_success_of_its_own() {
    for engine in Engine::BOTH {
        let replicas = engine.simulate().await;
        let clerk = replicas.clerk(LONG).await;
        let running = due(&clerk, "a").await;
        let _next = tokio::spawn(clerk.once("job", "b").remember_forever().begin());
        has_waiters(&clerk, "job", 1).await;
        let begun = Instant::now();
        let waiter = tokio::spawn(
            clerk
                .once("job", "a")
                .remember_forever()
                .timeout(LEASE)
                .begin(),
        );
        has_waiters(&clerk, "job", 2).await;
        running.succeed().await.expect("it is held");
        let found = waiter.await.expect("no panic");
        assert_matches!(found, Ok(Once::Done));
        assert_took(begun.elapsed(), LEASE, CALLS);
    }
}
