//! What sessions are notified of, and the list of their holdings.

use super::*;

#[test]
fn every_holder_of_a_permit_is_notified_that_another_session_waits() {
    let (mut machine, mut alice, mut bob) = two();
    alice.acquire(&mut machine, "pool", permits(2));
    bob.acquire(&mut machine, "pool", permits(2));
    let known =
        [&alice, &bob].map(|it| machine.notifications(it.0.session, Revision(0), 9).through);
    alice.acquire(&mut machine, "pool", permits(2));
    for (session, known) in [(&alice, known[0]), (&bob, known[1])] {
        assert!(machine.notifications(session.0.session, known, 9).changes[0].contended);
    }
}

#[test]
fn a_holder_is_notified_once_that_another_session_waits() {
    let (mut machine, mut alice, mut bob) = two();
    alice.acquire(&mut machine, "job", WAITS);
    let known = machine
        .notifications(alice.0.session, Revision(0), 9)
        .through;
    bob.acquire(&mut machine, "job", WAITS);
    let notifications = machine.notifications(alice.0.session, known, 9);
    assert!(notifications.changes[0].contended);
    bob.acquire(&mut machine, "job", WAITS);
    assert_eq!(
        machine
            .notifications(alice.0.session, notifications.through, 9)
            .changes,
        []
    );
}

/// Acquires a lock; returns the outcome and the sessions that are notified.
fn acquire_and_notify(
    machine: &mut Machine,
    session: &mut TestSession,
    lock: &str,
) -> (Acquired, Vec<SessionId>) {
    let id = session.next();
    let name = name(lock);
    let options = WAITS;
    let mut notified = Vec::new();
    let command = Command::Acquire { id, name, options };
    match machine.apply_and_notify(&command, ServerId::A, |session| notified.push(session)) {
        Outcome::Acquired(acquired) => (acquired, notified),
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_immediate_grant_notifies_nobody_and_is_among_the_notifications() {
    let (mut machine, mut alice, _) = two();
    let before = machine
        .notifications(alice.0.session, Revision(0), 9)
        .through;
    let (granted, notified) = acquire_and_notify(&mut machine, &mut alice, "job");
    let token = alice.token(&machine, Seq(0));
    assert_eq!((granted, notified), (Acquired::Granted(token), vec![]));
    let notifications = machine.notifications(alice.0.session, before, 9);
    let tokens: Vec<_> = notifications
        .changes
        .iter()
        .map(|change| change.token)
        .collect();
    assert_eq!(
        (tokens, notifications.through),
        (vec![token], Revision(token.0))
    );
}

#[test]
fn a_waiter_is_notified_when_it_is_granted_the_lock() {
    let (mut machine, mut alice, mut bob) = two();
    let (first, _) = alice.acquire(&mut machine, "job", WAITS);
    let (queued, notified) = acquire_and_notify(&mut machine, &mut bob, "job");
    let holder = vec![alice.0.session];
    assert_eq!(
        (queued, notified),
        (Acquired::Queued, holder),
        "of the waiter"
    );
    let mut notified = Vec::new();
    let release = Command::Release {
        id: alice.next(),
        acquired: first,
        note: None,
    };
    machine.apply_and_notify(&release, ServerId::A, |session| notified.push(session));
    assert_eq!(notified, [bob.0.session]);
}

#[test]
fn a_session_that_waits_for_itself_is_notified_about_its_older_grant() {
    let (mut machine, mut alice, _) = two();
    alice.acquire(&mut machine, "job", WAITS);
    let (queued, notified) = acquire_and_notify(&mut machine, &mut alice, "job");
    let holder = vec![alice.0.session];
    assert_eq!((queued, notified), (Acquired::Queued, holder));
}

#[test]
fn notifications_that_are_cut_off_continue_where_they_stopped() {
    let (mut machine, mut alice, _) = two();
    let calls: Vec<_> = ["one", "two", "three"]
        .iter()
        .map(|lock| alice.acquire(&mut machine, lock, WAITS).0)
        .collect();
    let Caller { id } = Caller::open(&mut machine, BOB);
    let name = name("three");
    let token = alice.token(&machine, calls[2]);
    machine.apply(
        &Command::Break {
            id,
            name,
            token,
            note: None,
        },
        ServerId::A,
    );

    let mut since = Revision(0);
    let mut acquired = Vec::new();
    for _ in 0..3 {
        let notifications = machine.notifications(alice.0.session, since, 1);
        acquired.extend(notifications.changes.iter().map(|change| change.acquired));
        since = notifications.through;
    }
    assert_eq!(acquired, calls[..2]);
    let nothing = Notifications {
        through: since,
        ..Notifications::default()
    };
    assert_eq!(machine.notifications(alice.0.session, since, 1), nothing);
    assert_eq!(
        machine.notifications(id.session, since, 1),
        nothing,
        "nor back"
    );
}

/// This rule lets two stateless servers act for one session at once, and still acquire a lock only
/// once.
#[test]
fn a_call_with_the_next_number_is_executed_only_if_no_other_was_since() {
    let (mut machine, alice, _) = two();
    let name = name("lock");
    let find = |machine: &Machine| {
        let found = machine.find_entry(alice.0.session, &name);
        found.expect("it is open")
    };
    let acquire = |machine: &mut Machine, next: Seq, lock: &LockName| {
        let command = Command::Acquire {
            id: CallId {
                seq: next,
                first_incomplete: next,
                ..alice.0
            },
            name: lock.clone(),
            options: SHARES,
        };
        machine.apply(&command, ServerId::A);
    };
    let first = find(&machine).next_call;
    acquire(&mut machine, first, &name);
    acquire(&mut machine, first, &name);
    let found = find(&machine);
    assert_eq!(found.entry.map(|entry| entry.acquired), Some(first));
    assert!(found.next_call > first);

    let other = super::name("other");
    acquire(&mut machine, found.next_call, &other);
    acquire(&mut machine, found.next_call, &name);
    acquire(&mut machine, first, &name);
    assert_eq!(machine.queue_entries(), 2, "one for each lock");
}

#[test]
fn holdings_come_page_by_page_in_the_order_of_their_calls() {
    let (mut machine, mut alice, mut bob) = two();
    bob.acquire(&mut machine, "two", WAITS);
    let calls: Vec<_> = ["one", "two", "three", "four"]
        .iter()
        .map(|lock| alice.acquire(&mut machine, lock, WAITS).0)
        .collect();
    let one = alice.token(&machine, calls[0]);
    let four = alice.token(&machine, calls[3]);
    bob.acquire(&mut machine, "four", WAITS);
    let Caller { id } = Caller::open(&mut machine, BOB);
    let name = name("three");
    let token = alice.token(&machine, calls[2]);
    machine.apply(
        &Command::Break {
            id,
            name,
            token,
            note: None,
        },
        ServerId::A,
    );

    let held = |token, contended| HoldingState::Held { token, contended };
    let expected = [
        (calls[0], held(one, false)),
        (calls[1], HoldingState::Queued),
        (calls[2], HoldingState::Broken),
        (calls[3], held(four, true)),
    ];
    for most in [1, 2, 3, 9] {
        let mut notified = Vec::new();
        let mut next = Some(Seq(0));
        while let Some(from) = next {
            let page = machine.holdings(alice.0.session, from, most);
            let last = machine
                .notifications(alice.0.session, Revision(0), 9)
                .through;
            assert!(page.through >= last, "later notifications have the rest");
            notified.extend(page.holdings.iter().map(|it| (it.acquired, it.state)));
            next = page.next;
        }
        assert_eq!(notified, expected, "{most} at a time");
    }
}
