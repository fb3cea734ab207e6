//! Single steps of a server whose peer is silent, or has just come back (M13 to M15).

use super::*;
use crate::engine::pair::core::failure_detector::{Contact, FailureDetector};
use crate::engine::pair::core::tests::mute::on_two_hosts;
use crate::engine::pair::core::tests::unplugged::{
    INSTANT, LONG_CHECK, SHORT_CHECK, YES, run_until_alone,
};

/// Both servers are alone, and a call waits for the check of A.
fn checking() -> (World, u32) {
    let mut world = World::new().whole();
    let mut client = world.open_session(A, 1);
    world.cut();
    let call = world.ask(A, client.lock("x"));
    assert_eq!(world.reply_to(call), None);
    (world, call)
}

/// Both servers are alone, and only A has served. Returns what B reports too.
fn split() -> (World, PeerInfo) {
    let (mut world, call) = checking();
    world.run(LONG_CHECK);
    assert_eq!(world.reply_to(call), Some(YES));
    let peer = world.core(B).peer_info();
    (world, peer)
}

#[test]
fn m13_a_server_overtakes_a_peer_that_has_served_only_once() {
    let (mut world, mut peer) = split();
    peer.served.as_mut().expect("it is alone").requests = 1;
    for role in [RoleName::Standalone, RoleName::Starting] {
        peer.state = PeerState::Primary {
            view: view(&world, A).next(B),
            op: peer.highest,
        };
        end_probe(&mut world, A, ProbeResult::Answered(peer));
        assert_eq!(world.role(A), role);
    }
}

#[test]
fn m13_a_late_probe_does_not_change_the_view_during_a_sync() {
    let (mut world, late) = split();
    let restarted = ProbeResult::Answered(World::says(PeerState::Starting));
    end_probe(&mut world, A, restarted);
    let mut core = world.core(A).clone();
    step(&mut core, world.now, probe_by(late));
    assert_eq!(core.peer_state(), world.core(A).peer_state());
}

#[test]
fn m13_an_announcement_makes_the_winner_probe_without_a_pause() {
    let (mut world, peer) = split();
    end_probe(&mut world, A, ProbeResult::Answered(peer));
    let view = view(&world, A).next(B);
    world.input(A, Input::ViewAnnounced { view });
    assert!(sends_probe(&effects_of(&world, A, Input::Wake)));
}

#[test]
fn m13_an_answer_that_the_failover_releases_counts_as_served() {
    let mut world = World::new().whole();
    let mut client = world.open_session(A, 1);
    world.stop(B);
    world.run(PEER_TIMEOUT / 2);
    let call = world.ask(A, client.lock("x"));
    run_until_alone(&mut world, A);
    assert_eq!(world.reply_to(call), Some(YES));
    let served = world.core(A).peer_info().served.expect("it is alone");
    assert_eq!((served.requests, served.has_written), (1, true));
}

#[test]
fn m15_a_read_during_the_silence_does_not_release_an_earlier_call() {
    let mut world = World::new().whole();
    let mut client = world.open_session(A, 1);
    world.stop(B);
    let call = world.ask(A, client.lock("x"));
    world.run(PEER_TIMEOUT / 2);
    world.ask(A, Request::IsHeld { name: name("x") });
    run_until_alone(&mut world, A);
    assert_eq!(world.reply_to(call), Some(Err(Refusal::Interrupted)));
}

#[test]
fn m14_a_contact_causes_one_last_probe() {
    let mut detector = FailureDetector::new(PEER_TIMEOUT, Now::default());
    let now = Now(PEER_TIMEOUT);
    detector.note_contact(now, Contact::TwoWay);
    assert!(detector.begin_last_probe(now).is_some());
    assert_eq!(detector.begin_last_probe(now.after(SHORT_CHECK)), None);
}

#[test]
fn m14_only_the_first_connection_to_the_peers_host_extends_a_check() {
    let (mut world, call) = checking();
    for _ in 0..2 {
        world.input(A, Input::ProbeConnected);
        world.run(LONG_CHECK / 2 + INSTANT);
    }
    assert_eq!(world.reply_to(call), Some(YES));
}

#[test]
fn m14_held_renewals_share_one_fresh_probe() {
    let mut world = on_two_hosts();
    let holder = TestSession::open(&mut world, A, 1);
    world.cut();
    world.take(is_probe);
    for probes in [1, 0] {
        world.ask(A, holder.keep_alive());
        assert_eq!(world.take(is_probe).len(), probes);
    }
}

#[test]
fn m14_a_server_that_retires_refuses_the_calls_that_it_holds() {
    let (mut world, call) = checking();
    world.end(A);
    assert_eq!(world.reply_to(call), Some(Err(Refusal::NotReady)));
}
