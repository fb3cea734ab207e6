//! What a primary passes between its `Leader` and its driver: watches, polls, quotas and warnings.

use std::num::NonZeroU32;

use super::*;
use crate::config::Quotas;
use crate::engine::pair::core::tests::sessions::{LEASE, granted, notifications};
use crate::service::{Mirror, Quota, Scope};
use crate::types::IdentityHash;

const HOLD: Duration = Duration::from_secs(1);

/// Leaves a watch of the lock `x` waiting at A.
fn watch(world: &mut World) -> u32 {
    let mut mirror = Mirror::new(Scope::Holders(name("x")));
    loop {
        let watch = world.ask(A, mirror.request(HOLD));
        world.run_to_rest();
        match world.reply_to(watch) {
            None => return watch,
            Some(Ok(Answer::Updates(updates))) => drop(mirror.apply(*updates)),
            other => panic!("{other:?}"),
        }
    }
}

fn updates(world: &World, watch: u32) -> usize {
    match world.reply_to(watch) {
        Some(Ok(Answer::Updates(updates))) => updates.page.len(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_watch_is_answered_at_the_end_of_its_hold_or_with_a_call() {
    let mut world = World::new().whole();
    let mut client = world.open_session(A, 1);
    let idle = watch(&mut world);
    world.run(HOLD);
    assert_eq!(updates(&world, idle), 0);
    let woken = watch(&mut world);
    world.answer(A, client.lock("x")).expect("an answer");
    assert_eq!(updates(&world, woken), 1);
}

#[test]
fn an_expiry_answers_polls_and_watches_at_once() {
    let mut world = World::new().whole();
    let [mut holder, mut waiter] = [1, 2].map(|id| TestSession::open(&mut world, A, id));
    granted(world.answer(A, holder.acquire("x")));
    world.answer(A, waiter.acquire("x")).expect("it is queued");
    world.run(LEASE * 15 / 16);
    let poll = world.ask(A, waiter.poll(0));
    let watch = watch(&mut world);
    world.run(LEASE / 16);
    assert_eq!(notifications(world.reply_to(poll)).changes.len(), 1);
    assert_eq!(updates(&world, watch), 2);
}

#[test]
fn a_primary_warns_near_a_limit_and_when_it_refuses() {
    let limits = Limits {
        clients: 1,
        ..Limits::default()
    };
    let mut world = World::new().with_limits(limits).whole();
    let resource = Resource::Clients;
    let percent = 100;
    for warning in [
        LeaderEvent::NearLimit { resource, percent },
        LeaderEvent::Refusing { resource },
    ] {
        world.ask(A, open_request());
        assert_eq!(world.events(A).last(), Some(&Event::Leader(warning)));
    }
}

#[test]
fn a_primary_refuses_by_the_quotas_that_it_is_told() {
    let mut world = World::new().whole();
    let quotas = Quotas {
        sessions: Some(NonZeroU32::MIN),
        ..Quotas::default()
    };
    let table = [(IdentityHash::of("owner"), quotas)].into_iter().collect();
    world.core_mut(A).set_quotas(table);
    let open = Request::OpenSession {
        client: ClientId::from_u128(1).seen_as(Some("owner")),
        terms: None,
    };
    world.answer(A, open.clone()).expect("the first session");
    let quota = Resource::Quota(Quota::Sessions(NonZeroU32::MIN));
    assert_eq!(world.answer(A, open), Err(Refusal::Overloaded(quota)));
}
