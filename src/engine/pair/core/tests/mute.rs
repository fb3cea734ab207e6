//! A server on a host of its own, which gets requests but may be unable to send (M14 and M15).

use std::time::Duration;

use super::sessions::{LEASE, TestSession, granted};
use super::unplugged::{
    ARP_WAIT, LONG_CHECK, NO, SHORT_CHECK, YES, delay, from_afar, grants, is_probe, reports_loss,
    run_until_alone,
};
use super::world::{Message, PEER_TIMEOUT, World};
use super::{A, B};
use crate::engine::pair::core::{Input, ProbeResult};
use crate::engine::{Arrival, Now};
use crate::service::{Answer, Refusal, Request, Revision};
use crate::types::{ServerId, View};

const NOT_READY: Result<Answer, Refusal> = Err(Refusal::NotReady);

pub(super) fn on_two_hosts() -> World {
    let mut world = World::new().whole();
    for server in [A, B] {
        world.core_mut(server).settings.peer_is_remote = true;
    }
    world
}

/// Sends a request whose client has just heard the server. Returns the answer and its delay.
fn ask_heard(
    world: &mut World,
    server: ServerId,
    request: Request,
) -> (Result<Answer, Refusal>, Duration) {
    let token = world.ask_with(server, request, from_afar(world));
    world.run_to_rest();
    wait_for_reply(world, token)
}

fn wait_for_reply(world: &mut World, token: u32) -> (Result<Answer, Refusal>, Duration) {
    let begun = world.now;
    loop {
        let waited = world.now.saturating_sub(begun);
        if let Some(answer) = world.reply_to(token) {
            return (answer, waited);
        }
        assert!(waited < LEASE, "there is no answer");
        world.run(SHORT_CHECK);
    }
}

fn long_poll(session: &TestSession, view: View) -> Request {
    Request::LongPoll {
        client: session.0.id,
        session: session.0.session,
        since: Revision(0),
        view,
    }
}

#[test]
fn m15_a_server_that_nobody_has_heard_acknowledges_no_call() {
    for mute in [A, B] {
        let mut world = on_two_hosts();
        let [mut holder, mut rival] = [1, 2].map(|id| world.open_session(A, id));
        world.run_but(PEER_TIMEOUT / 2, |_| true);
        let before_failover = world.ask(mute, rival.lock("x"));
        world.take(|_| true);
        world.cut();
        let interrupted = Some(Err(Refusal::Interrupted));
        assert_eq!(world.reply_to(before_failover), interrupted);
        assert_eq!(ask_heard(&mut world, mute.peer(), holder.lock("x")).0, YES);
        for _ in 0..3 {
            assert_eq!(world.answer(mute, rival.lock("x")), NOT_READY);
        }
        world.heal();
        world.assert_whole(mute.peer());
        assert!(!reports_loss(&world));
    }
}

#[test]
fn m14_a_request_at_the_return_of_a_mute_server_gets_a_probe_of_its_own() {
    for mute in [A, B] {
        let mut world = on_two_hosts();
        let [mut holder, mut rival] = [1, 2].map(|id| world.open_session(A, id));
        let idle = TestSession::open(&mut world, A, 3);
        world.cut();
        assert_eq!(ask_heard(&mut world, mute.peer(), holder.lock("x")).0, YES);
        let _ = world.answer(mute, rival.lock("y"));
        world.ask(mute, idle.keep_alive());
        world.mend();
        world.take(|_| true);
        assert_eq!(ask_heard(&mut world, mute, rival.lock("x")).0, NO);
    }
}

#[test]
fn m13_a_server_that_was_heard_beats_one_that_only_received() {
    let mut world = on_two_hosts();
    let holder = TestSession::open(&mut world, A, 1);
    world.cut();
    for _ in 0..5 {
        world.answer(A, holder.keep_alive()).expect("alive");
    }
    let (renewed, _) = ask_heard(&mut world, B, holder.keep_alive());
    renewed.expect("alive");
    world.mend();
    world.run(PEER_TIMEOUT);
    world.assert_whole(B);
}

#[test]
fn m14_one_client_that_has_heard_the_server_ends_the_refusals_for_all() {
    for (pause, check) in [
        (PEER_TIMEOUT / 2, SHORT_CHECK),
        (PEER_TIMEOUT, ARP_WAIT + SHORT_CHECK),
    ] {
        let mut world = on_two_hosts();
        let [mut first, mut second] = [1, 2].map(|id| world.open_session(A, id));
        world.stop(A);
        world.run(PEER_TIMEOUT / 2);
        let call = first.lock("x");
        world.ask(B, call.clone());
        run_until_alone(&mut world, B);
        assert_eq!(world.answer(B, second.lock("y")), NOT_READY);
        world.run(pause);
        let repeated = world.ask_with(B, call, from_afar(&world));
        assert_eq!(delay(&mut world, B, second.lock("y")), check);
        assert_eq!(world.reply_to(repeated), Some(YES));
        assert_eq!(delay(&mut world, B, second.lock("z")), Duration::ZERO);
    }
}

#[test]
fn m15_renewals_are_answered_though_nobody_has_heard_the_server() {
    for server in [A, B] {
        let mut world = on_two_hosts();
        let holder = TestSession::open(&mut world, A, 1);
        let renewals = [
            holder.keep_alive(),
            holder.holdings(0),
            grants(&holder),
            long_poll(&holder, View::first(A)),
        ];
        world.stop(server.peer());
        world.run(PEER_TIMEOUT / 2);
        let in_flight = renewals.clone().map(|it| world.ask(server, it));
        run_until_alone(&mut world, server);
        for renewal in in_flight {
            assert!(matches!(world.reply_to(renewal), Some(Ok(_))));
        }
        for renewal in renewals {
            assert_eq!(delay(&mut world, server, renewal), SHORT_CHECK);
        }
        let served = world.core(server).peer_info().served;
        assert!(served.is_some_and(|it| !it.has_written && !it.is_heard));
    }
}

#[test]
fn m15_a_renewal_lists_no_grant_that_the_peer_may_lack() {
    for by_expiry in [false, true] {
        let mut world = on_two_hosts();
        let [mut holder, mut waiter, mut other] =
            [1, 2, 3].map(|id| TestSession::open(&mut world, A, id));
        granted(world.answer(A, holder.acquire("x")));
        world.answer(A, waiter.acquire("x")).expect("queued");
        granted(world.answer(A, other.acquire("y")));
        if !by_expiry {
            world.ask(A, holder.release(0));
        }
        world.cut();
        world.answer(A, waiter.keep_alive()).expect("alive");
        world.answer(A, other.keep_alive()).expect("alive");
        world.run(LEASE * 3 / 4);
        assert_eq!(delay(&mut world, A, grants(&other)), SHORT_CHECK);
        for listing in [grants(&waiter), waiter.holdings(0)] {
            assert_eq!(world.answer(A, listing), NOT_READY);
        }
    }
}

#[test]
fn m15_a_client_that_only_renews_on_the_servers_own_host_is_no_contact() {
    let local = |world: &World| Arrival {
        is_remote: false,
        ..from_afar(world)
    };
    for server in [A, B] {
        let mut world = on_two_hosts();
        let [mut idle, mut remote] = [1, 2].map(|id| TestSession::open(&mut world, A, id));
        world.stop(server.peer());
        world.run(PEER_TIMEOUT / 2);
        world.ask_with(server, idle.keep_alive(), local(&world));
        run_until_alone(&mut world, server);
        let poll = long_poll(&idle, world.view(server).expect("it is primary"));
        let poll = world.ask_with(server, poll, local(&world));
        let renewal = world.ask_with(server, idle.holdings(0), local(&world));
        world.run(PEER_TIMEOUT);
        assert!(matches!(world.reply_to(renewal), Some(Ok(_))));
        assert_ne!(world.reply_to(poll), Some(NOT_READY));
        assert_eq!(world.answer(server, remote.acquire("x")), NOT_READY);
        let call = world.ask_with(server, idle.acquire("x"), local(&world));
        granted(wait_for_reply(&mut world, call).0);
    }
}

#[test]
fn m14_a_lease_does_not_end_while_its_request_waits_for_the_check() {
    let mut world = on_two_hosts();
    let mut session = TestSession::open(&mut world, A, 1);
    world.stop(B);
    world.run(LEASE.saturating_sub(LONG_CHECK));
    granted(ask_heard(&mut world, A, session.acquire("x")).0);
}

#[test]
fn m14_a_renewal_does_not_void_the_probe_of_a_check() {
    let mut world = on_two_hosts();
    let mut session = TestSession::open(&mut world, A, 1);
    world.stop(A);
    run_until_alone(&mut world, B);
    world.take(|_| true);
    world.ask_with(B, session.acquire("x"), from_afar(&world));
    world.ask(B, session.keep_alive());
    assert_eq!(world.take(is_probe).len(), 1);
}

#[test]
fn m14_a_check_waits_longer_for_a_peer_whose_host_is_back_but_not_for_one_that_hangs() {
    for (hangs, check) in [(false, LONG_CHECK), (true, SHORT_CHECK)] {
        let mut world = on_two_hosts();
        let mut client = world.open_session(A, 1);
        world.stop(A);
        world.run(PEER_TIMEOUT / 2);
        world.ask(B, client.lock("x"));
        if hangs {
            world.input(B, Input::ProbeConnected);
        }
        run_until_alone(&mut world, B);
        world.run(PEER_TIMEOUT / 2);
        let call = world.ask_with(B, client.lock("y"), from_afar(&world));
        world.input(B, Input::ProbeConnected);
        assert_eq!(wait_for_reply(&mut world, call), (YES, check));
    }
}

#[test]
fn m14_a_failover_waits_for_a_peer_whose_host_is_back_at_the_last_moment() {
    let [early, late] = [PEER_TIMEOUT / 2, PEER_TIMEOUT].map(|outage| {
        let mut world = on_two_hosts();
        world.stop(A);
        world.run(outage);
        world.input(B, Input::ProbeConnected);
        run_until_alone(&mut world, B);
        world.now
    });
    assert_eq!(late.saturating_sub(early), LONG_CHECK);
}

#[test]
fn m14_a_check_that_has_met_the_winner_does_not_end_the_refusals() {
    let mut world = on_two_hosts();
    let [mut holder, mut rival] = [1, 2].map(|id| world.open_session(A, id));
    world.cut();
    assert_eq!(ask_heard(&mut world, A, holder.lock("x")).0, YES);
    let held = world.ask_with(B, rival.lock("x"), from_afar(&world));
    world.run(ARP_WAIT + SHORT_CHECK / 2);
    // One probe of the winner gets through, and the link fails again.
    let now = Now(world.now);
    let winner = world.core(A).peer_info();
    world
        .core_mut(B)
        .compare_service(now, &winner, &mut Vec::new());
    world.run(PEER_TIMEOUT * 2);
    assert_eq!(world.reply_to(held), Some(NOT_READY));
    assert_eq!(world.answer(B, rival.lock("x")), NOT_READY);
}

#[test]
fn m14_the_check_of_a_renewal_begins_again_after_a_pause() {
    let mut world = on_two_hosts();
    let holder = TestSession::open(&mut world, A, 1);
    world.cut();
    let renewal = world.ask(B, holder.keep_alive());
    world.stop(B);
    world.run(PEER_TIMEOUT);
    world.wake(B);
    world.input(B, Input::Wake);
    assert_eq!(wait_for_reply(&mut world, renewal).1, SHORT_CHECK);
}

#[test]
fn m14_a_remote_clerk_reconciles_after_the_check_but_a_ticket_renews_before_it() {
    for (is_for_ticket, is_remote, waits) in [
        (false, true, true),
        (true, true, false),
        (false, false, false),
    ] {
        let mut world = on_two_hosts();
        let session = TestSession::open(&mut world, A, 1);
        world.cut();
        let arrival = Arrival {
            is_remote,
            is_for_ticket,
            ..from_afar(&world)
        };
        let holdings = world.ask_with(A, session.holdings(0), arrival);
        let (answer, waited) = wait_for_reply(&mut world, holdings);
        answer.expect("the session is known");
        assert_eq!(waited > ARP_WAIT, waits, "{arrival:?}");
    }
}

#[test]
fn m13_the_server_that_served_wins_after_a_firewall_has_rejected_the_probes() {
    for survivor in [A, B] {
        let mut world = on_two_hosts();
        let mut client = world.open_session(A, 1);
        world.run_but(PEER_TIMEOUT / 4, |_| true);
        for envelope in world.take(|_| true) {
            if let Message::Probe { probe, .. } = envelope.message {
                let result = ProbeResult::Refused;
                world.input(envelope.from, Input::Probed { probe, result });
            }
        }
        let call = world.ask(survivor, client.lock("x"));
        assert_eq!(world.reply_to(call), Some(YES), "nothing waits");
        world.heal();
        world.assert_whole(survivor);
        assert!(world.is_held(survivor, "x"));
    }
}

#[test]
fn a_peer_that_has_crashed_is_probed_as_seldom_on_another_host_as_on_this_one() {
    let [near, far] = [World::new().whole(), on_two_hosts()].map(|mut world| {
        world.halt(A);
        run_until_alone(&mut world, B);
        world.run_but(PEER_TIMEOUT * 20, |_| true);
        world.take(|it| it.to == B).len()
    });
    assert!(near > 0);
    assert_eq!(near, far);
}

#[test]
fn m15_a_reconciliation_is_refused_only_if_it_comes_late_to_a_former_primary() {
    for (server, pause, expected) in [
        (A, LONG_CHECK / 2, Ok(())),
        (A, LONG_CHECK, Err(Refusal::NotReady)),
        (B, LONG_CHECK, Ok(())),
    ] {
        let mut world = on_two_hosts();
        let session = TestSession::open(&mut world, A, 1);
        world.stop(server.peer());
        run_until_alone(&mut world, server);
        world.run(pause);
        let on_old_connection = Arrival {
            is_remote: true,
            ..Arrival::UNKNOWN
        };
        let holdings = world.ask_with(server, session.holdings(0), on_old_connection);
        assert_eq!(wait_for_reply(&mut world, holdings).0.map(drop), expected);
    }
}
