//! What a clerk has given up does not come back: neither a cancelled call, nor an expired session.

use std::time::Duration;

use futures::FutureExt as _;
use lockservice::LossReason;
use lockservice::testkit::{Cluster, ClusterOptions, Direction, Proxy};
use tokio::time::{Instant, sleep, timeout};

use super::fixture::{Engine, LONG, Replicas};

const SECOND: Duration = Duration::from_secs(1);
const LEASE: Duration = Duration::from_secs(30);

async fn front_of_leader(replicas: &Replicas) -> &Proxy {
    match replicas {
        Replicas::Pair(pair) => pair.front(pair.leader().await),
        Replicas::Cluster(cluster) => cluster.front(cluster.leader().await),
    }
}

/// The requests to the leader are delayed, so the later call is hedged at another server. An older
/// call keeps the cancelled one within the window of calls that the servers still execute.
#[tokio::test(start_paused = true)]
async fn a_cancelled_call_takes_no_effect_after_the_call_that_undoes_it() {
    for engine in Engine::BOTH {
        for cancels_lock in [true, false] {
            let replicas = engine.simulate().await;
            let clerk = replicas.clerk(LONG).await;
            let call = async |locks| {
                if locks {
                    clerk.lock("x").await
                } else {
                    clerk.unlock("x").await
                }
            };
            call(!cancels_lock).await.expect("an answer");
            sleep(SECOND).await;
            let front = front_of_leader(&replicas).await;
            front.hold(Direction::Requests);
            let undone = async {
                sleep(SECOND / 50).await;
                let cancelled = timeout(SECOND / 4, call(cancels_lock)).await;
                assert!(cancelled.is_err(), "{cancelled:?}");
                call(!cancels_lock).await.expect("an answer")
            };
            let delay = sleep(SECOND).map(|()| front.release(Direction::Requests));
            let (older, ..) = tokio::join!(clerk.lock("older"), undone, delay);
            assert_eq!(older, Ok(true));
            sleep(5 * SECOND).await;
            let is_held = clerk.show("x").await.expect("an answer").is_held();
            assert_eq!(is_held, !cancels_lock);
        }
    }
}

/// Makes all servers hang for longer than the lease.
async fn outage(replicas: &mut Replicas) {
    replicas.stop_all();
    sleep(LEASE + 3 * SECOND).await;
    for server in replicas.servers().clone().ids() {
        replicas.wake(server);
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_was_deposed_by_an_outage_does_not_wait_for_its_own_session() {
    for engine in Engine::BOTH {
        let mut replicas = engine.simulate().await;
        let clerk = replicas.clerk(LEASE).await;
        let guard = clerk.campaign("leader").await.expect("elected");
        let candidate = tokio::spawn(async move {
            assert_eq!(guard.lost().await, LossReason::Expired);
            drop(guard);
            clerk.campaign("leader").await
        });
        outage(&mut replicas).await;
        let back = Instant::now();
        let _guard = candidate.await.expect("no panic").expect("elected");
        assert!(back.elapsed() < 5 * SECOND, "{:?}", back.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn an_expired_session_is_closed_only_after_its_guards() {
    let cluster = Cluster::start_with(ClusterOptions::memory(3)).await;
    let mut replicas = Replicas::Cluster(cluster.into());
    let clerk = replicas.clerk(LEASE).await;
    let guard = clerk.acquire("x").await.expect("granted");
    outage(&mut replicas).await;
    let _other = clerk.acquire("other").await.expect("granted");
    sleep(5 * SECOND).await;
    assert!(clerk.show("x").await.expect("an answer").is_held());
    drop(guard);
    sleep(SECOND / 10).await;
    assert!(!clerk.show("x").await.expect("an answer").is_held());
}
