//! A sync beside clients that are faster than it, and what both servers say of it.

use std::iter::from_fn;

use super::invariants::step;
use super::unplugged::{INSTANT, NO, YES};
use super::window::{LONG_NAMES_IN_FRAME, deliver_one, is_payload, syncing};
use super::world::{Client, PEER_TIMEOUT, World, name};
use super::{A, B};
use crate::config::{Limits, MAX_UNACKED_COMMANDS, MIN_MEMORY};
use crate::engine::garbage::Garbage;
use crate::engine::pair::core::replication_queue::ReplicationQueue;
use crate::engine::pair::core::sync_budget::SyncBudget;
use crate::engine::pair::core::{Effect, Event, InStream, Input, Role, SyncFailure};
use crate::machine::Command;
use crate::service::{Answer, Request, RoleName, SyncProgress};
use crate::types::{Retention, ServerId, Token, UnixTime};

fn small() -> Limits {
    Limits {
        memory: Some(MIN_MEMORY),
        ..Limits::default()
    }
}

/// Calls until a call is not answered at once. Returns how many were, and that call.
fn saturate(world: &mut World, client: &mut Client) -> (usize, u32) {
    let mut answered = 0;
    loop {
        let call = world.ask(A, client.unlock("free"));
        match world.reply_to(call) {
            Some(answer) => assert_eq!(answer, NO),
            None => return (answered, call),
        }
        answered += 1;
        assert!(answered < MAX_UNACKED_COMMANDS, "no call is deferred");
    }
}

fn failures(world: &World, server: ServerId) -> Vec<SyncFailure> {
    let cause = |event: &Event| match event {
        Event::SyncBroken { cause } => Some(*cause),
        _ => None,
    };
    world.events(server).iter().filter_map(cause).collect()
}

#[test]
fn a_sync_ends_under_any_load_and_each_of_its_frames_lets_calls_through() {
    let (mut world, mut client) = syncing(World::new().with_limits(small()), 40);
    let mut frames = 0;
    while world.role(A) == RoleName::Standalone {
        let (_, deferred) = saturate(&mut world, &mut client);
        // The last chunks are sent a window before they are acknowledged.
        let is_cutting = world.status(A).sync != Some(SyncProgress::Sending { percent: 100 });
        assert!(deliver_one(&mut world));
        world.run_but(INSTANT, is_payload);
        assert!(!is_cutting || world.reply_to(deferred) == Some(NO));
        frames += 1;
        assert!(frames < 100, "the peer does not catch up");
    }
    world.run(INSTANT);
    world.assert_whole(A);
    assert_eq!(failures(&world, A), []);
}

#[test]
fn deferred_calls_keep_their_order_and_renewals_and_reads_pass_them() {
    let (mut world, mut client) = syncing(World::new().with_limits(small()), 20);
    saturate(&mut world, &mut client);
    let lock = world.ask(A, client.lock("x"));
    let renewal = Request::KeepAlive {
        client: client.id,
        session: client.session,
    };
    let passing = [renewal, Request::IsHeld { name: name("x") }].map(|it| world.ask(A, it));
    assert_eq!(
        passing.map(|it| world.reply_to(it)),
        [Some(Ok(Answer::Done)), Some(NO)]
    );
    // There is room again, but the deferred calls have not been executed yet.
    deliver_one(&mut world);
    let unlock = world.ask(A, client.unlock("x"));
    world.run_but(INSTANT, is_payload);
    assert_eq!(
        [lock, unlock].map(|it| world.reply_to(it)),
        [Some(YES), Some(YES)]
    );
}

#[test]
fn deferred_calls_are_executed_when_the_sync_breaks() {
    let (mut world, mut client) = syncing(World::new().with_limits(small()), 20);
    let (_, deferred) = saturate(&mut world, &mut client);
    world.halt(B);
    world.run(INSTANT);
    assert_eq!(world.reply_to(deferred), Some(NO));
    assert_eq!(failures(&world, A), [SyncFailure::Closed]);
}

#[test]
fn the_budget_is_half_the_queue_and_grows_with_the_snapshot_and_the_acknowledgements() {
    let call = Command::Clock { time: UnixTime(1) };
    let spend = |budget: &mut SyncBudget, limits: &Limits, quarters_sent: u64| {
        let sent = |whole| whole / 4 * quarters_sent;
        from_fn(|| {
            budget
                .has_room(limits, sent)
                .then(|| budget.note_queued(&call))
        })
        .count()
    };
    let limits = Limits::default();
    let mut budget = SyncBudget::default();
    budget.note_queued(&Command::Elapse {
        token: Token(1),
        left: Retention::ZERO,
    });
    assert_eq!(spend(&mut budget, &limits, 0), MAX_UNACKED_COMMANDS / 2);
    assert_eq!(spend(&mut budget, &limits, 4), MAX_UNACKED_COMMANDS / 4);
    (0..10).for_each(|_| budget.note_acked(&call));
    assert_eq!(spend(&mut budget, &limits, 4), 5);

    let calls = spend(&mut SyncBudget::default(), &small(), 0) as u64;
    let half = small().unacked_bytes() / 2;
    assert_eq!(calls, half.div_ceil(call.queued_bytes()));
}

#[test]
fn both_servers_report_how_far_the_sync_is() {
    let (mut world, _) = syncing(World::new(), 32);
    let progress = |world: &World| [A, B].map(|server| world.status(server).sync);
    let mut seen = vec![progress(&world)];
    while deliver_one(&mut world) && world.role(A) == RoleName::Standalone {
        seen.push(progress(&world));
    }
    let figures = |it: &[_; 2]| match *it {
        [
            Some(SyncProgress::Sending { percent }),
            Some(SyncProgress::Receiving { locks }),
        ] => (percent, locks),
        other => panic!("{other:?}"),
    };
    let (percents, locks): (Vec<_>, Vec<_>) = seen.iter().map(figures).unzip();
    assert!(percents.is_sorted() && locks.is_sorted_by(|a, b| a < b));
    assert!((50..55).contains(&percents[0]), "{percents:?}");
    assert_eq!((locks[0], percents.last()), (0, Some(&100)));
    world.run_to_rest();
    assert_eq!(progress(&world), [None, None]);
    assert!(world.events(B).contains(&Event::Receiving));
}

#[test]
fn each_server_says_why_a_sync_is_broken_off() {
    let (mut world, _) = syncing(World::new(), 2);
    world.run_but(PEER_TIMEOUT, is_payload);
    assert_eq!(failures(&world, A), [SyncFailure::Unacknowledged]);
    assert_eq!(failures(&world, B), [SyncFailure::Closed]);

    let (mut world, _) = syncing(World::new(), 2);
    world.run_but(PEER_TIMEOUT, |_| true);
    for server in [A, B] {
        assert_eq!(failures(&world, server), [SyncFailure::Silent]);
    }
}

fn garbage(world: &World, server: ServerId, input: Input<super::world::Caller>) -> Vec<Garbage> {
    let effects = step(&mut world.core(server).clone(), world.now, input);
    let garbage = |effect| match effect {
        Effect::Dispose(garbage) => Some(*garbage),
        _ => None,
    };
    effects.into_iter().filter_map(garbage).collect()
}

#[test]
fn the_core_frees_neither_end_of_a_broken_sync_nor_its_timers() {
    let (mut world, mut client) = syncing(World::new(), 20);
    world.ask(A, client.lock("x"));
    deliver_one(&mut world);

    let stream = InStream(u64::MAX);
    let prober = world.core(A).peer_info();
    let received = garbage(&world, B, Input::Probe { stream, prober });
    assert!(
        matches!(&received[..], [Garbage::State(it)] if it.locks() >= LONG_NAMES_IN_FRAME as u64)
    );

    let Role::Primary(primary) = &world.core(A).role else {
        panic!("no primary");
    };
    let stream = primary
        .queue()
        .and_then(ReplicationQueue::stream)
        .expect("a sync");
    let unsent = garbage(&world, A, Input::OutStreamClosed { stream });
    assert!(matches!(&unsent[..], [Garbage::Unsent(commands, Some(_))] if commands.len() == 1));

    let view = primary.view.next(B);
    let all = garbage(&world, A, Input::ViewAnnounced { view });
    assert!(matches!(
        &all[..],
        [Garbage::Unsent(..), Garbage::Timers(_), Garbage::State(_)]
    ));
}
