//! Breaks that do not take effect.

use super::*;
use crate::config::MAX_BROKEN;

fn break_request(engine: &mut Engine, breaker: SessionId, lock: &str, token: Token) -> Request {
    Request::Break {
        id: engine.call_id(breaker),
        name: lock.parse().expect("a name"),
        token,
        reason: String::new(),
        address: None,
    }
}

/// Breaks locks of a client that releases none, until its session has no room. Returns the result
/// of the break that finds none, and that of its retry.
fn overflow(client: ClientId) -> [Result<Answer, Refusal>; 2] {
    let (mut engine, [breaker, _]) = Engine::new();
    let terms = Lease::new(LEASE).ok().map(SessionTerms::nameless);
    let opened = engine.run(at(0), &Request::OpenSession { client, terms });
    let Ok(Answer::Opened(opened)) = opened else {
        panic!("{opened:?}");
    };
    let mut last = Token(0);
    for count in 0..=MAX_BROKEN {
        let mut acquire = engine.acquire(opened.session);
        *acquire.client_mut().expect("a call") = client;
        let Ok(Answer::Acquired(Acquired::Granted(token))) = engine.run(at(0), &acquire) else {
            panic!("not granted");
        };
        if count < MAX_BROKEN {
            let request = break_request(&mut engine, breaker, "job", token);
            assert_eq!(engine.run(at(0), &request), Ok(Answer::Call(true)));
        }
        last = token;
    }
    [(); 2].map(|()| {
        for command in engine.expire(at(0)) {
            engine.apply(at(0), &command).expect("a release");
        }
        let request = break_request(&mut engine, breaker, "job", last);
        engine.run(at(0), &request)
    })
}

#[test]
fn the_leader_makes_room_for_a_break_only_in_the_session_of_a_stateless_client() {
    let retried = [Err(Refusal::NotReady), Ok(Answer::Call(true))];
    let stateless = ClientId::stateless(Lease::new(LEASE).expect("a lease"));
    assert_eq!(overflow(stateless), retried);
    let full = || Err(Refusal::Overloaded(Resource::Broken));
    assert_eq!(overflow(client()), [full(), full()]);
}

#[test]
fn a_break_of_another_lock_leaves_the_timer_of_a_retention() {
    let (mut engine, [holder, breaker]) = Engine::new();
    let token = engine.retain_new(holder);
    let request = break_request(&mut engine, breaker, "other", token);
    assert_eq!(engine.run(at(0), &request), Ok(Answer::Call(false)));
    assert!(engine.leader.retained_tokens().eq([token]));
}
