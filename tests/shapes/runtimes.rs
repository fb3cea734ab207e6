//! Programs that use one clerk from several runtimes.

use futures::{StreamExt as _, stream};
use lockservice::clerk::GuardState;
use lockservice::internals::config::CALL_WINDOW;
use lockservice::testkit::{Proxy, wait_until};
use lockservice::{Clerk, Servers};
use tokio::task::{spawn_blocking, yield_now};

use crate::program::{A_WHILE, PATIENCE, Program, SHORT_LEASE};

crate::shapes! {
    a_helper_runtime_that_ends_costs_no_other_guard_its_lock,
    a_clerk_outlives_the_runtime_that_connected_it,
    a_release_that_an_idle_runtime_has_begun_holds_up_no_other_runtime,
    a_clerk_is_closed_while_its_runtime_is_idle,
    closing_a_clerk_closes_its_sockets_although_a_clone_exists,
}

fn a_helper_runtime_that_ends_costs_no_other_guard_its_lock(program: &Program) {
    program.runtime().block_on(async {
        let clerk = program.clerk_with_short_lease().await;
        let program = program.clone();
        let clone = clerk.clone();
        let helper = program.clone();
        let acquire_once = move || {
            let runtime = helper.runtime();
            let guard = runtime.block_on(clone.acquire(helper.lock("once")));
            let released = runtime.block_on(guard.expect("it is free").release());
            (runtime, released.expect("it was held"))
        };
        let (helper, ()) = spawn_blocking(acquire_once).await.expect("no panic");
        let guard = clerk.acquire(program.job()).await.expect("it is free");
        let work = move || {
            drop(helper);
            program.work_for(SHORT_LEASE + A_WHILE);
        };
        spawn_blocking(work).await.expect("no panic");
        assert_eq!(guard.state(), GuardState::Held);
        guard.release().await.expect("it was held");
    });
}

/// As a clerk in a `static` does when two tests run at the same time.
fn a_clerk_outlives_the_runtime_that_connected_it(program: &Program) {
    let first = program.runtime();
    let second = program.runtime();
    let clerk = first.block_on(program.clerk_with_short_lease());
    let guard = first.block_on(clerk.acquire(program.job()));
    let guard = guard.expect("it is free");
    drop(first);
    program.work_for(SHORT_LEASE + A_WHILE);
    second.block_on(async {
        let next = tokio::spawn(clerk.request(program.job()).acquire());
        guard.contended().await;
        guard.release().await.expect("it was held");
        let next = next.await.expect("no panic").expect("its turn");
        next.release().await.expect("it was held");
    });
}

/// An unanswered call keeps later ones from running more than a window ahead.
fn a_release_that_an_idle_runtime_has_begun_holds_up_no_other_runtime(program: &Program) {
    let first = program.runtime();
    let second = program.runtime();
    let clerk = first.block_on(async {
        let clerk = program.clerk().await;
        drop(clerk.acquire(program.job()).await.expect("it is free"));
        yield_now().await;
        clerk
    });
    let cycle = async |number| {
        let guard = clerk.acquire(program.lock(number)).await.expect("free");
        guard.release().await.expect("it was held");
    };
    second.block_on(cycle(0));
    second.block_on(stream::iter(0..=CALL_WINDOW / 2).for_each_concurrent(100, cycle));
    program.wait_until_free();
}

fn a_clerk_is_closed_while_its_runtime_is_idle(program: &Program) {
    let first = program.runtime();
    let second = program.runtime();
    let clerk = first.block_on(program.clerk());
    let guard = first.block_on(clerk.acquire(program.job()));
    let guard = guard.expect("it is free");
    second.block_on(clerk.close());
    assert_eq!(guard.state(), GuardState::Lost);
    program.wait_until_free();
}

fn closing_a_clerk_closes_its_sockets_although_a_clone_exists(program: &Program) {
    program.runtime().block_on(async {
        let mut proxies = Vec::new();
        for server in program.servers.addresses() {
            proxies.push(Proxy::start(server.clone()).await.expect("a port"));
        }
        let servers = Servers::of(proxies.iter().map(|it| it.addr().clone()));
        let builder = Clerk::builder(servers.expect("addresses")).discovery(false);
        let clerk = builder.connect().await.expect("a server answers");
        let _guard = clerk.acquire(program.job()).await.expect("it is free");
        let open = || proxies.iter().map(|it| it.traffic().open).sum::<u64>();
        assert!(open() > 0);
        clerk.clone().close().await;
        wait_until("the sockets close", PATIENCE, async || open() == 0).await;
        assert!(clerk.status().await.iter().all(|it| it.status.is_ok()));
        wait_until("they stay closed", PATIENCE, async || open() == 0).await;
    });
}
