//! Locks as inspections show them.

use super::*;
use crate::service::{Records, Search};

fn search(prefix: &str, from: Cursor) -> Search {
    Search {
        from,
        ..Search::new(prefix, Records::All)
    }
}

#[test]
fn a_listing_shows_every_lock_once_page_by_page() {
    let (mut machine, mut alice, mut bob) = two();
    let mut plain = Caller::open(&mut machine, ALICE);
    for lock in 0..300 {
        machine.apply(
            &plain.next(Verb::Lock, &format!("plain/{lock:0>900}")),
            ServerId::A,
        );
    }
    alice.acquire(&mut machine, "owned/job", WAITS);
    bob.acquire(&mut machine, "owned/job", WAITS);
    let list = |prefix: &str| {
        let mut names = Vec::new();
        let mut pages = 0;
        let mut next = Some(Cursor::default());
        while let Some(from) = next {
            let page = machine.list(&search(prefix, from));
            let bytes = postcard::to_vec(&page).expect("it encodes");
            assert!(bytes.len() <= crate::config::MAX_PAYLOAD_BYTES);
            names.extend(page.locks.into_iter().map(|lock| lock.name));
            next = page.next;
            pages += 1;
        }
        names.sort();
        (names, pages)
    };
    let (all, pages) = list("");
    assert_eq!(all.len(), 301);
    assert!(
        all.is_sorted_by(|one, other| one < other) && pages > 5,
        "{pages}"
    );
    assert_eq!(list("owned/"), (vec![name("owned/job")], 1));

    let shown = machine.show(&name("owned/job"));
    assert_eq!((shown.waiters, shown.is_unowned), (1, false));
    let holders: Vec<_> = shown
        .entries
        .iter()
        .map(|it| (it.client, it.token.is_some()))
        .collect();
    assert_eq!(holders, [(ALICE.prefix(), true), (BOB.prefix(), false)]);
    assert!(!machine.show(&name("never locked")).is_held());
}

#[test]
fn a_step_of_a_listing_looks_at_few_of_many_locks() {
    let (mut machine, ..) = two();
    let mut plain = Caller::open(&mut machine, ALICE);
    for lock in 0..3 * LOCKS_LISTED {
        let command = plain.next(Verb::Lock, &lock.to_string());
        machine.apply(&command, ServerId::A);
    }
    let page = machine.list(&Search::new("none", Records::All));
    let next = page.next.expect("it has not seen all");
    assert_eq!(next.shard, 2, "of 4");
}

#[test]
fn a_holder_is_shown_with_the_time_of_its_grant() {
    let (mut machine, mut alice, mut bob) = two();
    tell_time(&mut machine, 100);
    let (first, _) = alice.acquire(&mut machine, "job", WAITS);
    tell_time(&mut machine, 101);
    bob.acquire(&mut machine, "job", WAITS);
    let since = |machine: &Machine| {
        let entries = machine.show(&name("job")).entries.into_iter();
        entries.map(|entry| entry.since).collect::<Vec<_>>()
    };
    assert_eq!(since(&machine), [Some(UnixTime(100)), None]);
    tell_time(&mut machine, 102);
    assert_eq!(since(&machine), [Some(UnixTime(100)), None]);
    alice.release(&mut machine, first);
    assert_eq!(since(&machine), [Some(UnixTime(102))]);
}

#[test]
fn a_shown_lock_has_the_number_of_its_waiters() {
    let (mut machine, mut alice, mut bob) = two();
    let waiters = |machine: &Machine| machine.show(&name("job")).waiters;
    for waiting in 0..3 {
        alice.acquire(&mut machine, "job", WAITS);
        assert_eq!(waiters(&machine), waiting * 2);
        bob.acquire(&mut machine, "job", WAITS);
        assert_eq!(waiters(&machine), waiting * 2 + 1);
    }
}

#[test]
fn a_listing_of_queue_entries_and_long_names_fits_and_makes_progress() {
    let (mut machine, mut alice, mut bob) = two();
    machine.op = OpNumber(u64::MAX / 4);
    tell_time(&mut machine, u64::MAX);
    let longest = "n".repeat(LockName::MAX_BYTES);
    for lock in 0..400 {
        let short = format!("lock-{lock}");
        let lock = if lock == 0 { &longest } else { &short };
        for session in [&mut alice, &mut bob] {
            session.acquire(&mut machine, lock, permits(u32::MAX));
            session.acquire(&mut machine, lock, permits(u32::MAX));
        }
    }
    let mut listed = 0;
    let mut next = Some(Cursor::default());
    while let Some(from) = next {
        let page = machine.list(&search("", from.clone()));
        let bytes = postcard::to_vec(&page).expect("it encodes").len();
        assert!(bytes <= crate::config::MAX_PAYLOAD_BYTES, "{bytes}");
        assert_ne!(page.next, Some(from), "it gets on");
        listed += page.locks.len();
        next = page.next;
    }
    assert_eq!(listed, 400);
}
