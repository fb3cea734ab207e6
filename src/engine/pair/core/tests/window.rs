//! Several frames in flight, and the leader's own commands among them.

use std::time::Duration;

use super::sessions::{LEASE, TestSession, granted};
use super::unplugged::{INSTANT, YES};
use super::world::{Client, Envelope, Message, PEER_TIMEOUT, World};
use super::{A, B};
use crate::config::{MAX_BATCH_COMMANDS, MAX_PAYLOADS_IN_FLIGHT};
use crate::engine::leader::MAX_UPKEEP_COMMANDS;
use crate::engine::pair::core::Event;
use crate::engine::pair::protocol::Frame;
use crate::machine::Command;
use crate::service::{Request, RoleName};
use crate::types::{Retention, Seq};

/// How many of the longest names fill a chunk or a batch.
pub(super) const LONG_NAMES_IN_FRAME: usize = 45;

pub(super) fn frame_of(envelope: &Envelope) -> Option<&Frame> {
    match &envelope.message {
        Message::Frame { frame, .. } => Some(frame),
        _ => None,
    }
}

fn commands_of(envelope: &Envelope) -> &[Command] {
    match frame_of(envelope) {
        Some(Frame::Forward { commands, .. }) => commands,
        _ => &[],
    }
}

/// Whether it is a chunk, a batch or a join.
pub(super) fn is_payload(envelope: &Envelope) -> bool {
    let frame = frame_of(envelope);
    matches!(
        frame,
        Some(Frame::SnapshotChunk { .. } | Frame::Join { .. })
    ) || !commands_of(envelope).is_empty()
}

fn in_flight(world: &World) -> usize {
    world.wire.iter().filter(|it| is_payload(it)).count()
}

/// Delivers the oldest payload, and its acknowledgement. Returns false if there is none.
pub(super) fn deliver_one(world: &mut World) -> bool {
    let place = world.wire.iter().position(is_payload);
    let Some(oldest) = place.and_then(|place| world.wire.remove(place)) else {
        return false;
    };
    world.deliver(oldest);
    world.run_to_rest_but(is_payload);
    true
}

/// Asks A for locks that fill about that many `frames`.
fn lock_long_names(world: &mut World, client: &mut Client, prefix: char, frames: usize) {
    for number in 0..frames * LONG_NAMES_IN_FRAME {
        world.ask(A, client.lock(&format!("{prefix}{number:01000}")));
    }
}

/// A has a state of about that many `chunks`, and has sent the first of them to B.
pub(super) fn syncing(world: World, chunks: usize) -> (World, Client) {
    let mut world = world.whole();
    let mut client = world.open_session(A, 1);
    world.halt(B);
    world.run_to_rest();
    lock_long_names(&mut world, &mut client, 's', chunks);
    world.start(B);
    world.run_to_rest_but(is_payload);
    assert!(in_flight(&world) > 0, "the sync has begun");
    (world, client)
}

fn has_event(world: &World, is_it: fn(&Event) -> bool) -> bool {
    world.events(A).iter().any(is_it)
}

#[test]
fn a_sync_keeps_a_window_of_chunks_in_flight() {
    let (mut world, _) = syncing(World::new(), 20);
    assert_eq!((in_flight(&world), MAX_PAYLOADS_IN_FLIGHT), (16, 16));
    deliver_one(&mut world);
    assert_eq!(in_flight(&world), 16);
    world.run_to_rest();
    world.assert_whole(A);
}

#[test]
fn only_full_batches_go_beside_another_frame() {
    let mut world = World::new().whole();
    let mut client = world.open_session(A, 1);
    for lock in ["first", "second"] {
        world.ask(A, client.lock(lock));
        assert_eq!(in_flight(&world), 1);
    }
    lock_long_names(&mut world, &mut client, 'a', 4);
    assert_eq!(in_flight(&world), 4);
    lock_long_names(&mut world, &mut client, 'b', 20);
    assert_eq!(in_flight(&world), MAX_PAYLOADS_IN_FLIGHT);
    world.run_to_rest();
    world.assert_whole(A);
}

#[test]
fn the_view_is_made_after_the_last_chunk_and_the_pair_is_whole_after_the_join() {
    let (mut world, mut client) = syncing(World::new(), 3);
    lock_long_names(&mut world, &mut client, 'a', 3);
    let joins = |world: &World| {
        let events = world.events(A).iter();
        let joins = events.filter(|it| matches!(it, Event::BackupJoined { .. }));
        joins.count()
    };
    let before = joins(&world);
    let is_chunk = |it: &Envelope| matches!(frame_of(it), Some(Frame::SnapshotChunk { .. }));
    while world.role(B) == RoleName::Starting {
        let has_chunk = world.wire.iter().any(is_chunk);
        assert_eq!(world.role(A) == RoleName::Standalone, has_chunk);
        assert!(joins(&world) == before && !world.status(A).in_sync);
        assert!(world.core(A).awaits_sync());
        assert!(deliver_one(&mut world));
    }
    assert_eq!(joins(&world), before + 1);
    world.assert_whole(A);
}

/// Lets A catch up with a backlog in that `time`, while more calls arrive than fit into a batch.
/// Returns whether it has made the join, with those calls unacknowledged.
fn joins_after_round_of(time: Duration) -> bool {
    let (mut world, mut client) = syncing(World::new(), 1);
    let mut call = |world: &mut World| {
        for _ in 0..2 * MAX_BATCH_COMMANDS {
            world.ask(A, client.unlock("free"));
        }
    };
    call(&mut world);
    let until = world.machine(A).op();
    world.run_but(time, |it| !commands_of(it).is_empty());
    assert_eq!(world.role(A), RoleName::Standalone, "the link may be slow");
    call(&mut world);
    let is_later = |it: &Envelope| match frame_of(it) {
        Some(Frame::Forward { first_op, .. }) => *first_op > until,
        _ => false,
    };
    world.run_to_rest_but(is_later);
    let unacknowledged: usize = world.wire.iter().map(|it| commands_of(it).len()).sum();
    assert!(unacknowledged > MAX_BATCH_COMMANDS);
    world.role(A) == RoleName::Primary
}

#[test]
fn commands_in_flight_keep_a_peer_from_joining_only_on_a_slow_link() {
    assert!(joins_after_round_of(PEER_TIMEOUT / 2));
    assert!(!joins_after_round_of(PEER_TIMEOUT / 2 + INSTANT));
}

#[test]
fn a_slow_link_is_no_black_hole() {
    let (mut world, _) = syncing(World::new(), 8);
    for _ in 0..10 {
        world.run_but(PEER_TIMEOUT / 2, |it| frame_of(it).is_some());
        deliver_one(&mut world);
    }
    world.assert_whole(A);
    let is_fault = |it: &_| matches!(it, Event::FrameLost { .. } | Event::SyncBroken { .. });
    assert!(!has_event(&world, is_fault), "{:?}", world.events(A));
}

#[test]
fn after_a_lost_frame_one_is_in_flight_at_a_time() {
    let (mut world, _) = syncing(World::new(), 8);
    world.run_but(PEER_TIMEOUT + INSTANT, is_payload);
    assert!(has_event(&world, |it| matches!(
        it,
        Event::FrameLost { .. }
    )));
    assert_eq!(in_flight(&world), 1);
}

/// A whole pair with that many retained locks, which all end in an eighth of a lease.
fn retaining(prefix: &str, count: usize) -> (World, TestSession) {
    let mut world = World::new().whole();
    let mut session = TestSession::open(&mut world, A, 1);
    for number in 0..count {
        retain(&mut world, &mut session, &format!("{prefix}{number}"));
    }
    (world, session)
}

fn retain(world: &mut World, session: &mut TestSession, name: &str) {
    granted(world.answer(A, session.acquire(name)));
    let id = session.next();
    let request = Request::Retain {
        id,
        acquired: Seq(id.seq.0 - 1),
        retention: Retention::new(LEASE / 8).expect("a retention"),
    };
    assert_eq!(world.answer(A, request), YES);
}

#[test]
fn a_primary_has_one_frame_of_upkeep_unacknowledged_however_much_clients_have() {
    let count = 2 * MAX_UPKEEP_COMMANDS + 1;
    let (mut world, _) = retaining("", count);
    let mut client = world.open_session(A, 2);
    for number in 0..MAX_UPKEEP_COMMANDS {
        world.ask(A, client.lock(&format!("busy/{number}")));
    }
    world.run_but(LEASE / 8 + 50 * INSTANT, is_payload);
    assert_eq!(world.machine(A).retained(), (count - 512) as u64);
    world.run(50 * INSTANT);
    assert_eq!(world.machine(B).retained(), 0);
}

#[test]
fn during_a_sync_records_wait_and_retained_locks_end_on_time() {
    let (mut world, mut session) = retaining("job/.once/", MAX_UPKEEP_COMMANDS + 7);
    world.run(10 * INSTANT);
    retain(&mut world, &mut session, "retained");
    world.halt(B);
    world.start(B);
    world.run_but(LEASE / 8, is_payload);
    assert!(world.status(A).sync.is_some());
    assert_eq!(world.machine(A).retained(), 7);
}
