//! Both servers are paused, and one wakes up first: the traces of a stranded server (rule M8).

use super::unplugged::{NO, YES};
use super::world::{Client, PEER_TIMEOUT, World};
use super::{A, B};
use crate::engine::pair::core::Event;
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

        world.run(PEER_TIMEOUT * 5 / 4);
        assert!(world.core_mut(first).has_handed_over());
        let is_warning = |it: &Event| matches!(it, Event::RetiredUnheard { .. });
        assert!(world.events(first).iter().any(is_warning));
    }
}
