//! Programs that block or end while they have resumed a ticket, or wait for one.

use std::future::pending;
use std::time::Duration;

use lockservice::testkit::wait_until;
use lockservice::{GuardState, Ticket, blocking};
use tokio::sync::oneshot::channel;

use crate::program::{A_WHILE, PATIENCE, Program, SHORT_LEASE};

crate::shapes! {
    a_resumed_guard_outlasts_a_blocked_runtime,
    a_resumed_guard_learns_of_a_break_while_its_runtime_is_blocked,
    a_resumed_guard_of_main_is_released_at_exit,
    a_resumed_blocking_guard_is_released_at_exit,
    a_resumed_guard_that_the_shutdown_drops_keeps_its_lock,
    a_request_for_a_ticket_that_the_shutdown_drops_leaves_the_queue,
}

/// No test waits it out.
const HOUR: Duration = Duration::from_hours(1);

fn ticket(program: &Program) -> Ticket {
    let acquired = program.rival(async |rival| rival.acquire_ticket(program.job(), HOUR).await);
    acquired.expect("it is free").0
}

fn a_resumed_guard_outlasts_a_blocked_runtime(program: &Program) {
    program.runtime().block_on(async {
        let clerk = program.clerk().await;
        let acquired = clerk.acquire_ticket(program.job(), SHORT_LEASE).await;
        let guard = clerk.resume_ticket(&acquired.expect("it is free").0).await;
        program.work_for(SHORT_LEASE + A_WHILE);
        assert_eq!(guard.expect("it is held").release().await, Ok(()));
    });
}

fn a_resumed_guard_learns_of_a_break_while_its_runtime_is_blocked(program: &Program) {
    let ticket = ticket(program);
    program.runtime().block_on(async {
        let resumed = program.clerk().await.resume_ticket(&ticket).await;
        let guard = resumed.expect("it is held");
        let name = guard.name().expect("the servers tell it");
        program.rival(async |rival| {
            let broken = rival.break_lock(name, guard.token(), "test").await;
            assert!(broken.expect("an answer").is_broken());
            let is_lost = async || guard.state() == GuardState::Lost;
            wait_until("it is told", PATIENCE, is_lost).await;
        });
    });
}

fn a_resumed_guard_of_main_is_released_at_exit(program: &Program) {
    let ticket = ticket(program);
    program.runtime().block_on(async {
        let resumed = program.clerk().await.resume_ticket(&ticket).await;
        let _guard = resumed.expect("it is held");
    });
}

fn a_resumed_blocking_guard_is_released_at_exit(program: &Program) {
    let clerk = blocking::Clerk::connect_with(program.builder()).expect("a server answers");
    let _guard = clerk.resume_ticket(&ticket(program)).expect("it is held");
}

fn a_resumed_guard_that_the_shutdown_drops_keeps_its_lock(program: &Program) {
    let ticket = ticket(program);
    program.runtime().block_on(async {
        let clerk = program.clerk().await;
        let (begun, has_begun) = channel();
        tokio::spawn(async move {
            let _guard = clerk.resume_ticket(&ticket).await.expect("it is held");
            begun.send(()).expect("main waits");
            pending::<()>().await;
        });
        has_begun.await.expect("it begins");
    });
    let released = program.rival(async |rival| rival.release_ticket(&ticket).await);
    assert_eq!(released, Ok(()));
}

fn a_request_for_a_ticket_that_the_shutdown_drops_leaves_the_queue(program: &Program) {
    let ticket = ticket(program);
    program.runtime().block_on(async {
        let clerk = program.clerk().await;
        tokio::spawn(clerk.request(program.job()).acquire_ticket(HOUR));
        let waits = async || clerk.show(program.job()).await.expect("an answer").waiters == 1;
        wait_until("it waits", PATIENCE, waits).await;
    });
    let released = program.rival(async |rival| rival.release_ticket(&ticket).await);
    assert_eq!(released, Ok(()));
}
