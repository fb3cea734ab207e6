//! Leases and retentions end on time, whatever happens to the leader.

use std::assert_matches;
use std::time::Duration;

use lockservice::inspect::LockMode;
use lockservice::internals::config::LEASE;
use lockservice::internals::rpc::without_deadline;
use lockservice::protocol::{
    AcquireOptions, Acquired, CallId, LockServiceClient, SessionTerms, connect,
};
use lockservice::service::Request;
use lockservice::types::{ClientId, Lease, Retention, Seq};
use lockservice::{Clerk, GuardState};
use tokio::time::{Instant, sleep};

use super::fixture::{CALLS, Engine, FAILOVER, LONG, Replicas, assert_took};

async fn connect_to_leader(replicas: &Replicas) -> LockServiceClient {
    let address = replicas.servers().address(replicas.leader().await);
    let server = connect(&*replicas.network(), address).await;
    server.expect("it listens")
}

/// Opens a session that nobody renews, and returns the id of its first call.
async fn open(server: &LockServiceClient, lease: Duration) -> CallId {
    let client = ClientId::random();
    let terms = SessionTerms::nameless(Lease::new(lease).expect("a lease"));
    let opened = server.open_session(without_deadline(), client, Some(terms));
    CallId {
        client,
        session: opened.await.expect("a reply").expect("a session").session,
        seq: Seq(0),
        first_incomplete: Seq(0),
    }
}

/// Acquires `job` in such a session.
async fn hold(server: &LockServiceClient, lease: Duration) -> CallId {
    let id = open(server, lease).await;
    let options = AcquireOptions {
        mode: LockMode::Exclusive,
        waits: false,
    };
    let acquired = server.acquire(without_deadline(), id, "job".to_owned(), options);
    let acquired = acquired.await.expect("a reply");
    assert_matches!(acquired, Ok(Acquired::Granted(_)));
    id
}

async fn retained_for(clerk: &Clerk) -> Duration {
    let lock = clerk.show("job").await.expect("a reply");
    let holder = lock.holders().next().expect("it is held");
    holder.retained_for.expect("it is retained")
}

#[tokio::test(start_paused = true)]
async fn a_dead_holders_lock_is_free_after_one_lease_which_a_failover_restarts() {
    for engine in Engine::BOTH {
        let mut replicas = engine.simulate().await;
        let waiter = replicas.clerk(LONG).await;
        let server = connect_to_leader(&replicas).await;
        let died = Instant::now();
        hold(&server, LEASE).await;
        let next = waiter.acquire("job").await.expect("its lease ends");
        assert_took(died.elapsed(), LEASE, CALLS);
        next.release().await.expect("it is held");

        hold(&server, LEASE).await;
        sleep(LEASE / 2).await;
        replicas.kill_leader().await;
        let killed = Instant::now();
        let _next = waiter.acquire("job").await.expect("its lease ends");
        assert_took(killed.elapsed(), LEASE, FAILOVER);
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_dead_holder_loses_its_lock_while_the_leader_is_paused_again_and_again() {
    const PAUSE: Duration = Duration::from_millis(500);
    for engine in Engine::BOTH {
        let mut replicas = engine.simulate().await;
        let leader = replicas.leader().await;
        let clerk = replicas.clerk(LEASE).await;
        let server = connect_to_leader(&replicas).await;
        let alive = clerk.acquire("other").await.expect("it is free");
        hold(&server, 4 * PAUSE).await;
        let mut pauses = 0;
        while clerk.show("job").await.expect("a reply").is_held() {
            // A session with a short lease makes a timer expire during the pause, as on a busy
            // server.
            open(&server, PAUSE / 5).await;
            replicas.stop(leader);
            sleep(PAUSE).await;
            replicas.wake(leader);
            sleep(PAUSE).await;
            pauses += 1;
            assert!(
                pauses <= 5,
                "the lease must count the time between the pauses"
            );
        }
        assert!(pauses >= 4, "the lease must not count the pauses");
        assert_eq!(alive.state(), GuardState::Held);
    }
}

#[tokio::test(start_paused = true)]
async fn a_retention_ends_although_it_is_renewed_while_its_session_closes() {
    const TIME: Duration = Duration::from_secs(1);
    for engine in Engine::BOTH {
        let replicas = engine.simulate().await;
        let clerk = replicas.clerk(LONG).await;
        let server = connect_to_leader(&replicas).await;
        let first = hold(&server, LONG).await;
        let retain = |seq| Request::Retain {
            id: CallId { seq, ..first },
            acquired: first.seq,
            retention: Retention::new(TIME).expect("less than a day"),
        };
        let client = first.client;
        let session = first.session;
        let close = Request::CloseSession { client, session };
        let retained = Instant::now();
        for batch in [vec![retain(Seq(1))], vec![close, retain(Seq(2))]] {
            let answers = server.batch(without_deadline(), batch).await;
            let answers = answers.expect("a reply").0;
            assert!(answers[0].is_ok(), "{answers:?}");
        }
        let next = clerk.request("job").timeout(LONG).acquire().await;
        let _next = next.expect("the retention ends");
        assert_took(retained.elapsed(), TIME, CALLS);
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_stops_hands_over_the_remaining_time_of_a_retention() {
    const TIME: Duration = Duration::from_hours(23);
    for engine in Engine::BOTH {
        let mut replicas = engine.simulate().await;
        let clerk = replicas.clerk(LONG).await;
        let guard = clerk.acquire("job").await.expect("it is free");
        let retained = Instant::now();
        guard.release_after(TIME).await.expect("it is held");
        sleep(Duration::from_secs(2)).await;
        replicas.terminate(replicas.leader().await).await;
        let left = retained_for(&clerk).await;
        assert_took(retained.elapsed() + left, TIME, FAILOVER);
    }
}
