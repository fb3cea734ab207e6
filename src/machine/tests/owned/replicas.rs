//! Snapshots and digests of states that random commands seldom reach.

use std::collections::BTreeSet;

use super::*;
use crate::machine::owned::{Owner, RetainedLock};
use crate::machine::snapshot::tests::received;
use crate::types::{ClientAddress, LockValue};

/// A receiver computes the digest, the counters and the indexes anew, so it finds a stale one.
#[track_caller]
fn assert_restorable(machine: &Machine) {
    assert_eq!(&received(machine.snapshot()), machine);
}

fn terms_at(address: &str, lease: Duration) -> Arc<SessionTerms> {
    Arc::new(SessionTerms {
        lease: Lease::new(lease).expect("a lease"),
        name: None,
        inside: None,
        address: Some(ClientAddress::new(address)),
    })
}

#[test]
fn an_unowned_lock_is_restored_after_its_waiter_has_left_and_after_its_unlock() {
    for client in [ALICE, ALICE.seen_as(Some("alice"))] {
        let (mut machine, _, mut bob) = two();
        let mut caller = Caller::open(&mut machine, client);
        machine.apply(&caller.next(Verb::Lock, "job"), ServerId::A);
        let (queued, _) = bob.acquire(&mut machine, "job", WAITS);
        assert_restorable(&machine);
        bob.release(&mut machine, queued);
        assert_restorable(&machine);
        machine.apply(&caller.next(Verb::Unlock, "job"), ServerId::A);
        assert_restorable(&machine);
    }
}

#[test]
fn a_restored_lock_that_its_holder_has_left_belongs_to_no_session() {
    let (mut machine, mut alice, mut bob) = two();
    let (acquired, _) = alice.acquire(&mut machine, "job", WAITS);
    bob.acquire(&mut machine, "job", WAITS);
    let token = alice.token(&machine, acquired);
    let retention = Retention::new(Lease::MIN).expect("a retention");
    for command in [
        Command::Retain {
            id: alice.next(),
            acquired,
            retention,
        },
        Command::Release {
            id: alice.next(),
            acquired,
            note: None,
        },
        Command::Elapse {
            token,
            left: Retention::ZERO,
        },
    ] {
        machine.apply(&command, ServerId::A);
        assert_restorable(&machine);
    }
}

#[test]
fn large_values_are_cut_to_fit_a_chunk_or_a_reply_and_hidden_from_older_clients() {
    const HOLDERS: usize = 64;
    let (mut machine, mut alice, _) = two();
    let attributes = Arc::new(AcquireAttributes {
        weight: 2.try_into().expect("not zero"),
        value: LockValue::new("v".repeat(LockValue::MAX_BYTES)).ok(),
    });
    for _ in 0..HOLDERS {
        let acquire = Command::AcquireWith {
            id: alice.next(),
            name: name("job"),
            options: permits(1_000),
            attributes: attributes.clone(),
        };
        machine.apply(&acquire, ServerId::A);
    }
    assert_restorable(&machine);
    assert!(machine.show(&name("job")).entries.len() < HOLDERS);
    let plain = machine.show_without_attributes(&name("job")).entries;
    assert_eq!(plain.len(), HOLDERS);
    assert!(plain.iter().all(|it| it.weight == 1 && it.value.is_none()));
    alice.expire(&mut machine);
    assert_restorable(&machine);
}

#[test]
fn the_digest_covers_the_time_and_the_former_holder_of_a_retained_lock() {
    let hash = |left, client, lease, address| {
        let terms = Some(terms_at(address, lease));
        let lock = RetainedLock {
            name: name("job"),
            ordinal: OpNumber(1),
            left: Retention::new(left).expect("a retention"),
            left_by: Some(Owner { client, terms }),
        };
        digest::of_retained(Token(1), &lock).bits()
    };
    let short = Lease::MIN;
    let hashes = [
        hash(short, ALICE, short, "here"),
        hash(short * 2, ALICE, short, "here"),
        hash(short, BOB, short, "here"),
        hash(short, ALICE, short * 2, "here"),
        hash(short, ALICE, short, "there"),
    ];
    assert_eq!(BTreeSet::from(hashes).len(), hashes.len());
}

#[test]
fn the_note_of_a_break_reaches_a_replica_beside_its_command() {
    let (_, mut alice, _) = two();
    let id = alice.next();
    let batch = |note| {
        [
            call(id, Verb::Lock, "job"),
            Command::Break {
                id,
                name: name("job"),
                token: Token(1),
                note,
            },
        ]
    };
    let sent = batch(Some(BreakNote::new("stuck", None).into()));
    let mut decoded = batch(None);
    BreakNotes::of(&sent).expect("a note").restore(&mut decoded);
    assert_eq!(decoded, sent);
}

#[test]
fn a_closed_session_no_longer_counts_with_its_texts_or_for_its_identity() {
    let mut machine = Machine::default();
    let client = ALICE.seen_as(Some("alice"));
    let terms = Some(terms_at("here", Lease::MIN));
    let session = SessionId(machine.op().next().0);
    for command in [
        Command::OpenSession { client, terms },
        Command::Clock { time: UnixTime(1) },
        Command::CloseSession {
            client,
            session,
            notes: None,
        },
    ] {
        machine.apply(&command, ServerId::A);
        assert_restorable(&machine);
    }
    assert_eq!(machine.clients(), 0);
}
