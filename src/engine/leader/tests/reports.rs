//! What a leader tells operators and clients about its state.

use std::assert_matches;

use super::*;
use crate::service::Cursor;
use crate::types::{ClientAddress, SessionName};

fn open_named(engine: &mut Engine, name: &str) -> SessionId {
    let terms = SessionTerms {
        lease: Lease::new(LEASE).expect("a lease"),
        name: Some(SessionName::new(name).expect("a name")),
        inside: None,
        address: Some(ClientAddress::new("host\n1")),
    };
    let client = client();
    let terms = Some(terms.into());
    match engine.run(at(0), &Request::OpenSession { client, terms }) {
        Ok(Answer::Opened(opened)) => opened.session,
        other => panic!("not opened: {other:?}"),
    }
}

#[test]
fn an_expiry_names_the_first_session_with_a_lock_and_escapes_its_text() {
    let (mut engine, _) = Engine::new();
    let holder = open_named(&mut engine, "report");
    let acquire = engine.acquire(holder);
    engine.run(at(0), &acquire).expect("it is free");
    let expired = engine.leader.expired(at(10), &engine.machine, ROOM);
    let event = expired.event.expect("an event");
    let expected = format!(
        "closed 3 sessions whose clients had gone silent, among them \"report\", session {holder} \
         of client {} from host\\n1",
        client().prefix()
    );
    assert_eq!(event.to_string(), expected);
    assert!(!event.needs_attention());
}

#[test]
fn a_limit_that_is_reached_is_named_and_needs_attention() {
    let (mut engine, _) = Engine::new();
    let machine = &engine.machine;
    let refused = Some(Resource::Locks);
    let event = engine.leader.note_usage(machine, &engine.limits, refused);
    let event = event.expect("an event");
    assert!(event.to_string().contains("the limit of held locks"));
    assert!(event.needs_attention());
}

#[test]
fn usage_counts_retentions_and_the_text_of_sessions() {
    let (mut engine, [holder, _]) = Engine::new();
    engine.retain_new(holder);
    for _ in 0..6 {
        open_named(&mut engine, &"n".repeat(100));
    }
    let usage = limit_usage(&engine.machine);
    assert_eq!(usage.clients, 8 + 2, "eight sessions, and twice 256 bytes");
    assert_eq!(usage.locks, 3, "a lock, its entry and its retention");
    let Usage { sessions, locks } = Usage::of(IdentityHash::of("owner"), &engine.machine);
    assert_eq!((sessions, locks), (8, 1));
}

#[test]
fn a_client_without_a_lease_is_told_its_time_to_live() {
    let (mut engine, _) = Engine::new();
    let client = client();
    let terms = None;
    let opened = engine.run(at(0), &Request::OpenSession { client, terms });
    assert_matches!(opened, Ok(Answer::Opened(it)) if it.time_to_live == TIME_TO_LIVE);
}

#[test]
fn a_listing_has_the_locks_that_match_the_prefix_and_are_visible() {
    let (mut engine, [holder, _]) = Engine::new();
    engine.retain_new(holder);
    for (prefix, pattern, count) in [("j", "job", 1), ("j", "other", 0), ("o", "job", 0)] {
        let visible = [pattern.parse().expect("a pattern")].into_iter().collect();
        let request = Request::List {
            prefix: prefix.to_owned(),
            from: Cursor::default(),
            visible: Some(visible),
        };
        let plan = engine.plan(at(0), &request);
        assert_matches!(plan, Plan::Read(Ok(Answer::Page(it))) if it.locks.len() == count);
    }
}
