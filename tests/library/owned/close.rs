//! A closed clerk frees no lock under work that the library runs, and loses no record.

use std::future::{Ready, pending};
use std::pin::pin;
use std::sync::mpsc;
use std::time::Duration;

use futures::{FutureExt as _, poll};
use lockservice::testkit::wait_within;
use lockservice::{
    AcquireError, Clerk, GuardState, LossReason, OnceError, OnceRequest, WithLockError, blocking,
};
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{Instant, sleep};
use tokio_util::task::TaskTracker;

use super::fixture::{CALLS, Engine, LONG, Replicas, assert_took, has_waiters};

const SECOND: Duration = Duration::from_secs(1);
const CLOSED: WithLockError = WithLockError::Lost(LossReason::Closed);

fn job(clerk: &Clerk, name: &str) -> OnceRequest {
    clerk.once(name, "key").remember_forever()
}

async fn is_held(clerk: &Clerk, name: &str) -> bool {
    clerk.show(name).await.expect("an answer").is_held()
}

async fn is_done(clerk: &Clerk, name: &str) -> bool {
    let once = job(clerk, name).begin().await;
    once.expect("an answer").due().is_none()
}

/// Work on a thread, which runs until the test lets it end.
struct Work {
    begun: oneshot::Sender<()>,
    end: mpsc::Receiver<()>,
}

impl Work {
    fn new() -> (Self, oneshot::Receiver<()>, mpsc::SyncSender<()>) {
        let (begun, has_begun) = oneshot::channel();
        let (stop, end) = mpsc::sync_channel(1);
        (Self { begun, end }, has_begun, stop)
    }

    fn run(self) {
        self.begun.send(()).expect("the test waits");
        let _ = self.end.recv();
    }
}

/// Runs `work` under the lock `way`. Returns the clerk, and whether the end reports its closing.
async fn start(replicas: &Replicas, way: &'static str, work: Work) -> (Clerk, JoinHandle<bool>) {
    let builder = replicas.builder().lease(LONG);
    if way.starts_with("blocking") {
        let clerk = spawn_blocking(|| blocking::Clerk::connect_with(builder)).await;
        let clerk = clerk.expect("no panic").expect("a server answers");
        let closer = clerk.as_async().clone();
        let ended = spawn_blocking(move || match way {
            "blocking one" => clerk.with_lock(way, |_| work.run()) == Err(CLOSED),
            "blocking all" => clerk.with_locks([way], |_| work.run()) == Err(CLOSED),
            _ => {
                let job = clerk.once(way, "key").remember_forever();
                let ran = job.with_lock(|_| {
                    work.run();
                    Ok::<_, ()>(())
                });
                ran == Err(OnceError::Lost(LossReason::Closed))
            }
        });
        return (closer, ended);
    }
    let clerk = builder.connect().await.expect("a server answers");
    let closer = clerk.clone();
    let ended = tokio::spawn(async move {
        let ended = match way {
            "one" => clerk.with_guard_blocking(way, |_| work.run()).await,
            "all" => {
                (clerk
                    .request_all([way])
                    .with_guards_blocking(|_| work.run()))
                .await
            }
            "any" => (clerk.request_any([way]).with_guard_blocking(|_| work.run())).await,
            "ticket" => {
                let (ticket, _) = clerk.acquire_ticket(way, LONG).await.expect("granted");
                let guard = clerk.resume_ticket(&ticket).await.expect("held");
                guard.with_guard_blocking(|_| work.run()).await
            }
            _ => {
                let job = job(&clerk, way);
                let ran = job.with_guard_blocking(|_| {
                    work.run();
                    Ok::<_, ()>(())
                });
                return ran.await == Err(OnceError::Lost(LossReason::Closed));
            }
        };
        ended == Err(CLOSED)
    });
    (closer, ended)
}

#[tokio::test]
async fn a_thread_keeps_its_lock_after_close_and_its_end_waits_for_the_release() {
    let ways = [
        "one",
        "all",
        "any",
        "ticket",
        "job",
        "blocking one",
        "blocking all",
        "blocking job",
    ];
    for engine in Engine::BOTH {
        let replicas = &engine.start().await;
        let rival = &replicas.clerk(LONG).await;
        let each = ways.map(|way| async move {
            let (work, has_begun, stop) = Work::new();
            let (clerk, ended) = start(replicas, way, work).await;
            has_begun.await.expect("it begins");
            clerk.close().await;
            assert!(is_held(rival, way).await, "{way}");
            drop(stop);
            assert!(ended.await.expect("no panic"), "{way}");
            assert!(!is_held(rival, way).await, "{way}");
            assert!(!is_done(rival, way).await, "{way}");
        });
        futures::future::join_all(each).await;
    }
}

/// Work that nobody polls stands for a thread, so that the clock can be paused.
#[tokio::test(start_paused = true)]
async fn the_lock_of_work_stays_renewed_while_all_else_ends_at_once() {
    for engine in Engine::BOTH {
        let replicas = engine.simulate().await;
        let rival = replicas.clerk(LONG).await;
        let _taken = rival.acquire("taken").await.expect("granted");
        let lease = 3 * SECOND;
        let clerk = replicas.clerk(lease).await;
        let bare = clerk.acquire("bare").await.expect("granted");
        let waiter = tokio::spawn(clerk.request("taken").acquire());
        has_waiters(&rival, "taken", 1).await;

        let guard = clerk.acquire("guard").await.expect("granted");
        let mutex = clerk.mutex("mutex").expect("a name").lock().await;
        let (ticket, _) = clerk
            .acquire_ticket("ticket", lease)
            .await
            .expect("granted");
        let ticket = clerk.resume_ticket(&ticket).await.expect("held");
        let mut work = pin!(futures::future::join3(
            guard.with_guard(async |_| pending::<()>().await),
            (mutex.expect("granted")).with_guard(async |_| pending::<()>().await),
            ticket.with_guard(async |_| pending::<()>().await),
        ));
        assert!(poll!(&mut work).is_pending());

        let begun = Instant::now();
        let closing = tokio::spawn(clerk.clone().close());
        let refused = waiter.await.expect("no panic").err();
        assert_eq!(refused, Some(AcquireError::Closed));
        assert_eq!(clerk.acquire("new").await.err(), Some(AcquireError::Closed));
        assert_eq!(
            (begun.elapsed(), bare.state()),
            (Duration::ZERO, GuardState::Lost)
        );
        closing.await.expect("no panic");
        assert_took(begun.elapsed(), SECOND, CALLS);
        assert!(!is_held(&rival, "bare").await);
        assert_eq!(rival.show("taken").await.expect("an answer").waiters, 0);

        sleep(3 * lease).await;
        for name in ["guard", "mutex", "ticket"] {
            assert!(is_held(&rival, name).await, "{name}");
        }
        assert_eq!(work.await, (Err(CLOSED), Err(CLOSED), Err(CLOSED)));
        sleep(SECOND / 10).await;
        for name in ["guard", "mutex", "ticket"] {
            assert!(!is_held(&rival, name).await, "{name}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn at_most_frees_a_lock_that_close_has_left_to_its_work() {
    for engine in Engine::BOTH {
        let replicas = engine.simulate().await;
        let clerk = replicas.clerk(LONG).await;
        let guard = clerk.request("x").at_most(5 * SECOND).acquire().await;
        let begun = Instant::now();
        let mut work = pin!((guard.expect("granted")).with_guard(async |_| pending::<()>().await));
        assert!(poll!(&mut work).is_pending());
        clerk.close().await;
        let _next = replicas
            .clerk(LONG)
            .await
            .acquire("x")
            .await
            .expect("granted");
        assert!((5 * SECOND..=6 * SECOND + CALLS).contains(&begun.elapsed()));
    }
}

#[tokio::test(start_paused = true)]
async fn work_can_close_its_own_clerk() {
    for engine in Engine::BOTH {
        let replicas = engine.simulate().await;
        let clerk = replicas.clerk(LONG).await;
        let begun = Instant::now();
        let closed = clerk.with_guard("x", async |_| clerk.clone().close().await);
        assert_eq!(closed.await, Err(CLOSED));
        let _next = replicas
            .clerk(LONG)
            .await
            .acquire("x")
            .await
            .expect("granted");
        assert!(begun.elapsed() < SECOND);
    }
}

#[tokio::test(start_paused = true)]
async fn close_waits_for_a_recording_up_to_the_timeout() {
    for engine in Engine::BOTH {
        for (cut, is_recorded) in [
            (Duration::ZERO, true),
            (3 * SECOND, true),
            (LONG / 2, false),
        ] {
            let replicas = engine.simulate().await;
            let (clerk, uplink) = replicas.clerk_with_uplink(LONG).await;
            let (succeed, has_succeeded) = oneshot::channel();
            let running = job(&clerk, "job").with_guard(async |_| {
                uplink.cut();
                succeed.send(())
            });
            tokio::select! {
                result = running => panic!("no server is reachable: {result:?}"),
                _ = has_succeeded => {}
            }
            let begun = Instant::now();
            let closing = clerk.close().map(|()| begun.elapsed());
            let (took, ()) = tokio::join!(closing, sleep(cut).map(|()| uplink.mend()));
            assert!(took <= (cut + SECOND).min(10 * SECOND + CALLS), "{took:?}");
            assert_eq!(
                is_done(&replicas.clerk(LONG).await, "job").await,
                is_recorded,
                "{cut:?}"
            );
        }
    }
}

/// A job that ends after `close` may have been cut short by the shutdown, even if it has not asked
/// its guard. The manual's recipe returns the tracker's token, so that `close` follows the success.
#[tokio::test]
async fn a_job_on_a_thread_is_recorded_only_if_it_ends_before_close() {
    for engine in Engine::BOTH {
        let replicas = engine.start().await;
        let rival = replicas.clerk(LONG).await;
        for (name, waits) in [("early", true), ("late", false)] {
            let clerk = replicas.clerk(LONG).await;
            let (work, has_begun, stop) = Work::new();
            let tasks = TaskTracker::new();
            let token = tasks.token();
            let running = job(&clerk, name).with_guard_blocking(|_| {
                work.run();
                Ok::<_, ()>(token)
            });
            tokio::select! {
                result = running => panic!("it has not been stopped: {result:?}"),
                _ = has_begun => {}
            }
            let mut closing = pin!(clerk.close());
            if !waits {
                assert!(poll!(&mut closing).is_pending());
            }
            drop(stop);
            tasks.close();
            tasks.wait().await;
            closing.await;
            wait_within("its lock is free", LONG, async || {
                !is_held(&rival, name).await
            })
            .await;
            assert_eq!(is_done(&rival, name).await, waits);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_guard_that_is_lost_does_not_call_its_closure() {
    fn never<G>(_: &G) -> Ready<Result<(), ()>> {
        unreachable!("the work has begun")
    }
    for engine in Engine::BOTH {
        let replicas = engine.simulate().await;
        let clerk = replicas.clerk(LONG).await;
        let single = clerk.acquire("one").await.expect("granted");
        let all = clerk.acquire_all(["all"]).await.expect("granted");
        let mutex = clerk.mutex("mutex").expect("a name").lock().await;
        let once = job(&clerk, "job").begin().await.expect("an answer");
        let (ticket, _) = clerk.acquire_ticket("ticket", LONG).await.expect("granted");
        let ticket = clerk.resume_ticket(&ticket).await.expect("held");
        clerk.close().await;
        let lost = Err(CLOSED);
        assert_eq!(single.with_guard(never).await, lost);
        assert_eq!(all.with_guards(never).await, lost);
        assert_eq!(mutex.expect("granted").with_guard(never).await, lost);
        assert_eq!(ticket.with_guard(never).await, lost);
        let job = once.due().expect("it is due");
        assert_eq!(
            job.with_guard(never).await,
            Err(OnceError::Lost(LossReason::Closed))
        );
    }
}

/// The result must tell work that has kept its lock from work that a rival may have overlapped.
#[tokio::test(start_paused = true)]
async fn a_loss_after_close_outranks_closed() {
    for engine in Engine::BOTH {
        let replicas = engine.simulate().await;
        let lease = 3 * SECOND;
        let (clerk, uplink) = replicas.clerk_with_uplink(lease).await;
        let bare = clerk.acquire("bare").await.expect("granted");
        let guard = clerk.acquire("guard").await.expect("granted");
        let watcher = guard.watcher();
        let all = clerk.acquire_all(["all"]).await.expect("granted");
        let mutex = clerk.mutex("mutex").expect("a name").lock().await;
        let once = job(&clerk, "job").begin().await.expect("an answer");
        let mut work = pin!(futures::future::join4(
            guard.with_guard(async |_| pending::<()>().await),
            all.with_guards(async |_| pending::<()>().await),
            (mutex.expect("granted")).with_guard(async |_| pending::<()>().await),
            (once.due().expect("due")).with_guard(async |_| pending::<Result<(), ()>>().await),
        ));
        assert!(poll!(&mut work).is_pending());
        clerk.close().await;
        assert_eq!(watcher.lost().await, Some(LossReason::Closed));
        uplink.cut();
        sleep(lease).await;
        assert_eq!(watcher.lost().await, Some(LossReason::Expired));
        let lost = Err(WithLockError::Lost(LossReason::Expired));
        let of_job = Err(OnceError::Lost(LossReason::Expired));
        assert_eq!(work.await, (lost.clone(), lost.clone(), lost, of_job));
        assert_eq!(bare.lost().await, LossReason::Closed);
    }
}

#[tokio::test]
async fn a_break_of_one_of_several_locks_outranks_closed() {
    for engine in Engine::BOTH {
        let replicas = engine.start().await;
        let clerk = replicas.clerk(LONG).await;
        let rival = replicas.clerk(LONG).await;
        let (work, has_begun, stop) = Work::new();
        let (tell, told) = oneshot::channel();
        let running = clerk.request_all(["a", "b"]).with_guards_blocking(|all| {
            let second = (all[1].token(), all[1].watcher());
            tell.send(second).expect("the test waits");
            work.run();
        });
        let running = tokio::spawn(running);
        has_begun.await.expect("it begins");
        let (token, watcher) = told.await.expect("it was sent");
        clerk.close().await;
        let broken = rival.break_lock("b", token, "a test").await;
        let _outcome = broken.expect("an answer");
        let has_learned = async || watcher.lost().await == Some(LossReason::Broken);
        wait_within("the holder learns of the break", LONG, has_learned).await;
        drop(stop);
        let ended = running.await.expect("no panic");
        assert_eq!(ended, Err(WithLockError::Lost(LossReason::Broken)));
    }
}

/// Time without a leader does not count at the servers, so they would keep the locks for a lease.
#[tokio::test(start_paused = true)]
async fn close_frees_the_locks_of_a_session_that_has_expired_in_an_outage() {
    let lease = 30 * SECOND;
    for engine in Engine::BOTH {
        let mut replicas = engine.simulate().await;
        let (clerk, uplink) = replicas.clerk_with_uplink(lease).await;
        let guard = clerk.acquire("x").await.expect("granted");
        uplink.cut();
        replicas.stop_all();
        assert_eq!(guard.lost().await, LossReason::Expired);
        sleep(2 * SECOND).await;
        for server in replicas.servers().clone().ids() {
            replicas.wake(server);
        }
        let rival = replicas.clerk(LONG).await;
        assert!(is_held(&rival, "x").await);
        uplink.mend();
        clerk.close().await;
        assert!(!is_held(&rival, "x").await);
    }
}

#[tokio::test(start_paused = true)]
async fn close_tries_an_expired_session_for_a_second_and_not_under_work() {
    let lease = 30 * SECOND;
    for engine in Engine::BOTH {
        let mut replicas = engine.simulate().await;
        let (cut_off, _uplink) = replicas.clerk_with_uplink(lease).await;
        let (working, uplink) = replicas.clerk_with_uplink(lease).await;
        let _bare = cut_off.acquire("bare").await.expect("granted");
        let guard = working.acquire("x").await.expect("granted");
        let mut work = pin!(guard.with_guard(async |_| pending::<()>().await));
        assert!(poll!(&mut work).is_pending());
        uplink.cut();
        replicas.stop_all();
        sleep(lease + 2 * SECOND).await;
        let begun = Instant::now();
        cut_off.close().await;
        assert_took(begun.elapsed(), SECOND, CALLS);
        for server in replicas.servers().clone().ids() {
            replicas.wake(server);
        }
        let rival = replicas.clerk(LONG).await;
        uplink.mend();
        working.close().await;
        assert!(is_held(&rival, "x").await);
    }
}
