//! The requests of one clerk reach a lock's queue in the order in which the program made them.

use futures::{FutureExt as _, poll};
use lockservice::clerk::Clerk;
use lockservice::internals::config::CALLS_IN_FLIGHT;

use super::fixture::{Engine, LONG, has_waiters};

/// The clerk has no connection yet, and the requests exceed its limit of calls in flight. Tokens
/// rise in the order of the queue.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_burst_of_readers_and_writers_is_granted_in_order() {
    const REQUESTS: usize = CALLS_IN_FLIGHT + 100;
    for engine in Engine::BOTH {
        let replicas = engine.start().await;
        let other = replicas.clerk(LONG).await;
        let held = other.acquire("x").await.expect("free");
        // The clerk dials the leader and does not hedge, because retries are not ordered, and a
        // busy machine would cause hedges.
        let leader = replicas.servers().address(replicas.leader().await);
        let builder = Clerk::builder(leader.to_string().parse().expect("an address"));
        let clerk = builder
            .hedge_delay(LONG)
            .connect_lazily()
            .expect("valid options");
        let mut tasks = Vec::new();
        for number in 0..REQUESTS {
            let request = clerk.request("x");
            let request = if number % 50 == 1 {
                request
            } else {
                request.shared()
            };
            let mut token = request
                .acquire()
                .map(|it| it.expect("granted").token())
                .boxed();
            assert!(poll!(&mut token).is_pending());
            tasks.push(tokio::spawn(token));
        }
        has_waiters(&other, "x", REQUESTS as u64).await;
        held.release().await.expect("held");
        let mut tokens = Vec::new();
        for task in tasks {
            tokens.push(task.await.expect("no panic"));
        }
        assert!(tokens.is_sorted(), "{tokens:?}");
    }
}
