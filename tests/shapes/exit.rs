//! Programs that end while they hold locks, wait for them, or work under them.

use std::cell::OnceCell;
use std::future::pending;
use std::panic::resume_unwind;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::join_all;
use lockservice::testkit::{Direction, Proxy, Uplink, wait_until};
use lockservice::{Clerk, Servers, blocking};
use tokio::runtime::Runtime;
use tokio::sync::oneshot::{self, channel};
use tokio::task::{JoinSet, LocalSet, spawn_blocking};
use tokio::time::sleep;

use crate::program::{A_WHILE, PATIENCE, Program, SHORT_LEASE};

crate::shapes! {
    a_guard_of_main_is_released_at_exit,
    a_guard_that_outlives_its_runtime_is_held_and_then_released,
    a_join_set_that_is_shut_down_releases_its_guards_at_exit,
    a_static_clerk_releases_dropped_guards_at_exit,
    a_blocking_clerk_releases_dropped_guards_at_exit,
    a_task_that_the_shutdown_drops_keeps_its_lock_for_its_blocking_work,
    a_local_task_that_the_shutdown_drops_keeps_its_lock_for_its_blocking_work,
    a_static_clerk_frees_the_lock_of_a_dropped_task_after_a_lease,
    a_blocking_task_that_owns_its_guard_outlasts_main_and_its_lease,
    blocking_work_outlasts_main_and_its_lease_and_then_releases,
    blocking_work_that_outlasts_close_and_main_releases_however_it_ends,
    a_blocking_job_that_outlasts_main_is_recorded_after_a_short_outage,
    a_blocking_job_whose_success_no_server_can_record_lets_the_process_exit,
    a_blocking_guard_in_a_blocking_task_is_released_after_main,
    a_blocking_guard_in_an_async_task_outlasts_the_shutdown,
    a_thread_local_unlocks_in_its_destructor,
    a_guard_from_a_helper_runtime_is_released_at_the_exit_of_main,
    waiters_that_the_shutdown_drops_leave_the_queue,
    many_distant_clerks_release_concurrently_at_exit,
    #[cfg(unix)]
    a_forked_child_works_as_any_process_and_leaves_its_parents_lock_alone,
}

fn a_guard_of_main_is_released_at_exit(program: &Program) {
    program.runtime().block_on(async {
        let clerk = program.clerk().await;
        let _guard = clerk.acquire(program.job()).await.expect("it is free");
    });
}

fn a_guard_that_outlives_its_runtime_is_held_and_then_released(program: &Program) {
    let acquire = async |clerk: Clerk, name| clerk.acquire(name).await.expect("it is free");
    let _guards = program.runtime().block_on(async {
        let short = acquire(program.clerk_with_short_lease().await, program.job()).await;
        let long = acquire(program.clerk().await, program.lock("long")).await;
        [short, long]
    });
    program.work_for(SHORT_LEASE + A_WHILE);
}

fn a_join_set_that_is_shut_down_releases_its_guards_at_exit(program: &Program) {
    program.runtime().block_on(async {
        let clerk = program.clerk().await;
        let guard = clerk.acquire(program.job()).await.expect("it is free");
        let mut tasks = JoinSet::new();
        tasks.spawn(async move { guard.lost().await });
        tasks.shutdown().await;
    });
}

static CLERK: OnceLock<Clerk> = OnceLock::new();

fn a_static_clerk_releases_dropped_guards_at_exit(program: &Program) {
    // The session's task ends with the first runtime, and the process exits after the second.
    for _ in 0..2 {
        program.runtime().block_on(async {
            let clerk = CLERK.get_or_init(|| program.builder().connect_lazily().expect("valid"));
            let acquired = clerk.request(program.job()).timeout(PATIENCE).acquire();
            let _guard = acquired.await.expect("the first guard is gone");
        });
    }
}

fn a_blocking_clerk_releases_dropped_guards_at_exit(program: &Program) {
    let servers = Runtime::new().expect("a runtime");
    let distant = servers.block_on(Distant::from(&program.servers));
    let clerk = blocking::Clerk::connect_with(distant.builder()).expect("a server answers");
    let _guard = clerk.acquire(program.job()).expect("it is free");
}

/// Works on a blocking thread under `with_lock`, and reports when the work has begun.
async fn work_under_lock(program: Program, clerk: Clerk, begun: oneshot::Sender<()>) {
    let job = program.job();
    let work = move || {
        begun.send(()).expect("main waits");
        program.work_for(A_WHILE);
    };
    let _ = (clerk.with_lock(job, async { spawn_blocking(work).await })).await;
}

fn a_task_that_the_shutdown_drops_keeps_its_lock_for_its_blocking_work(program: &Program) {
    program.runtime().block_on(async {
        let clerk = program.clerk_with_short_lease().await;
        let (begun, has_begun) = channel();
        tokio::spawn(work_under_lock(program.clone(), clerk, begun));
        has_begun.await.expect("it begins");
    });
}

fn a_local_task_that_the_shutdown_drops_keeps_its_lock_for_its_blocking_work(program: &Program) {
    let runtime = program.runtime();
    let tasks = LocalSet::new();
    tasks.block_on(&runtime, async {
        let clerk = program.clerk_with_short_lease().await;
        let (begun, has_begun) = channel();
        tasks.spawn_local(work_under_lock(program.clone(), clerk, begun));
        has_begun.await.expect("it begins");
    });
}

fn a_static_clerk_frees_the_lock_of_a_dropped_task_after_a_lease(program: &Program) {
    program.runtime().block_on(async {
        let clerk = program.clerk_with_short_lease().await;
        let (begun, has_begun) = channel();
        let clerk = CLERK.get_or_init(|| clerk).clone();
        tokio::spawn(work_under_lock(program.clone(), clerk, begun));
        has_begun.await.expect("it begins");
    });
    program.wait_until_free();
}

fn a_blocking_task_that_owns_its_guard_outlasts_main_and_its_lease(program: &Program) {
    program.runtime().block_on(async {
        let short = program.clerk_with_short_lease().await;
        let long = program.clerk().await;
        let short = short.acquire(program.job()).await.expect("it is free");
        let long = long.acquire(program.lock("long")).await.expect("free");
        let program = program.clone();
        let (begun, has_begun) = channel();
        spawn_blocking(move || {
            let _guards = [short, long];
            begun.send(()).expect("main waits");
            program.work_for(SHORT_LEASE + A_WHILE);
        });
        has_begun.await.expect("it begins");
    });
}

fn blocking_work_outlasts_main_and_its_lease_and_then_releases(program: &Program) {
    program.runtime().block_on(async {
        let short = program.clerk_with_short_lease().await;
        let long = program.clerk().await;
        let long = CLERK.get_or_init(|| long);
        for request in [
            short.request(program.job()),
            long.request(program.lock("long")),
        ] {
            let program = program.clone();
            let (begun, has_begun) = channel();
            tokio::spawn(request.with_guard_blocking(move |guard| {
                begun.send(()).expect("main waits");
                program.work_under(guard.name().as_str(), SHORT_LEASE + A_WHILE);
            }));
            has_begun.await.expect("it begins");
        }
    });
}

/// The servers are distant, so a release that nobody waits for is lost with the process.
fn blocking_work_that_outlasts_close_and_main_releases_however_it_ends(program: &Program) {
    let servers = Runtime::new().expect("a runtime");
    let distant = servers.block_on(Distant::from(&program.servers));
    for way in ["lock", "success", "failure", "panic"] {
        let name = program.lock(way);
        program.runtime().block_on(async {
            let clerk = distant.builder().connect().await.expect("a server answers");
            let (begun, has_begun) = channel();
            let (program, lock) = (program.clone(), name.clone());
            let work = move || {
                begun.send(()).expect("main waits");
                program.work_under(&lock, 2 * A_WHILE);
                if way == "panic" {
                    resume_unwind(Box::new("a panic that prints nothing"));
                }
                (way == "success").ok_or(())
            };
            if way == "lock" {
                tokio::spawn(clerk.request(&name).with_guard_blocking(|_| work()));
            } else {
                let job = clerk.once(&name, "key").remember_forever();
                tokio::spawn(job.with_guard_blocking(|_| work()));
            }
            has_begun.await.expect("it begins");
            clerk.close().await;
        });
        let shown = program.rival(async |rival| rival.show(&name).await);
        assert!(!shown.expect("an answer").is_held(), "{way}");
    }
}

/// Runs a `main` that returns as soon as its blocking job has cut the `uplink`.
fn abandon_job(program: &Program, uplink: &Arc<Uplink>, lease: Duration, then: impl FnOnce()) {
    program.runtime().block_on(async {
        let clerk = uplink.builder().lease(lease).connect().await;
        let job = clerk
            .expect("an answer")
            .once(program.job(), "key")
            .remember_forever();
        let uplink = uplink.clone();
        let (succeed, has_succeeded) = channel();
        let job = job.with_guard_blocking(move |_| {
            uplink.cut();
            succeed.send(())
        });
        tokio::select! {
            biased;
            _ = has_succeeded => then(),
            result = job => panic!("no server is reachable: {result:?}"),
        }
    });
}

fn a_blocking_job_that_outlasts_main_is_recorded_after_a_short_outage(program: &Program) {
    let servers = Runtime::new().expect("a runtime");
    let uplink = Arc::new(servers.block_on(Uplink::to(&program.servers)));
    let later = uplink.clone();
    abandon_job(program, &uplink, PATIENCE, || {
        servers.spawn(async move {
            sleep(2 * A_WHILE).await;
            later.mend();
        });
    });
    program.rival(async |rival| {
        let name = format!("{}/.once/key", program.job());
        let record = rival.show(&name).await.expect("an answer");
        let token = record.entries.first().and_then(|it| it.token);
        let broken = rival.break_lock(name, token.expect("a record"), "the test is over");
        let _outcome = broken.await.expect("an answer");
    });
}

fn a_blocking_job_whose_success_no_server_can_record_lets_the_process_exit(program: &Program) {
    let servers = Runtime::new().expect("a runtime");
    let uplink = Arc::new(servers.block_on(Uplink::to(&program.servers)));
    abandon_job(program, &uplink, SHORT_LEASE, || {});
}

fn a_blocking_guard_in_a_blocking_task_is_released_after_main(program: &Program) {
    program.runtime().block_on(async {
        let program = program.clone();
        let (begun, has_begun) = channel();
        spawn_blocking(move || {
            let clerk = blocking::Clerk::connect_with(program.builder()).expect("an answer");
            let _guard = clerk.acquire(program.job()).expect("it is free");
            begun.send(()).expect("main waits");
            program.work_for(A_WHILE);
        });
        has_begun.await.expect("it begins");
    });
}

fn a_blocking_guard_in_an_async_task_outlasts_the_shutdown(program: &Program) {
    let clerk = blocking::Clerk::connect_with(program.builder().lease(SHORT_LEASE));
    let guard = clerk.expect("an answer").acquire(program.job());
    program.runtime().block_on(async {
        let program = program.clone();
        let (begun, has_begun) = channel();
        tokio::spawn(async move {
            let _guard = guard.expect("it is free");
            let work = move || {
                begun.send(()).expect("main waits");
                program.work_for(A_WHILE);
            };
            spawn_blocking(work).await
        });
        has_begun.await.expect("it begins");
    });
}

/// The clerk's own thread-locals are younger, and so are gone by then.
fn a_thread_local_unlocks_in_its_destructor(program: &Program) {
    struct Unlocks(blocking::Clerk, String);
    impl Drop for Unlocks {
        fn drop(&mut self) {
            assert_eq!(self.0.unlock(&self.1), Ok(true));
        }
    }
    thread_local!(static UNLOCKS: OnceCell<Unlocks> = const { OnceCell::new() });
    let program = program.clone();
    let lock = move || {
        let clerk = blocking::Clerk::connect_with(program.builder()).expect("an answer");
        UNLOCKS.with(|it| {
            let Unlocks(clerk, job) = it.get_or_init(|| Unlocks(clerk, program.job()));
            assert_eq!(clerk.lock(job), Ok(true));
        });
    };
    std::thread::spawn(lock).join().expect("no panic");
}

fn a_guard_from_a_helper_runtime_is_released_at_the_exit_of_main(program: &Program) {
    let servers = Runtime::new().expect("a runtime");
    let distant = servers.block_on(Distant::from(&program.servers));
    program.runtime().block_on(async {
        let clerk = distant.builder().connect().await.expect("a server answers");
        let clerk = CLERK.get_or_init(|| clerk);
        let helper = program.clone();
        let acquire = move || helper.runtime().block_on(clerk.acquire(helper.job()));
        let _guard = spawn_blocking(acquire)
            .await
            .expect("no panic")
            .expect("free");
    });
}

fn waiters_that_the_shutdown_drops_leave_the_queue(program: &Program) {
    const WAITERS: u64 = 50;
    program.runtime().block_on(async {
        let clerk = program.clerk().await;
        let clerk = CLERK.get_or_init(|| clerk);
        assert!(clerk.lock(program.job()).await.expect("an answer"));
        for _ in 0..WAITERS {
            let request = clerk.request(program.job());
            tokio::spawn(async move { (request.acquire().await, pending::<()>().await) });
        }
        let waiters = async || clerk.show(program.job()).await.expect("an answer").waiters;
        let all_wait = async || waiters().await == WAITERS;
        wait_until("all wait", PATIENCE, all_wait).await;
    });
    let unlocked = program.rival(async |rival| rival.unlock(program.job()).await);
    assert_eq!(unlocked, Ok(true));
}

fn many_distant_clerks_release_concurrently_at_exit(program: &Program) {
    let servers = Runtime::new().expect("a runtime");
    let distant = servers.block_on(Distant::from(&program.servers));
    program.runtime().block_on(async {
        let acquire = async |number: u32| {
            let clerk = distant.builder().connect().await.expect("a server answers");
            clerk.acquire(program.lock(number)).await.expect("free")
        };
        let _guards = join_all((0..30).map(acquire)).await;
    });
}

#[cfg(unix)]
fn a_forked_child_works_as_any_process_and_leaves_its_parents_lock_alone(program: &Program) {
    let runtime = program.runtime();
    let guard = runtime.block_on(async {
        let acquired = program.clerk().await.acquire(program.lock("parent")).await;
        acquired.expect("it is free")
    });
    let fork::Fork::Parent(child) = fork::fork().expect("a process") else {
        // Tokio cannot drop a runtime whose threads are gone.
        std::mem::forget(runtime);
        drop(guard);
        return program.runtime().block_on(async {
            let short = program.clerk_with_short_lease().await;
            let long = program.clerk().await;
            let _short = short.acquire(program.job()).await.expect("it is free");
            let _long = long.acquire(program.lock("long")).await.expect("free");
            program.work_for(SHORT_LEASE + A_WHILE);
        });
    };
    assert_eq!(fork::waitpid(child).expect("it exits"), 0);
    runtime.block_on(guard.release()).expect("it was held");
}

/// A path to the servers with a round trip of 50 ms.
struct Distant(Vec<Proxy>);

impl Distant {
    async fn from(servers: &Servers) -> Self {
        let start = async |server: &lockservice::transport::Addr| {
            let proxy = Proxy::start(server.clone()).await.expect("a port");
            proxy.delay(Direction::Requests, Duration::from_millis(50));
            proxy
        };
        Self(join_all(servers.addresses().iter().map(start)).await)
    }

    fn builder(&self) -> lockservice::clerk::ClerkBuilder {
        let servers = Servers::of(self.0.iter().map(|it| it.addr().clone()));
        let builder = Clerk::builder(servers.expect("addresses")).discovery(false);
        builder.lease(20 * PATIENCE)
    }
}
