//! Requests that a backup relays to its primary.

use std::assert_matches;

use super::*;

#[test]
fn a_backup_relays_up_to_its_limit_and_never_relays_a_relayed_request() {
    let limits = Limits {
        calls: 1,
        clients: 1,
        connections: 1,
        ..Limits::default()
    };
    let mut world = World::new().with_limits(limits).whole();
    let to = Caller::Client(99);
    let via = Via::Peer;
    let request = open_request();
    let circling = effects_of(&world, B, Input::request(to, via, request));
    assert_eq!(replies(&circling), [Err(Refusal::NotReady)]);

    // These limits allow 11 relays: one call, two watches, a poll, a keepalive and six releases.
    let relayed @ [opened, refused, ..] = [(); 11].map(|()| world.ask(B, open_request()));
    assert_eq!(relayed.map(|it| world.reply_to(it)), [const { None }; 11]);
    let over = world.ask(B, open_request());
    let full = |resource| Some(Err(Refusal::Overloaded(resource)));
    assert_eq!(world.reply_to(over), full(Resource::Calls));
    world.run_to_rest();
    let answer = world.reply_to(opened);
    assert_matches!(answer, Some(Ok(_)));
    assert_eq!(world.reply_to(refused), full(Resource::Clients));
}

#[test]
fn only_a_backup_retries_a_relay_and_at_most_three_times() {
    let mut world = World::new().whole();
    let token = world.ask(B, open_request());
    let relay = world
        .core(B)
        .relays
        .callers()
        .map(|(relay, _)| relay)
        .next();
    let relay = relay.expect("a relay");
    let result = None;
    let failed = Input::Relayed { relay, result };
    let mut core = world.core(B).clone();
    let mut fails = || replies(&step(&mut core, world.now, failed.clone()));
    let interrupted = [Err(Refusal::Interrupted)];
    assert_eq!((fails(), fails()), (vec![], vec![]));
    assert_eq!(fails(), interrupted);

    let mut core = world.core(B).clone();
    let view = view(&world, B).next(A);
    step(&mut core, world.now, Input::ViewAnnounced { view });
    assert_eq!(replies(&step(&mut core, world.now, failed)), interrupted);
    assert_eq!(world.reply_to(token), None);
}

#[test]
fn a_relay_whose_connection_broke_is_sent_again_when_the_primary_has_answered() {
    let mut world = World::new().whole();
    let token = world.ask(B, open_request());
    world.reset();
    world.run_to_rest();
    let answer = world.reply_to(token);
    assert_matches!(answer, Some(Ok(_)));
    assert_eq!(world.role(A), RoleName::Primary);
    assert_eq!(view(&world, A), View::first(A), "no failover");
    let again = RelayId(u64::MAX);
    let result = Some(Err(Refusal::NotReady));
    assert_eq!(
        effects_of(
            &world,
            B,
            Input::Relayed {
                relay: again,
                result
            }
        ),
        []
    );
}

#[test]
fn a_failed_relay_is_sent_again_once_and_a_later_refusal_leaves_its_outcome_unknown() {
    let mut world = World::new().whole();
    let token = world.ask(B, open_request());
    let (relay, _) = world.core(B).relays.callers().next().expect("a relay");
    let result = None;
    world.input(B, Input::Relayed { relay, result });
    let alive = ProbeResult::Answered(world.core(A).peer_info());
    let request = open_request();
    assert_eq!(
        end_probe(&mut world, B, alive),
        [Effect::Relay { relay, request }]
    );
    assert_eq!(end_probe(&mut world, B, alive), []);

    let result = Some(Err(Refusal::Overloaded(Resource::Calls)));
    world.input(B, Input::Relayed { relay, result });
    assert_eq!(world.reply_to(token), Some(Err(Refusal::Interrupted)));
}
