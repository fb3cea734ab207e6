//! Locks that one clerk acquires, and others renew, resume and release.

use std::assert_matches;
use std::time::Duration;

use lockservice::testkit::wait_within;
use lockservice::{
    AcquireError, Clerk, GuardState, LossReason, ReleaseError, Ticket, TicketError, TicketGuard,
};
use tokio::time::{Instant, sleep, timeout};

use super::fixture::{CALLS, Engine, LONG, assert_took, has_waiters};

/// No test waits it out: a lock that comes free was released.
const HOUR: Duration = Duration::from_hours(1);

/// Tests wait it out.
const SHORT: Duration = Duration::from_secs(3);

async fn ticket(clerk: &Clerk, lease: Duration) -> Ticket {
    let acquired = clerk.request("job").timeout(LONG).acquire_ticket(lease);
    acquired.await.expect("it comes free").0
}

async fn resume(clerk: &Clerk, ticket: &Ticket) -> TicketGuard {
    clerk.resume_ticket(ticket).await.expect("it is held")
}

async fn lost(guard: &TicketGuard) -> LossReason {
    timeout(LONG, guard.lost()).await.expect("it is lost")
}

async fn is_held(clerk: &Clerk) -> bool {
    clerk.show("job").await.expect("an answer").is_held()
}

#[tokio::test(start_paused = true)]
async fn a_ticket_outlives_its_clerk_and_a_leader_and_never_touches_the_next_holder() {
    for engine in Engine::BOTH {
        let mut replicas = engine.simulate().await;
        let alice = replicas.clerk(LONG).await;
        let bob = replicas.clerk(LONG).await;
        let (ticket, token) = alice.acquire_ticket("job", HOUR).await.expect("free");
        assert!(!ticket.to_string().starts_with(&alice.client().to_string()));
        alice.close().await;
        let next = tokio::spawn(bob.request("job").acquire_ticket(HOUR));
        has_waiters(&bob, "job", 1).await;

        replicas.kill_leader().await;
        assert_eq!(bob.renew_ticket(&ticket).await, Ok(token));
        assert_eq!(bob.release_ticket(&ticket).await, Ok(()));
        let (next, next_token) = next.await.expect("no panic").expect("its turn");
        assert!(next_token > token);
        assert_eq!(bob.renew_ticket(&ticket).await, Err(TicketError::Ended));
        assert_eq!(bob.release_ticket(&ticket).await, Err(TicketError::Ended));
        let resumed = bob.resume_ticket(&ticket).await;
        assert_eq!(resumed.err(), Some(TicketError::Ended));
        assert_eq!(bob.renew_ticket(&next).await, Ok(next_token));
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_without_a_ticket_leaves_nothing() {
    for engine in Engine::BOTH {
        let replicas = engine.simulate().await;
        let alice = replicas.clerk(LONG).await;
        let bob = replicas.clerk(LONG).await;
        let held = alice.acquire("job").await.expect("it is free");
        let tried = bob.request("job").try_acquire_ticket(HOUR).await;
        assert!(!tried.expect("an answer").is_acquired());
        let short = bob.request("job").queue_timeout(Duration::from_millis(50));
        let error = short.acquire_ticket(HOUR).await.expect_err("it is held");
        assert_matches!(error, AcquireError::TimedOut { .. });
        let error = bob.acquire_ticket("job", 2 * HOUR).await.expect_err("long");
        assert_matches!(error, AcquireError::InvalidLease(_));
        has_waiters(&alice, "job", 0).await;

        let closed = replicas.clerk(LONG).await;
        let waiter = tokio::spawn(closed.request("job").acquire_ticket(HOUR));
        has_waiters(&alice, "job", 1).await;
        closed.close().await;
        assert_eq!(waiter.await.expect("no panic"), Err(AcquireError::Closed));
        has_waiters(&alice, "job", 0).await;

        // This request is granted, and is dropped before its caller has seen the grant.
        let mut waiter = Box::pin(bob.acquire_ticket("job", HOUR));
        assert!(futures::poll!(&mut waiter).is_pending());
        has_waiters(&alice, "job", 1).await;
        held.release().await.expect("it is held");
        drop(waiter);
        wait_within("it is free", LONG, async || !is_held(&alice).await).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_guard_renews_the_tickets_own_lease_until_it_is_detached() {
    for engine in Engine::BOTH {
        let replicas = engine.simulate().await;
        let clerk = replicas.clerk(HOUR).await;
        let guard = resume(&clerk, &ticket(&clerk, SHORT).await).await;
        assert!(guard.safe_until() <= Instant::now().into_std() + SHORT);
        sleep(2 * SHORT).await;
        assert_eq!(guard.state(), GuardState::Held);
        let token = guard.token();
        let detached = guard.detach();
        let renewed = Instant::now();
        assert_eq!(clerk.renew_ticket(&detached).await, Ok(token));
        let _next = clerk.acquire("job").await.expect("it expires");
        assert_took(renewed.elapsed(), SHORT, CALLS);
    }
}

#[tokio::test(start_paused = true)]
async fn two_guards_of_a_ticket_are_one_holder_and_learn_of_its_end() {
    for engine in Engine::BOTH {
        let replicas = engine.simulate().await;
        let alice = replicas.clerk(LONG).await;
        let bob = replicas.clerk(LONG).await;
        let shared = ticket(&alice, HOUR).await;
        let one = resume(&alice, &shared).await;
        let other = resume(&bob, &shared).await;
        assert_eq!(one.token(), other.token());
        assert!(one.safe_until() > Instant::now().into_std() + HOUR / 2);
        one.release().await.expect("it is held");
        let next = ticket(&alice, HOUR).await;
        assert_eq!(lost(&other).await, LossReason::SessionLost);
        let error = ReleaseError::Lost(LossReason::SessionLost);
        assert_eq!(other.release().await, Err(error));

        let guard = resume(&bob, &next).await;
        let broken = alice.break_lock("job", guard.token(), "test").await;
        assert!(broken.expect("an answer").is_broken());
        assert_eq!(lost(&guard).await, LossReason::Broken);
        assert_eq!(alice.release_ticket(&next).await, Err(TicketError::Broken));

        drop(resume(&bob, &ticket(&alice, HOUR).await).await);
        let guard = resume(&bob, &ticket(&alice, HOUR).await).await;
        bob.close().await;
        assert_eq!(lost(&guard).await, LossReason::Closed);
        wait_within("it is free", LONG, async || !is_held(&alice).await).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_guard_that_is_cut_off_is_lost_and_leaves_the_lock_to_the_one_that_took_over() {
    for engine in Engine::BOTH {
        let replicas = engine.simulate().await;
        let clerk = replicas.clerk(LONG).await;
        let (cut_off, uplink) = replicas.clerk_with_uplink(LONG).await;
        let ticket = ticket(&clerk, SHORT).await;
        let old = resume(&cut_off, &ticket).await;
        let new = resume(&clerk, &ticket).await;
        uplink.cut();
        let cut = Instant::now();
        let safe_for = old.safe_until() - cut.into_std();
        assert_eq!(lost(&old).await, LossReason::Expired);
        assert_took(cut.elapsed(), safe_for, CALLS);
        uplink.mend();
        drop(old);
        cut_off.close_with_tickets().await;
        assert_ne!(new.state(), GuardState::Lost);
        assert_eq!(new.release().await, Ok(()));
    }
}

/// The servers restart the lease when the request arrives, however late their reply does.
#[tokio::test(start_paused = true)]
async fn the_lease_of_a_resumed_ticket_counts_from_the_request() {
    const ROUND_TRIP: Duration = Duration::from_millis(400);
    for engine in Engine::BOTH {
        let replicas = engine.simulate().await;
        let (clerk, uplink) = replicas.clerk_with_uplink(LONG).await;
        let ticket = ticket(&clerk, SHORT).await;
        uplink.delay(ROUND_TRIP);
        let asked = Instant::now();
        let guard = resume(&clerk, &ticket).await;
        assert!(asked.elapsed() >= ROUND_TRIP);
        let safe_for = guard.safe_until() - asked.into_std();
        assert!(safe_for <= SHORT, "{safe_for:?}");
    }
}
