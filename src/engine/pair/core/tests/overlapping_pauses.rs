//! Both servers are paused, and one wakes up first: the traces of a stranded server (rule M8).

use super::unplugged::{NO, YES, is_probe};
use super::world::{Client, Envelope, Message, PEER_TIMEOUT, World};
use super::{A, B};
use crate::engine::pair::core::{Event, Input};
use crate::engine::pair::protocol::Frame;
use crate::service::{Refusal, RoleName};
use crate::types::ServerId;

/// A pair in which the lock `x` is held. Both servers were paused, and `first` has just woken up.
fn woken(first: ServerId) -> (World, Client) {
    let mut world = World::new().whole();
    let mut client = world.open_session(A, 1);
    assert_eq!(world.answer(A, client.lock("x")), YES);
    world.stop(A);
    world.stop(B);
    world.run(PEER_TIMEOUT);
    world.wake(first);
    (world, client)
}

#[test]
fn m8_silence_does_not_make_an_unconfirmed_server_drop_its_state() {
    for first in [A, B] {
        let (mut world, mut client) = woken(first);
        world.run(PEER_TIMEOUT * 10);
        let refused = world.ask(first, client.lock("y"));
        assert_eq!(world.reply_to(refused), Some(Err(Refusal::NotReady)));
        let status = world.status(first);
        assert!(status.unconfirmed && !status.cut_off, "{status:?}");
        let count = |event| {
            world
                .events(first)
                .iter()
                .filter(|it| **it == event)
                .count()
        };
        assert_eq!([Event::Stranded, Event::CutOff].map(count), [1, 0]);

        world.wake(first.peer());
        world.run(PEER_TIMEOUT * 2);
        world.assert_whole(A);
        assert_eq!(world.answer(first, client.lock("x")), NO);
        assert_eq!(world.answer(first, client.lock("y")), YES);
    }
}

#[test]
fn m8_a_stranded_backup_probes_on_if_its_stream_returns_before_the_answer() {
    let (mut world, _) = woken(B);
    world.run(PEER_TIMEOUT * 3 / 2);
    world.wake(A);
    world.run_but(PEER_TIMEOUT * 3 / 4, |it| is_probe(it) && it.from == B);
    world.run(PEER_TIMEOUT);
    assert!(!world.status(B).unconfirmed);
    world.assert_whole(A);
}

#[test]
fn m8_a_stranded_server_yields_to_a_peer_that_had_taken_over() {
    for first in [A, B] {
        let other = first.peer();
        let mut world = World::new().whole();
        let mut client = world.open_session(A, 1);
        world.stop(first);
        world.run(PEER_TIMEOUT * 2);
        assert_eq!(world.answer(other, client.lock("x")), YES);
        world.stop(other);
        world.wake(first);
        world.run(PEER_TIMEOUT * 3);
        let refused = world.ask(first, client.lock("x"));
        assert_eq!(world.reply_to(refused), Some(Err(Refusal::NotReady)));

        world.wake(other);
        world.run(PEER_TIMEOUT * 3);
        world.assert_whole(other);
        assert_eq!(world.answer(first, client.lock("x")), NO);
    }
}

#[test]
fn m8_a_stranded_server_drops_its_state_if_its_peer_is_killed() {
    for first in [A, B] {
        let (mut world, _) = woken(first);
        world.run(PEER_TIMEOUT * 3);
        world.halt(first.peer());
        world.run(PEER_TIMEOUT * 2);
        assert_eq!(world.role(first), RoleName::Starting);
    }
}

#[test]
fn a_stranded_server_retires_at_once_and_interrupts_the_calls_that_wait() {
    for first in [A, B] {
        let (mut world, mut client) = woken(first);
        let waiting = world.ask(first, client.lock("y"));
        world.run(PEER_TIMEOUT * 3 / 2);
        assert_eq!(world.reply_to(waiting), None);
        world.end(first);
        assert_eq!(world.reply_to(waiting), Some(Err(Refusal::Interrupted)));

        world.run(world.core(first).settings.restart_wait + PEER_TIMEOUT / 8);
        assert!(world.core_mut(first).has_handed_over());
        let is_warning = |it: &Event| matches!(it, Event::RetiredUnheard { .. });
        assert!(world.events(first).iter().any(is_warning));
    }
}

/// The join, and the later frames of its view.
fn is_of_the_join(envelope: &Envelope) -> bool {
    matches!(&envelope.message, Message::Frame { frame, .. } if frame.view().number == 3)
}

/// A was paused, and has stepped down. B holds `x`, has synced A, and its join is in flight.
fn joining() -> (World, Client) {
    let mut world = World::new().whole();
    let mut client = world.open_session(A, 1);
    world.stop(A);
    world.run(PEER_TIMEOUT * 2);
    assert_eq!(world.answer(B, client.lock("x")), YES);
    world.wake(A);
    world.run_but(PEER_TIMEOUT / 4, is_of_the_join);
    assert_eq!(world.role(A), RoleName::Starting);
    assert_eq!(world.role(B), RoleName::Primary);
    (world, client)
}

#[test]
fn m8_a_primary_that_is_paused_before_its_join_arrives_keeps_the_only_copy() {
    let (mut world, mut client) = joining();
    world.stop(B);
    world.run_but(PEER_TIMEOUT * 2, is_of_the_join);
    world.wake(B);
    world.run(PEER_TIMEOUT * 3);
    world.assert_whole(B);
    assert_eq!(world.answer(A, client.lock("x")), NO);
}

#[test]
fn m8_a_peer_that_has_restarted_since_its_sync_confirms_nothing() {
    let (mut world, mut client) = joining();
    world.stop(B);
    world.run(PEER_TIMEOUT * 2);
    assert_eq!(world.answer(A, client.lock("y")), YES);
    world.halt(A);
    world.start(A);
    world.wake(B);
    world.run(PEER_TIMEOUT * 3);
    assert!(!world.is_held(B, "x"), "B has continued from an old state");
}

#[test]
fn m8_a_primary_that_is_paused_while_it_dismisses_its_backup_keeps_the_only_copy() {
    let mut world = World::new().whole();
    let mut client = world.open_session(A, 1);
    assert_eq!(world.answer(A, client.lock("x")), YES);
    world.ask(A, client.lock("y"));
    let is_dismissal = |it: &Envelope| matches!(it.message, Message::Dismiss { .. });
    let is_payload = |it: &Envelope| match &it.message {
        Message::Frame { frame, .. } => {
            matches!(frame, Frame::Forward { commands, .. } if !commands.is_empty())
        }
        Message::Closed { .. } => it.to == B,
        _ => false,
    };
    while !world.wire.iter().any(is_dismissal) {
        world.run_but(PEER_TIMEOUT / 16, |it| is_payload(it) || is_dismissal(it));
    }
    world.stop(A);
    world.run_but(PEER_TIMEOUT, is_payload);
    assert_eq!(world.role(B), RoleName::Starting);
    world.wake(A);
    world.run(PEER_TIMEOUT * 3);
    world.assert_whole(A);
    assert!(world.is_held(A, "x"));
}

#[test]
fn m8_a_server_that_reads_its_join_after_a_pause_does_not_take_over() {
    let (mut world, mut client) = joining();
    world.stop(A);
    world.run(PEER_TIMEOUT * 3);
    assert_eq!(world.answer(B, client.lock("y")), YES);
    world.stop(B);
    world.wake(A);
    world.run(PEER_TIMEOUT * 3);
    let refused = world.ask(A, client.lock("y"));
    assert_eq!(world.reply_to(refused), Some(Err(Refusal::NotReady)));

    world.wake(B);
    world.run(PEER_TIMEOUT * 3);
    world.assert_whole(B);
    assert_eq!(world.answer(A, client.lock("y")), NO);
}

/// One server is paused, and the other restarts with `--alone` and serves. Whichever probe is
/// answered first when the paused one wakes up, that one yields, and only that one.
#[test]
fn m8_a_paused_server_yields_to_a_peer_that_has_started_alone() {
    let cases = [A, B].map(|paused| [0, 1, 2].map(|restarts| (paused, restarts)));
    for ((paused, restarts), first) in cases
        .as_flattened()
        .iter()
        .flat_map(|it| [(*it, A), (*it, B)])
    {
        let alone = paused.peer();
        let mut world = World::new().whole();
        // Each restart raises the view, and the second one returns the roles.
        for server in [A, B].into_iter().take(restarts) {
            world.halt(server);
            world.start(server);
            world.run(PEER_TIMEOUT);
        }
        world.stop(paused);
        world.halt(alone);
        world.start_with(alone, true);
        world.run(PEER_TIMEOUT * 2);
        let mut client = world.open_session(alone, 1);
        assert_eq!(world.answer(alone, client.lock("x")), YES);
        while !world.core(alone).detector.is_probing() {
            world.run(PEER_TIMEOUT / 16);
        }

        world.wake(paused);
        world.input(paused, Input::Wake);
        world.run_to_rest_but(|it| is_probe(it) && it.from != first);
        world.run(PEER_TIMEOUT * 4);
        world.assert_whole(alone);
        assert!(world.is_held(paused, "x"), "{paused}, {restarts}, {first}");
    }
}
