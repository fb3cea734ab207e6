//! Tests of owned locks.

mod attributes;
mod listing;
mod notifications;
mod replicas;
mod sharing;

use std::assert_matches;

use super::*;
use crate::config::{LOCKS_LISTED, MAX_BROKEN};
use crate::service::{Cursor, HoldingState, LockMode, Resource};

const WAITS: AcquireOptions = AcquireOptions {
    mode: LockMode::Exclusive,
    waits: true,
};
const TRIES: AcquireOptions = AcquireOptions {
    mode: LockMode::Exclusive,
    waits: false,
};
const SHARES: AcquireOptions = AcquireOptions {
    mode: LockMode::Shared,
    waits: true,
};

fn permits(most: u32) -> AcquireOptions {
    AcquireOptions {
        mode: LockMode::Permits(most.try_into().expect("not zero")),
        waits: true,
    }
}

struct TestSession(CallId);

impl TestSession {
    fn open(machine: &mut Machine, client: ClientId) -> Self {
        let lease = Some(Lease::new(Lease::MIN).expect("a lease"));
        let Outcome::Opened(session_id) = machine.apply(
            &Command::OpenSession {
                client,
                terms: lease.map(SessionTerms::nameless),
            },
            ServerId::A,
        ) else {
            panic!("no session");
        };
        Self(CallId {
            client,
            session: session_id,
            seq: Seq(0),
            first_incomplete: Seq(0),
        })
    }

    fn next(&mut self) -> CallId {
        let id = self.0;
        self.0.seq = id.seq.next();
        id
    }

    fn acquire(
        &mut self,
        machine: &mut Machine,
        lock: &str,
        options: AcquireOptions,
    ) -> (Seq, Acquired) {
        let id = self.next();
        let name = name(lock);
        match machine.apply(&Command::Acquire { id, name, options }, ServerId::A) {
            Outcome::Acquired(acquired) => (id.seq, acquired),
            other => panic!("{other:?}"),
        }
    }

    fn release(&mut self, machine: &mut Machine, acquired: Seq) -> bool {
        let id = self.next();
        machine.apply(
            &Command::Release {
                id,
                acquired,
                note: None,
            },
            ServerId::A,
        ) == Outcome::Call(true)
    }

    fn expire(&self, machine: &mut Machine) {
        let session = self.0.session;
        let seen = machine.session(session).expect("it is open").next_seq;
        let expired = machine.apply(&Command::Expire { session, seen }, ServerId::A);
        assert_eq!(expired, Outcome::Dropped(true));
    }

    /// The calls whose grants are notified, in order.
    fn granted(&self, machine: &Machine) -> Vec<Seq> {
        let notifications = machine.notifications(self.0.session, Revision(0), usize::MAX);
        notifications
            .changes
            .iter()
            .map(|change| change.acquired)
            .collect()
    }

    fn token(&self, machine: &Machine, acquired: Seq) -> Token {
        let id = CallId {
            seq: acquired,
            ..self.0
        };
        match machine.acquired(&id) {
            Acquired::Granted(token) => token,
            other => panic!("{other:?}"),
        }
    }
}

fn two() -> (Machine, TestSession, TestSession) {
    let mut machine = Machine::new(OpNumber(1_000));
    let alice = TestSession::open(&mut machine, ALICE);
    let bob = TestSession::open(&mut machine, BOB);
    (machine, alice, bob)
}

#[test]
fn the_first_waiter_is_served_first() {
    let (mut machine, mut alice, mut bob) = two();
    let mut carol = TestSession::open(&mut machine, ClientId::from_u128(3));
    let (first, granted) = alice.acquire(&mut machine, "job", WAITS);
    assert_matches!(granted, Acquired::Granted(_));
    let (second, queued) = bob.acquire(&mut machine, "job", WAITS);
    let (third, _) = carol.acquire(&mut machine, "job", WAITS);
    assert_eq!(queued, Acquired::Queued);
    assert_eq!(alice.acquire(&mut machine, "job", TRIES).1, Acquired::Held);

    let tokens = [alice.token(&machine, first), {
        assert!(alice.release(&mut machine, first));
        assert_eq!(carol.granted(&machine), []);
        bob.token(&machine, second)
    }];
    assert!(bob.release(&mut machine, second));
    assert!(tokens[0] < tokens[1] && tokens[1] < carol.token(&machine, third));
    assert!(carol.release(&mut machine, third));
    assert_eq!((machine.locks(), machine.queue_entries()), (0, 0));
}

#[test]
fn the_locks_of_a_session_are_released_when_it_ends_and_never_granted_to_itself() {
    let (mut machine, mut alice, mut bob) = two();
    alice.acquire(&mut machine, "job", WAITS);
    alice.acquire(&mut machine, "job", WAITS);
    let (bobs, _) = bob.acquire(&mut machine, "job", WAITS);
    alice.expire(&mut machine);
    assert_eq!(bob.granted(&machine), [bobs]);
    assert_eq!(machine.queue_entries(), 1);
}

/// Servers of different builds must give the same tokens.
#[test]
fn the_end_of_a_session_grants_its_locks_in_the_order_of_its_calls_even_if_one_is_retained() {
    let (mut machine, mut alice, mut bob) = two();
    let (acquired, _) = alice.acquire(&mut machine, "pool", permits(2));
    alice.acquire(&mut machine, "job", WAITS);
    alice.acquire(&mut machine, "pool", permits(2));
    let retain = Command::Retain {
        id: alice.next(),
        acquired,
        retention: 1_000.try_into().expect("a second"),
    };
    machine.apply(&retain, ServerId::A);
    let (job, _) = bob.acquire(&mut machine, "job", WAITS);
    let (pool, _) = bob.acquire(&mut machine, "pool", permits(2));
    alice.expire(&mut machine);
    assert_eq!(bob.granted(&machine), [pool, job]);
}

#[test]
fn a_waiter_whose_session_ends_leaves_the_queue() {
    let (mut machine, mut alice, mut bob) = two();
    let (first, _) = alice.acquire(&mut machine, "job", WAITS);
    bob.acquire(&mut machine, "job", WAITS);
    bob.expire(&mut machine);
    assert!(alice.release(&mut machine, first));
    assert!(!machine.is_held(&name("job")));
}

#[test]
fn shared_holders_are_grouped_and_do_not_starve_an_exclusive_waiter() {
    let (mut machine, mut alice, mut bob) = two();
    let (reads, _) = alice.acquire(&mut machine, "file", SHARES);
    let (reads_too, granted) = bob.acquire(&mut machine, "file", SHARES);
    assert_matches!(granted, Acquired::Granted(_));
    let (writes, _) = bob.acquire(&mut machine, "file", WAITS);
    let (later, queued) = alice.acquire(&mut machine, "file", SHARES);
    let (latest, _) = bob.acquire(&mut machine, "file", SHARES);
    assert_eq!(queued, Acquired::Queued, "the writer came before");
    assert!(alice.release(&mut machine, reads) && bob.release(&mut machine, reads_too));
    assert_eq!(
        (alice.granted(&machine), bob.granted(&machine)),
        (vec![], vec![writes])
    );
    assert!(bob.release(&mut machine, writes));
    assert!(
        alice.token(&machine, later) < bob.token(&machine, latest),
        "together, not alike"
    );
}

#[test]
fn a_lock_has_at_most_as_many_holders_as_permits_and_each_release_grants_one() {
    let (mut machine, mut alice, mut bob) = two();
    let (first, _) = alice.acquire(&mut machine, "pool", permits(2));
    let (second, granted) = bob.acquire(&mut machine, "pool", permits(2));
    assert_matches!(granted, Acquired::Granted(_));
    let (third, queued) = alice.acquire(&mut machine, "pool", permits(2));
    assert_eq!(queued, Acquired::Queued);
    let tries = AcquireOptions {
        waits: false,
        ..permits(2)
    };
    assert_eq!(bob.acquire(&mut machine, "pool", tries).1, Acquired::Held);
    let (fourth, _) = bob.acquire(&mut machine, "pool", permits(2));

    assert!(bob.release(&mut machine, second));
    assert!(alice.token(&machine, first) < alice.token(&machine, third));
    assert_eq!(bob.granted(&machine), []);
    alice.expire(&mut machine);
    assert_eq!(bob.granted(&machine), [fourth]);
    assert_eq!(machine.queue_entries(), 1);
}

#[test]
fn the_smallest_number_of_permits_applies_and_no_waiter_is_passed_over() {
    let (mut machine, mut alice, mut bob) = two();
    let (few, _) = alice.acquire(&mut machine, "pool", permits(2));
    let (many, granted) = bob.acquire(&mut machine, "pool", permits(9));
    assert_matches!(granted, Acquired::Granted(_));
    for options in [permits(9), SHARES] {
        let tries = AcquireOptions {
            waits: false,
            ..options
        };
        let (_, held) = bob.acquire(&mut machine, "pool", tries);
        assert_eq!(held, Acquired::Held, "Alice was promised that they are two");
    }
    let (more, _) = bob.acquire(&mut machine, "pool", permits(9));
    let (alone, _) = alice.acquire(&mut machine, "pool", permits(1));
    let (last, _) = bob.acquire(&mut machine, "pool", permits(9));
    assert!(alice.release(&mut machine, few));
    assert_eq!(bob.granted(&machine), [many, more]);
    assert!(bob.release(&mut machine, many));
    assert_eq!(alice.granted(&machine), []);
    assert!(bob.release(&mut machine, more));
    assert_eq!(
        (alice.granted(&machine), bob.granted(&machine)),
        (vec![alone], vec![])
    );
    assert!(alice.release(&mut machine, alone));
    assert_eq!(bob.granted(&machine), [last]);
}

#[test]
fn when_the_holder_with_the_smallest_limit_leaves_the_next_smallest_applies() {
    let (mut machine, mut alice, mut bob) = two();
    alice.acquire(&mut machine, "pool", permits(9));
    alice.acquire(&mut machine, "pool", permits(4));
    let (least, _) = bob.acquire(&mut machine, "pool", permits(3));
    assert!(bob.release(&mut machine, least));
    for _ in 0..2 {
        let (_, granted) = bob.acquire(&mut machine, "pool", permits(9));
        assert_matches!(granted, Acquired::Granted(_));
    }
    let (_, fifth) = bob.acquire(&mut machine, "pool", permits(9));
    assert_eq!(
        fifth,
        Acquired::Queued,
        "Alice was promised that they are four"
    );
}

#[test]
fn a_repeated_acquire_finds_its_queue_entry() {
    let (mut machine, mut alice, mut bob) = two();
    let (first, _) = alice.acquire(&mut machine, "job", WAITS);
    let acquire = Command::Acquire {
        id: bob.next(),
        name: name("job"),
        options: WAITS,
    };
    machine.apply(&acquire, ServerId::A);
    assert_eq!(
        machine.apply(&acquire, ServerId::A),
        Outcome::Acquired(Acquired::Queued)
    );
    assert_eq!(machine.queue_entries(), 2);
    assert!(alice.release(&mut machine, first));
    let token = bob.token(&machine, Seq(0));
    assert_eq!(
        machine.apply(&acquire, ServerId::A),
        Outcome::Acquired(Acquired::Granted(token))
    );
    assert!(bob.release(&mut machine, Seq(0)));
    assert_eq!(
        machine.apply(&acquire, ServerId::A),
        Outcome::Acquired(Acquired::Ended)
    );
}

#[test]
fn a_call_that_is_released_before_it_arrives_never_acquires() {
    let (mut machine, mut alice, _) = two();
    let late = Command::Acquire {
        id: alice.next(),
        name: name("job"),
        options: WAITS,
    };
    assert!(!alice.release(&mut machine, Seq(0)));
    assert_eq!(
        machine.apply(&late, ServerId::A),
        Outcome::Acquired(Acquired::Held)
    );
    assert!(!machine.is_held(&name("job")));
}

#[test]
fn a_release_leaves_what_another_call_has_acquired_since() {
    let (mut machine, mut alice, mut bob) = two();
    let (first, _) = alice.acquire(&mut machine, "job", WAITS);
    assert!(alice.release(&mut machine, first));
    bob.acquire(&mut machine, "job", WAITS);
    assert!(!alice.release(&mut machine, first));
    assert!(machine.is_owned(&name("job")));
}

#[test]
fn unlock_refuses_an_owned_lock_and_sessions_wait_for_an_unowned_one() {
    let (mut machine, mut alice, _) = two();
    let mut plain = Caller::open(&mut machine, BOB);
    let (first, _) = alice.acquire(&mut machine, "job", WAITS);
    let refused = machine.apply(&plain.next(Verb::Unlock, "job"), ServerId::A);
    assert_eq!(refused, Outcome::Refused(Refusal::Owned));
    assert_eq!(
        machine.apply(&plain.next(Verb::Lock, "job"), ServerId::A),
        Outcome::Call(false)
    );
    assert!(alice.release(&mut machine, first));

    assert_eq!(
        machine.apply(&plain.next(Verb::Lock, "job"), ServerId::A),
        Outcome::Call(true)
    );
    let (second, queued) = alice.acquire(&mut machine, "job", WAITS);
    assert_eq!(queued, Acquired::Queued);
    assert!(!alice.release(&mut machine, Seq(9)), "nothing of the kind");
    assert_eq!(
        machine.apply(&plain.next(Verb::Unlock, "job"), ServerId::A),
        Outcome::Call(true)
    );
    assert_eq!(alice.granted(&machine), [second]);
}

#[test]
fn a_session_without_a_lease_owns_nothing() {
    let mut machine = Machine::default();
    let Caller { id } = Caller::open(&mut machine, ALICE);
    let acquire = Command::Acquire {
        id,
        name: name("job"),
        options: WAITS,
    };
    assert_eq!(
        machine.apply(&acquire, ServerId::A),
        Outcome::Refused(Refusal::NoLease)
    );
    assert!(!machine.is_held(&name("job")));
}

#[test]
fn a_lock_is_broken_by_its_token_and_its_holder_is_notified() {
    let (mut machine, mut alice, mut bob) = two();
    let mut admin = Caller::open(&mut machine, ALICE);
    let mut breaks = |machine: &mut Machine, token| {
        let id = admin.id;
        admin.id.seq = id.seq.next();
        let name = name("job");
        machine.apply(
            &Command::Break {
                id,
                name,
                token,
                note: None,
            },
            ServerId::A,
        )
    };
    let (first, _) = alice.acquire(&mut machine, "job", WAITS);
    let (second, _) = bob.acquire(&mut machine, "job", WAITS);
    let token = alice.token(&machine, first);
    assert_eq!(
        breaks(&mut machine, Token(token.0 + 1)),
        Outcome::Call(false)
    );
    assert_eq!(breaks(&mut machine, token), Outcome::Call(true));
    assert_eq!(
        breaks(&mut machine, token),
        Outcome::Call(false),
        "it is Bob's now"
    );
    assert!(bob.token(&machine, second) > token);
    let notifications = machine.notifications(alice.0.session, Revision(0), 9);
    assert_eq!(notifications.broken, [first]);
    assert_eq!(
        machine
            .notifications(alice.0.session, notifications.through, 9)
            .broken,
        []
    );
    assert!(!alice.release(&mut machine, first));
    assert_eq!(
        machine.notifications(alice.0.session, Revision(0), 9),
        Notifications::default()
    );
    assert!(machine.is_owned(&name("job")));
}

#[test]
fn the_broken_locks_of_a_session_are_limited() {
    let (mut machine, mut alice, _) = two();
    let mut admin = Caller::open(&mut machine, ALICE);
    for at in 0..=MAX_BROKEN {
        let (seq, _) = alice.acquire(&mut machine, "job", WAITS);
        let id = admin.id;
        let name = name("job");
        let token = alice.token(&machine, seq);
        let outcome = machine.apply(
            &Command::Break {
                id,
                name,
                token,
                note: None,
            },
            ServerId::A,
        );
        if at < MAX_BROKEN {
            assert_eq!(outcome, Outcome::Call(true));
            admin.id.seq = id.seq.next();
        } else {
            assert_eq!(
                outcome,
                Outcome::Refused(Refusal::Overloaded(Resource::Broken))
            );
        }
    }
    assert!(alice.release(&mut machine, Seq(0)) || machine.is_owned(&name("job")));
}

#[test]
fn tokens_of_a_new_pair_are_above_the_old_ones() {
    let (mut machine, mut alice, _) = two();
    let (first, _) = alice.acquire(&mut machine, "job", WAITS);
    let old = alice.token(&machine, first);
    let mut machine = Machine::new(machine.op().next());
    let mut again = TestSession::open(&mut machine, ALICE);
    let (first, _) = again.acquire(&mut machine, "job", WAITS);
    assert!(again.token(&machine, first) > old);
}

fn tell_time(machine: &mut Machine, seconds: u64) {
    let time = UnixTime(seconds);
    assert_eq!(
        machine.apply(&Command::Clock { time }, ServerId::A),
        Outcome::Noted
    );
}

#[test]
fn the_digest_of_queue_entries_is_the_same_in_every_build() {
    let mut machine = Machine::new(OpNumber(u64::MAX / 3));
    let mut alice = TestSession::open(&mut machine, ALICE);
    let mut bob = TestSession::open(&mut machine, BOB);
    tell_time(&mut machine, 0x0102_0304_0506);
    alice.acquire(&mut machine, "job", WAITS);
    bob.acquire(&mut machine, "job", SHARES);
    bob.acquire(&mut machine, "file", SHARES);
    bob.acquire(&mut machine, "pool", permits(0x0102_0304));
    assert_eq!(machine.digest().to_string(), "537c1b095d0f4692");
}

#[test]
fn a_try_gets_a_shared_lock_unless_another_session_waits() {
    let tries_to_share = AcquireOptions {
        mode: LockMode::Shared,
        ..TRIES
    };
    let (mut machine, mut alice, mut bob) = two();
    alice.acquire(&mut machine, "file", SHARES);
    let (_, granted) = bob.acquire(&mut machine, "file", tries_to_share);
    assert_matches!(granted, Acquired::Granted(_));
    bob.acquire(&mut machine, "file", WAITS);
    let (_, held) = alice.acquire(&mut machine, "file", tries_to_share);
    assert_eq!(held, Acquired::Held);
}
