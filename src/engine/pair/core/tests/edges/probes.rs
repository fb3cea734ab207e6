//! When a server probes, and what it learns from a probe in either direction.

use super::*;

/// What `server` does about `peer` in a probe that it gets, and in the answer to one of its own.
fn in_both_directions(
    mut world: World,
    server: ServerId,
    peer: PeerInfo,
) -> [Vec<Effect<Caller>>; 2] {
    [
        effects_of(&world, server, probe_by(peer)),
        end_probe(&mut world, server, ProbeResult::Answered(peer)),
    ]
}

/// Asserts that `server` probes again after a pause that is far shorter than a timeout.
#[track_caller]
fn assert_backs_off(world: &mut World, server: ServerId) {
    assert!(!sends_probe(&effects_of(world, server, Input::Wake)));
    world.now += PEER_TIMEOUT / 4;
    assert!(sends_probe(&effects_of(world, server, Input::Wake)));
}

#[test]
fn a_server_without_a_partner_backs_off_after_each_probe_that_finds_none() {
    let view = View::first(A);
    let op = OpNumber(1);
    let says = |state| ProbeResult::Answered(World::says(state));
    for server in [A, B] {
        let mut world = World::new().whole();
        for result in [
            ProbeResult::Refused,
            says(PeerState::Backup { view, op }),
            says(PeerState::Retired { view: None }),
        ] {
            end_probe(&mut world, server, result);
            assert_backs_off(&mut world, server);
        }
    }
    let mut world = World::new();
    world.start(B);
    end_probe(&mut world, B, says(PeerState::Starting));
    assert_backs_off(&mut world, B);
}

#[test]
fn a_second_suspicion_does_not_restart_the_probe() {
    let mut world = World::new().whole();
    let stream = stream_of(&world, B);
    world.input(B, Input::InStreamClosed { stream });
    assert!(!suspects(&world, B, PeerState::Starting));
}

#[test]
fn an_unanswered_probe_ends_without_a_failover_while_frames_arrive() {
    let mut world = World::new().whole();
    let now = Now(world.now);
    world.core_mut(B).detector.begin_probe(now);
    world.run(PEER_TIMEOUT * 9 / 10);
    world.now += PEER_TIMEOUT / 10;
    world.input(B, Input::Wake);
    assert_eq!(world.role(B), RoleName::Backup);
    assert!(world.core(B).next_timeout() > Now(world.now));
}

#[test]
fn a_server_that_may_start_alone_does_so_beside_a_silent_peer() {
    let mut world = World::new();
    world.start_with(A, true);
    world.run_but(PEER_TIMEOUT, |_| true);
    assert_eq!(world.role(A), RoleName::Standalone);
}

#[test]
fn a_server_that_receives_a_snapshot_forms_no_empty_pair() {
    let (mut world, _) = receiving();
    let late = ProbeResult::Answered(World::says(PeerState::Starting));
    assert_eq!(end_probe(&mut world, A, late), []);
}

#[test]
fn a_probe_in_either_direction_tells_the_limits_of_the_peer() {
    let world = World::new().whole();
    let mut peer = world.core(B).peer_info();
    peer.limits.locks = 1;
    for effects in in_both_directions(world, A, peer) {
        let differ = |it: &_| matches!(it, Effect::Event(Event::LimitsDiffer(_)));
        assert!(effects.iter().any(differ), "{effects:?}");
    }
}

#[test]
fn a_probe_in_either_direction_tells_that_both_servers_have_retired() {
    let mut world = World::new().whole();
    let mut client = world.open_session(A, 1);
    world.answer(A, client.lock("x")).expect("an answer");
    world.end(A);
    world.end(B);
    let peer = world.core(B).peer_info();
    for effects in in_both_directions(world, A, peer) {
        assert!(has(&effects, &Event::BothRetired { locks: 1 }));
    }
}
