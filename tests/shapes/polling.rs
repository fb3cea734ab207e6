//! Programs that drop their futures, cancel their tasks, or stop polling.

use std::panic::resume_unwind;
use std::pin::pin;
use std::sync::{Arc, Barrier};
use std::time::Duration;

use futures::future::{join_all, select};
use futures::{StreamExt as _, poll, stream};
use lockservice::testkit::wait_until;
use tokio::sync::oneshot::channel;
use tokio::task::coop::{consume_budget, has_budget_remaining};
use tokio::task::{LocalSet, spawn_local};
use tokio::time::timeout;

use crate::program::{A_WHILE, PATIENCE, Program, WORKERS};

/// More calls than a clerk has in flight.
const CALLS: usize = 1_000;

crate::shapes! {
    a_stream_of_acquisitions_is_released_in_the_body_of_its_loop,
    calls_that_nobody_polls_complete_and_hold_up_no_other,
    the_hold_limits_of_a_stream_end_although_its_loop_hangs,
    aborted_tasks_leave_the_lock_and_its_queue,
    blocking_work_keeps_its_lock_when_its_caller_is_aborted,
    blocking_work_releases_while_its_runtime_is_idle,
    a_call_that_was_begun_without_budget_goes_on_in_the_next_block_on,
    blocking_work_returns_its_output_its_panic_or_its_loss,
    tasks_of_a_local_set_take_turns,
    a_guard_is_released_while_all_workers_are_blocked,
    a_guard_that_is_dropped_between_calls_of_block_on_is_released,
    a_request_that_times_out_in_block_on_leaves_the_queue,
}

fn a_stream_of_acquisitions_is_released_in_the_body_of_its_loop(program: &Program) {
    program.runtime().block_on(async {
        let clerk = program.clerk().await;
        let requests = stream::iter(0..CALLS).map(|it| clerk.acquire(program.lock(it)));
        let mut guards = requests.buffer_unordered(CALLS);
        while let Some(guard) = guards.next().await {
            guard.expect("granted").release().await.expect("held");
        }
    });
}

fn the_hold_limits_of_a_stream_end_although_its_loop_hangs(program: &Program) {
    program.runtime().block_on(async {
        let clerk = program.clerk().await;
        let opened = clerk.with_lock(program.job(), async {}).await;
        opened.expect("it is free");
        let request = |it| clerk.request(program.lock(it)).at_most(2 * A_WHILE);
        let mut guards = stream::iter(0..2)
            .map(|it| request(it).acquire())
            .buffered(2);
        let _first = guards.next().await.expect("two").expect("granted");
        program.wait_until_free();
    });
}

fn calls_that_nobody_polls_complete_and_hold_up_no_other(program: &Program) {
    program.runtime().block_on(async {
        let clerk = program.builder().connect_lazily().expect("valid options");
        let calls = (0..CALLS).map(|it| Box::pin(clerk.lock(program.lock(it))));
        let mut calls: Vec<_> = calls.collect();
        for call in &mut calls {
            assert!(poll!(call).is_pending());
        }
        let prefix = program.lock("");
        let all_held = async || clerk.list(&prefix).await.expect("an answer").len() == CALLS;
        wait_until("all calls are executed", PATIENCE, all_held).await;
        assert!(join_all(calls).await.iter().all(|it| *it == Ok(true)));
        let unlocked = join_all((0..CALLS).map(|it| clerk.unlock(program.lock(it)))).await;
        assert!(unlocked.iter().all(|it| *it == Ok(true)));
    });
}

fn aborted_tasks_leave_the_lock_and_its_queue(program: &Program) {
    program.runtime().block_on(async {
        let clerk = program.clerk().await;
        let work = || {
            clerk
                .request(program.job())
                .with_lock(std::future::pending::<()>())
        };
        let tasks = [(); 3].map(|()| tokio::spawn(work()));
        let two_wait = async || clerk.show(program.job()).await.expect("an answer").waiters == 2;
        wait_until("one holds, and two wait", PATIENCE, two_wait).await;
        tasks.iter().for_each(tokio::task::JoinHandle::abort);
        Program::expect_no_locks(&clerk, &program.job()).await;
    });
}

/// As a web server aborts the handler of a client that has gone.
fn blocking_work_keeps_its_lock_when_its_caller_is_aborted(program: &Program) {
    program.runtime().block_on(async {
        let clerk = program.clerk().await;
        let worker = program.clone();
        let (begun, has_begun) = channel();
        let (aborted, is_aborted) = channel();
        let locks = clerk.request_all([program.job(), program.lock("second")]);
        let handler = tokio::spawn(locks.with_guards_blocking(move |_| {
            begun.send(()).expect("main waits");
            is_aborted.blocking_recv().expect("main aborts");
            worker.work_for(A_WHILE);
        }));
        has_begun.await.expect("it begins");
        handler.abort();
        assert!(handler.await.is_err_and(|it| it.is_cancelled()));
        aborted.send(()).expect("the work goes on");
        Program::expect_no_locks(&clerk, &program.lock("")).await;
    });
}

fn blocking_work_releases_while_its_runtime_is_idle(program: &Program) {
    let runtime = program.runtime();
    let clerk = runtime.block_on(program.clerk());
    let (begun, has_begun) = channel();
    let (idle, is_idle) = channel();
    let work = clerk.with_guard_blocking(program.job(), move |_| {
        begun.send(()).expect("main waits");
        is_idle.blocking_recv().expect("main gives up");
    });
    drop(runtime.block_on(select(Box::pin(work), has_begun)));
    idle.send(()).expect("the work goes on");
    program.wait_until_free();
}

/// Tokio defers the wake-up of a future without budget, and forgets it when `block_on` returns.
fn a_call_that_was_begun_without_budget_goes_on_in_the_next_block_on(program: &Program) {
    let runtime = program.runtime();
    let clerk = runtime.block_on(program.clerk());
    let mut call = pin!(clerk.unlock(program.job()));
    runtime.block_on(async {
        while has_budget_remaining() {
            consume_budget().await;
        }
        assert!(poll!(&mut call).is_pending());
    });
    let answer = runtime.block_on(async { timeout(PATIENCE, call).await });
    assert_eq!(answer, Ok(Ok(false)));
}

fn blocking_work_returns_its_output_its_panic_or_its_loss(program: &Program) {
    program.runtime().block_on(async {
        let clerk = program.clerk().await;
        let worker = program.clone();
        assert_eq!(clerk.with_guard_blocking(program.job(), |_| 7).await, Ok(7));
        let request = clerk.request(program.job());
        let panics = request.with_guard_blocking(|_| resume_unwind(Box::new(7_u8)));
        let panic = tokio::spawn(panics).await.map(|_: Result<(), _>| ());
        assert_eq!(
            panic.expect_err("it panics").into_panic().downcast_ref(),
            Some(&7_u8)
        );
        let broken = clerk.with_guard_blocking(program.job(), move |guard| {
            worker.rival(async |it| it.break_lock(guard.name(), guard.token(), "a test").await)
        });
        let error = broken.await.expect_err("the lock was broken");
        assert!(error.was_begun(), "{error}");
    });
}

fn tasks_of_a_local_set_take_turns(program: &Program) {
    LocalSet::new().block_on(&program.runtime(), async {
        let clerk = program.clerk().await;
        let counter = std::rc::Rc::new(std::cell::Cell::new(0));
        let increment = |_| {
            let request = clerk.request(program.job());
            let clerk = clerk.clone();
            let counter = counter.clone();
            spawn_local(request.with_guard(async move |guard| {
                let read = counter.get();
                clerk.show(guard.name()).await.expect("an answer");
                counter.set(read + 1);
            }))
        };
        for done in join_all((0..20).map(increment)).await {
            done.expect("no panic").expect("it was held");
        }
        assert_eq!(counter.get(), 20);
    });
}

fn a_guard_is_released_while_all_workers_are_blocked(program: &Program) {
    program.runtime().block_on(async {
        let clerk = program.clerk().await;
        let guard = clerk.acquire(program.job()).await.expect("it is free");
        // A current-thread runtime has no workers but this thread.
        let has_workers = tokio::runtime::Handle::current().metrics().num_workers() == WORKERS;
        let workers = if has_workers { WORKERS } else { 0 };
        let barrier = Arc::new(Barrier::new(workers + 1));
        for barrier in vec![barrier.clone(); workers] {
            tokio::spawn(async move { (barrier.wait(), barrier.wait()) });
        }
        barrier.wait();
        drop(guard);
        program.wait_until_free();
        barrier.wait();
    });
}

fn a_guard_that_is_dropped_between_calls_of_block_on_is_released(program: &Program) {
    let runtime = program.runtime();
    let clerk = runtime.block_on(program.clerk());
    for _ in 0..2 {
        drop(
            runtime
                .block_on(clerk.acquire(program.job()))
                .expect("free"),
        );
        program.wait_until_free();
    }
    // Dropping the clerk's last handle closes the session.
    let guard = runtime.block_on(clerk.acquire(program.job()));
    drop((clerk, guard.expect("it is free")));
    program.wait_until_free();
}

fn a_request_that_times_out_in_block_on_leaves_the_queue(program: &Program) {
    let runtime = program.runtime();
    let soon = Duration::from_millis(500);
    let clerk = runtime.block_on(program.clerk());
    assert_eq!(runtime.block_on(clerk.lock(program.job())), Ok(true));
    runtime.block_on(async {
        let mut waiter = pin!(clerk.acquire(program.job()));
        let one_waits = async || clerk.show(program.job()).await.expect("answer").waiters == 1;
        timeout(soon, &mut waiter).await.expect_err("it is held");
        wait_until("the first request waits", PATIENCE, one_waits).await;
        let timed_out = clerk.request(program.job()).timeout(soon).acquire().await;
        timed_out.expect_err("it is held");
    });
    let unlocked = program.rival(async |rival| rival.unlock(program.job()).await);
    assert_eq!(unlocked, Ok(true));
    program.wait_until_free();
}
