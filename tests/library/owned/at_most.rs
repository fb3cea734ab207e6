//! A program that hangs gives up the locks that have a hold limit, and keeps the others.

use std::sync::mpsc::{Receiver, sync_channel};
use std::time::{Duration, Instant};

use futures::future::join_all;
use lockservice::blocking;
use lockservice::clerk::{AcquireError, GuardState, LossReason, OnceError};
use lockservice::internals::config::AT_MOST_MARGIN;
use lockservice::transport::Servers;
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;

use super::fixture::{Engine, LONG, clerk, has_waiters};
use super::vanish::runtime;

const LIMIT: Duration = Duration::from_secs(2);

/// Lets a program hang until its rival has had its locks.
struct Hang {
    begun: oneshot::Sender<()>,
    over: Receiver<()>,
}

impl Hang {
    fn block_this_thread(self) {
        self.begun.send(()).expect("the rival waits");
        self.over.recv().expect("the rival got the locks");
    }
}

/// Runs `program` on each engine, and checks that a rival gets the locks `names` while it hangs.
async fn a_rival_gets(names: &[&str], program: fn(Servers, Hang)) {
    let check = async |engine: Engine| {
        let replicas = engine.start().await;
        let rival = replicas.clerk(LONG).await;
        let servers = replicas.servers().clone();
        let (begun, hangs) = oneshot::channel();
        let (wake, over) = sync_channel(1);
        let started = Instant::now();
        let program = spawn_blocking(move || program(servers, Hang { begun, over }));
        hangs.await.expect("it has its locks");
        let request = rival.request_all(names.iter().copied()).timeout(LONG / 2);
        let guards = request.acquire().await.expect("they come free");
        assert!(started.elapsed() >= LIMIT + AT_MOST_MARGIN);
        wake.send(()).expect("it still hangs");
        program.await.expect("no panic");
        guards.release().await.expect("held");
    };
    join_all(Engine::BOTH.map(check)).await;
}

#[tokio::test]
async fn a_task_that_blocks_its_only_thread_gives_its_lock_up() {
    a_rival_gets(&["x"], |servers, hang| {
        runtime(Builder::new_current_thread()).block_on(async {
            let holder = clerk(&servers, LONG).await;
            let other = holder.acquire("other").await.expect("free");
            let guard = holder
                .request("x")
                .at_most(LIMIT)
                .acquire()
                .await
                .expect("free");
            hang.block_this_thread();
            assert_eq!(guard.lost().await, LossReason::HeldTooLong);
            other.release().await.expect("held");
        });
    })
    .await;
}

#[tokio::test]
async fn a_lock_that_is_granted_to_a_program_that_hangs_already_is_given_up() {
    a_rival_gets(&["x"], |servers, hang| {
        runtime(Builder::new_current_thread()).block_on(async {
            let holder = clerk(&servers, LONG).await;
            let first = holder.acquire("x").await.expect("free");
            let waiter = tokio::spawn(holder.request("x").at_most(LIMIT).acquire());
            has_waiters(&holder, "x", 1).await;
            drop(first);
            hang.block_this_thread();
            let acquired = waiter.await.expect("no panic");
            assert_eq!(acquired.err(), Some(AcquireError::HeldTooLong));
        });
    })
    .await;
}

#[tokio::test]
async fn a_thread_of_a_blocking_clerk_gives_up_every_kind_of_lock() {
    a_rival_gets(&["one", "any", "all", "job"], |servers, hang| {
        let holder = blocking::Clerk::connect(servers).expect("a server answers");
        let one = holder.request("one").at_most(LIMIT).acquire();
        let any = holder.request_any(["any"]).at_most(LIMIT).acquire();
        let all = holder.as_async().request_all(["all"]).at_most(LIMIT);
        let all = holder.block_on(all.acquire());
        let job = holder
            .once("job", "key")
            .remember_forever()
            .at_most(LIMIT)
            .begin();
        let job = job.expect("free").due().expect("not done");
        hang.block_this_thread();
        assert_eq!(one.expect("free").state(), GuardState::Lost);
        assert_eq!(any.expect("free").state(), GuardState::Lost);
        assert_eq!(all.expect("free")[0].state(), GuardState::Lost);
        assert_eq!(job.succeed(), Err(OnceError::Lost(LossReason::HeldTooLong)));
    })
    .await;
}
