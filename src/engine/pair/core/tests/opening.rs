//! A pair on two hosts that forms empty opens no session for 5 s.

use std::time::Duration;

use super::unplugged::{INSTANT, YES};
use super::world::{PEER_TIMEOUT, World};
use super::{A, B};
use crate::service::{Refusal, Request, RoleName};
use crate::types::{ClientId, ServerId, SessionId, Token};

const WAIT: Duration = Duration::from_secs(5);

fn start_remote(world: &mut World, server: ServerId, alone: bool) {
    world.start_with(server, alone);
    world.core_mut(server).settings.peer_is_remote = true;
    world.tell_time(server, 1);
}

fn formed() -> World {
    let mut world = World::new();
    for server in [A, B] {
        start_remote(&mut world, server, false);
    }
    world.run_to_rest();
    world.assert_whole(A);
    world
}

/// Lets time pass until `end`, at which `server` must stop waiting.
fn assert_opens_at(world: &mut World, server: ServerId, end: Duration) {
    world.run(end.saturating_sub(world.now + INSTANT));
    assert_eq!(world.try_open(server, 1), Err(Refusal::NotReady));
    assert_eq!(world.status(server).opens_in, Some(INSTANT));
    world.run(INSTANT);
    assert_eq!(world.status(server).opens_in, None);
    world.open_session(server, 1);
}

#[test]
fn a_new_pair_opens_no_session_for_five_seconds_and_tells_old_ones_at_once() {
    for server in [A, B] {
        let mut world = formed();
        let renewal = Request::KeepAlive {
            client: ClientId::from_u128(7),
            session: SessionId(7),
        };
        assert_eq!(world.answer(server, renewal), Err(Refusal::UnknownSession));
        assert_opens_at(&mut world, server, WAIT);
    }
}

#[test]
fn a_command_that_needs_no_session_does_not_end_the_wait() {
    let mut world = formed();
    let raise = Request::RaiseTokens { above: Token(7) };
    world.answer(A, raise).expect("raised");
    assert_opens_at(&mut world, A, WAIT);
}

#[test]
fn a_takeover_neither_ends_nor_restarts_the_wait() {
    let mut world = formed();
    world.run(PEER_TIMEOUT);
    world.halt(A);
    assert_opens_at(&mut world, B, WAIT);
}

#[test]
fn a_server_that_starts_alone_waits_too() {
    let mut world = World::new();
    start_remote(&mut world, B, true);
    world.run_to_rest();
    assert_opens_at(&mut world, B, WAIT);
}

#[test]
fn a_backup_that_joins_during_the_wait_keeps_it() {
    let mut world = World::new();
    start_remote(&mut world, B, true);
    world.run(PEER_TIMEOUT);
    start_remote(&mut world, A, false);
    world.run_to_rest();
    world.assert_whole(B);
    let joined = world.now;
    world.halt(B);
    assert_opens_at(&mut world, A, joined + WAIT);
}

#[test]
fn a_backup_that_joins_a_used_pair_does_not_wait_even_if_that_holds_nothing() {
    let mut world = formed();
    world.run(WAIT);
    let mut client = world.open_session(A, 1);
    assert_eq!(world.answer(A, client.lock("x")), YES);
    assert_eq!(world.answer(A, client.unlock("x")), YES);
    let close = Request::CloseSession {
        client: client.id,
        session: client.session,
    };
    world.answer(A, close).expect("closed");
    world.halt(B);
    start_remote(&mut world, B, false);
    world.run(PEER_TIMEOUT);
    assert_eq!(world.role(B), RoleName::Backup);
    assert_eq!(world.status(B).opens_in, None);
}

#[test]
fn a_pair_that_forms_again_waits_again() {
    let mut world = formed();
    world.run(WAIT);
    world.open_session(A, 1);
    world.stop(A);
    world.run(PEER_TIMEOUT * 2);
    world.halt(B);
    start_remote(&mut world, B, false);
    world.wake(A);
    world.run(PEER_TIMEOUT);
    world.assert_whole(A);
    assert_eq!(world.try_open(A, 2), Err(Refusal::NotReady));
}
