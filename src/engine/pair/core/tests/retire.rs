//! Servers that are asked to stop. No time passes in these tests unless they say so: a handover
//! costs clients a few messages and no timeout.

use std::assert_matches;
use std::time::Duration;

use super::window::syncing;
use super::world::{Envelope, Message, PEER_TIMEOUT, World};
use super::{A, B};
use crate::engine::pair::core::{Event, FailureCause, Input, Now, ProbeResult};
use crate::engine::pair::protocol::Frame;
use crate::engine::pair::protocol::{FrameAnswer, PeerState, StreamPurpose};
use crate::service::{Answer, Refusal, Request, RoleName};
use crate::types::ServerId;

fn has_handed_over(world: &World, server: ServerId) -> bool {
    world.core(server).has_handed_over()
}

fn is_ack(envelope: &Envelope) -> bool {
    matches!(envelope.message, Message::FrameAnswer { .. })
}

#[test]
fn a_backup_takes_over_at_once_from_a_primary_that_is_asked_to_stop() {
    let mut world = World::new().whole();
    let mut client = world.open_session(B, 1);
    assert_eq!(world.answer(B, client.lock("x")), Ok(Answer::Call(true)));
    world.end(A);
    let relayed = world.ask(B, client.lock("x"));
    world.run_to_rest();
    assert_eq!(world.role(B), RoleName::Standalone);
    assert_eq!(world.reply_to(relayed), Some(Ok(Answer::Call(false))));
    let cause = FailureCause::Retired;
    let took_over =
        |event: &Event| matches!(event, Event::TookOver { cause: it, .. } if *it == cause);
    assert!(world.events(B).iter().any(took_over));
    assert!(has_handed_over(&world, A), "its peer knows");

    world.halt(A);
    world.start(A);
    world.run(PEER_TIMEOUT * 3);
    world.assert_whole(B);
}

#[test]
fn a_primary_continues_alone_at_once_when_its_backup_is_asked_to_stop() {
    let mut world = World::new().whole();
    let mut client = world.open_session(B, 1);
    let relayed = world.ask(B, client.lock("x"));
    world.run_to_rest_but(is_ack);
    let direct = world.ask(A, client.lock("y"));
    world.end(B);
    world.run_to_rest();
    assert_eq!(world.role(A), RoleName::Standalone);
    assert_eq!(world.reply_to(relayed), Some(Ok(Answer::Call(true))));
    assert_eq!(world.reply_to(direct), Some(Ok(Answer::Call(true))));
    assert!(has_handed_over(&world, B));
    let synced = |event: &Event| matches!(event, Event::SyncBegan { .. });
    assert!(!world.events(A).iter().any(synced), "it is about to end");
}

#[test]
fn a_retired_server_refuses_clients_and_streams() {
    let mut world = World::new().whole();
    let mut client = world.open_session(A, 1);
    world.end(B);
    world.run_to_rest();
    assert_eq!(world.answer(B, client.lock("x")), Err(Refusal::NotReady));
    let view = world.view(A).expect("A has a view");
    let purpose = StreamPurpose::Sync;
    let peer_timeout = PEER_TIMEOUT;
    let frame = Frame::Open {
        view,
        purpose,
        peer_timeout,
    };
    let stream = super::super::InStream(u64::MAX);
    let mut effects = Vec::new();
    let mut core = world.core(B).clone();
    core.step(Now(world.now), Input::Frame { stream, frame }, &mut effects);
    let closed = super::super::Effect::FrameAnswer(FrameAnswer::Closed);
    assert_eq!(effects, [closed]);
    core.step(Now(world.now), Input::ViewAnnounced { view }, &mut effects);
    assert_matches!(core.peer_state(), PeerState::Retired { .. });
}

#[test]
fn two_servers_that_are_asked_to_stop_together_do_not_wait_for_each_other() {
    for first in [A, B] {
        let mut world = World::new().whole();
        let mut client = world.open_session(B, 1);
        let call = world.ask(B, client.lock("x"));
        world.end(first);
        world.end(first.peer());
        world.run_to_rest();
        assert!(world.reply_to(call).is_some());
        for server in ServerId::BOTH {
            assert!(has_handed_over(&world, server), "{server}, {first} first");
        }
    }
}

/// A peer that stops before it can answer tells nothing, and needs to know nothing.
#[test]
fn a_server_that_retires_does_not_wait_for_a_peer_that_is_gone() {
    for (retires, killed) in [(A, B), (B, A)] {
        let mut world = World::new().whole();
        world.end(retires);
        world.halt(killed);
        world.run_to_rest();
        world.run(PEER_TIMEOUT / 4);
        assert!(has_handed_over(&world, retires), "{retires}");
    }
}

/// The peer's probe was sent before both retired, and the peer may stop before it probes again.
#[test]
fn a_server_without_a_stream_tells_its_peer_that_it_retires() {
    let mut world = World::new().whole();
    let is_probe_of_b = |it: &Envelope| it.from == B && matches!(it.message, Message::Probe { .. });
    world.end(A);
    world.run_to_rest_but(is_probe_of_b);
    assert_eq!(
        world.take(is_probe_of_b).len(),
        1,
        "B has seen the stream close"
    );
    world.end(B);
    world.run_to_rest();
    assert!(has_handed_over(&world, A) && has_handed_over(&world, B));
}

/// The probe of a retired peer can arrive late, when the peer runs again and is synced.
#[test]
fn a_probe_of_a_retired_peer_changes_nothing() {
    let changes_nothing = |world: &mut World, server| {
        world.input(server, Input::Wake);
        for view in [None, world.view(server)] {
            let mut core = world.core(server).clone();
            let stream = super::super::InStream(u64::MAX);
            let prober = World::says(PeerState::Retired { view });
            let mut effects = Vec::new();
            core.step(
                Now(world.now),
                Input::Probe { stream, prober },
                &mut effects,
            );
            let info = super::super::Effect::ProbeAnswer(core.peer_info());
            assert_eq!(effects, [info], "{server}, {view:?}");
            assert_eq!(&core, world.core(server), "{server}, {view:?}");
        }
    };
    let mut world = World::new().whole();
    for server in ServerId::BOTH {
        changes_nothing(&mut world, server);
    }
    world.halt(B);
    world.run(PEER_TIMEOUT);
    assert_eq!(world.role(A), RoleName::Standalone);
    changes_nothing(&mut world, A);
    world.start(B);
    let is_ack_of_b = |it: &Envelope| it.from == B && is_ack(it);
    world.run_but(PEER_TIMEOUT / 2, is_ack_of_b);
    assert!(world.core(B).has_stream(), "a chunk is in flight");
    for server in ServerId::BOTH {
        changes_nothing(&mut world, server);
    }
}

#[test]
fn a_server_without_a_peer_has_handed_over_at_once() {
    let mut world = World::new();
    world.start_with(A, true);
    world.run_to_rest();
    assert_eq!(world.role(A), RoleName::Standalone);
    world.end(A);
    assert!(has_handed_over(&world, A));
    let mut world = World::new();
    world.start(A);
    world.end(A);
    assert!(has_handed_over(&world, A));
}

/// Until the peer has joined, the primary has the only copy of the state.
#[test]
fn a_primary_that_syncs_its_peer_stops_when_the_peer_has_joined() {
    let mut world = World::new().whole();
    let mut client = world.open_session(A, 1);
    assert_eq!(world.answer(A, client.lock("x")), Ok(Answer::Call(true)));
    world.halt(B);
    world.run(PEER_TIMEOUT / 100);
    world.start(B);
    let to_b =
        |envelope: &Envelope| envelope.to == B && matches!(envelope.message, Message::Frame { .. });
    world.run_but(PEER_TIMEOUT / 2, to_b);
    assert!(world.wire.iter().any(to_b), "a chunk is in flight");
    world.end(A);
    assert_eq!(world.role(A), RoleName::Standalone, "it serves on");
    world.run_to_rest();
    assert_eq!(world.role(B), RoleName::Standalone);
    assert!(world.is_held(B, "x") && has_handed_over(&world, A));
}

/// A pair in which `stopping` was asked to stop while its peer is stalled. If a call waits for the
/// backup, a primary cannot retire, and continues alone.
fn stopping_beside_stall(stopping: ServerId, has_call: bool) -> World {
    let mut world = World::new().whole();
    let mut client = world.open_session(A, 1);
    assert_eq!(world.answer(A, client.lock("x")), Ok(Answer::Call(true)));
    world.stop(stopping.peer());
    if has_call {
        world.ask(stopping, client.lock("y"));
    }
    world.end(stopping);
    world
}

const STOPS: [(ServerId, bool); 3] = [(A, false), (A, true), (B, false)];

#[test]
fn a_server_that_stops_hands_over_to_a_peer_that_is_stalled_for_less_than_four_seconds() {
    for (stopping, has_call) in STOPS {
        let mut world = stopping_beside_stall(stopping, has_call);
        world.run(Duration::from_millis(3_900));
        assert!(!has_handed_over(&world, stopping), "{stopping}, {has_call}");
        world.wake(stopping.peer());
        world.run(PEER_TIMEOUT / 2);
        assert!(has_handed_over(&world, stopping));
        assert_eq!(world.role(stopping.peer()), RoleName::Standalone);
        assert!(world.is_held(stopping.peer(), "x"));
    }
}

#[test]
fn a_server_that_stops_gives_up_four_seconds_after_it_has_retired_or_lost_its_peer() {
    for (stopping, has_call) in STOPS {
        let mut world = stopping_beside_stall(stopping, has_call);
        let failover = PEER_TIMEOUT * 5 / 4 * has_call.into();
        world.run(failover + Duration::from_secs(4));
        assert!(has_handed_over(&world, stopping), "{stopping}, {has_call}");
    }
}

#[test]
fn a_primary_that_stops_repeats_a_sync_that_a_stall_has_broken() {
    let (mut world, _) = syncing(World::new(), 2);
    assert!(world.core(A).awaits_sync());
    world.stop(B);
    world.end(A);
    world.run(PEER_TIMEOUT * 2);
    assert!(world.status(A).sync.is_none() && world.core(A).awaits_sync());
    world.wake(B);
    world.run(PEER_TIMEOUT * 2);
    assert!(has_handed_over(&world, A) && !world.core(A).awaits_sync());
    assert_eq!(world.role(B), RoleName::Standalone);
}

/// The view from which the peer retired shows a paused server that nobody continued without it.
#[test]
fn an_unconfirmed_server_continues_when_its_peer_has_retired_from_the_same_view() {
    for (sleeper, retires) in [(A, B), (B, A)] {
        let mut world = World::new().whole();
        let mut client = world.open_session(A, 1);
        assert_eq!(world.answer(A, client.lock("x")), Ok(Answer::Call(true)));
        world.stop(sleeper);
        world.run(PEER_TIMEOUT * 9 / 10);
        world.end(retires);
        world.wake(sleeper);
        world.input(sleeper, Input::Wake);
        world.run_to_rest();
        let became_unconfirmed = |event: &Event| matches!(event, Event::Unconfirmed { .. });
        assert!(
            world.events(sleeper).iter().any(became_unconfirmed),
            "{sleeper}"
        );
        assert_eq!(world.role(sleeper), RoleName::Standalone);
        assert!(world.is_held(sleeper, "x"));
    }
}

/// B continued without A, answered, and retired: A's state is old.
#[test]
fn a_server_does_not_continue_from_a_lower_view_than_its_retired_peer() {
    let mut world = World::new().whole();
    let mut client = world.open_session(A, 1);
    world.stop(A);
    world.run(PEER_TIMEOUT * 2 + world.core(B).settings.restart_wait);
    assert_eq!(world.answer(B, client.lock("x")), Ok(Answer::Call(true)));
    world.end(B);
    world.wake(A);
    world.run(PEER_TIMEOUT);
    assert_eq!(world.role(A), RoleName::Starting);
}

/// The primary's probe can cross with the last message of a peer that never joined it.
#[test]
fn a_primary_whose_peer_retired_before_it_joined_continues_alone() {
    let mut world = World::new().whole();
    for view in [None, world.view(B)] {
        let mut core = world.core(A).clone();
        let mut effects = Vec::new();
        let now = Now(world.now);
        let stream = super::super::InStream(u64::MAX);
        let prober = World::says(PeerState::Starting);
        core.step(now, Input::Probe { stream, prober }, &mut effects);
        let probe = effects.iter().find_map(|effect| match effect {
            super::super::Effect::Probe { probe, .. } => Some(*probe),
            _ => None,
        });
        let probe = probe.expect("it asks");
        let result = ProbeResult::Answered(World::says(PeerState::Retired { view }));
        core.step(now, Input::Probed { probe, result }, &mut effects);
        assert_eq!(core.status(now).role, RoleName::Standalone, "{view:?}");
    }
    world.run_to_rest();
}

#[test]
fn a_relay_that_the_primary_sends_back_is_retried_and_then_refused() {
    let mut world = World::new().whole();
    let mut client = world.open_session(B, 1);
    let is_relay = |envelope: &Envelope| matches!(envelope.message, Message::Relay { .. });
    let call = world.ask(B, client.lock("x"));
    for _ in 0..3 {
        assert_eq!(world.reply_to(call), None);
        let relays = world.take(is_relay);
        let [relay] = &relays[..] else {
            panic!("one relay: {relays:?}")
        };
        let Message::Relay { relay, .. } = relay.message else {
            unreachable!()
        };
        let result = Some(Err(Refusal::NotReady));
        world.input(B, Input::Relayed { relay, result });
        world.run_to_rest_but(is_relay);
    }
    assert_eq!(world.reply_to(call), Some(Err(Refusal::NotReady)));
    let retry = client.clone().lock("x");
    assert_matches!(retry, Request::Call { .. });
    world.assert_whole(A);
}
