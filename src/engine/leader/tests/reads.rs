//! The reads that need no read access.

use super::*;
use crate::service::{Cursor, Mirror, Scope};

fn read(engine: &mut Engine, request: &Request) -> Result<Answer, Refusal> {
    match engine.plan(at(0), request) {
        Plan::Read(answer) => answer,
        other => panic!("not a read: {other:?}"),
    }
}

fn is_held(engine: &mut Engine) -> bool {
    let name = "job".parse().expect("a good name");
    let answer = read(engine, &Request::IsHeld { name });
    answer.and_then(bool::try_from).expect("an answer")
}

#[test]
fn a_lock_is_held_while_it_is_unowned_owned_or_retained() {
    let (mut engine, [session, _]) = Engine::new();
    for verb in [Verb::Lock, Verb::Unlock] {
        let id = engine.call_id(session);
        let name = "job".parse().expect("a good name");
        let call = Request::Call { id, verb, name };
        assert_eq!(engine.run(at(0), &call), Ok(Answer::Call(true)));
        assert_eq!(is_held(&mut engine), verb == Verb::Lock);
    }
    engine.retain_new(session);
    assert!(is_held(&mut engine));
    let client = client();
    let closed = engine.run(at(0), &Request::CloseSession { client, session });
    assert_eq!(closed, Ok(Answer::Done));
    assert!(is_held(&mut engine), "it is retained");
    for command in engine.expire(at(10)) {
        engine.apply(at(10), &command).expect("it is applied");
    }
    assert!(!is_held(&mut engine));
}

#[test]
fn a_session_learns_the_names_of_its_own_entries_only() {
    let (mut engine, [holder, waiter]) = Engine::new();
    for session in [holder, waiter] {
        let acquire = engine.acquire(session);
        engine.run(at(0), &acquire).expect("it is executed");
    }
    let cases = [(holder, 0, true), (waiter, 1, true), (holder, 1, false)];
    for (session, acquired, has_entry) in cases {
        let request = Request::HeldName {
            client: client(),
            session,
            acquired: Seq(acquired),
        };
        let name = has_entry.then(|| "job".parse().expect("a good name"));
        assert_eq!(read(&mut engine, &request), Ok(Answer::Name(name)));
    }
}

#[test]
fn a_listing_and_a_scan_show_how_much_of_a_retention_is_left() {
    let (mut engine, [session, _]) = Engine::new();
    engine.retain_new(session);
    let left = Some(Duration::from_secs(9));
    let list = Request::List {
        prefix: String::new(),
        from: Cursor::default(),
        visible: None,
    };
    let Plan::Read(Ok(Answer::Page(page))) = engine.plan(at(1), &list) else {
        panic!("no page");
    };
    assert_eq!(page.locks[0].entries[0].retained_for, left);

    let mirror = Mirror::new(Scope::Holders(page.locks[0].name.clone()));
    let scan = mirror.request(Duration::ZERO);
    let Plan::Read(Ok(Answer::Updates(updates))) = engine.plan(at(1), &scan) else {
        panic!("no updates");
    };
    let holder = updates.page[0].state.entry().expect("it is held");
    assert_eq!(holder.retained_for, left);
}
