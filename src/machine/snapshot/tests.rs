//! Tests of snapshots: cutting them into chunks, and building machines from these.

use std::assert_matches;
use std::num::NonZeroU32;
use std::sync::Arc;

use super::*;
use crate::config::{CALL_WINDOW, MAX_BROKEN, MAX_PAYLOAD_BYTES};
use crate::machine::queue_entry::{AcquireRequest, Grant};
use crate::machine::tests::{ALICE, BOB, Caller, name, open};
use crate::machine::{Command, Outcome};
use crate::service::{AcquireOptions, Acquired, CallId, LockMode, Revision, SessionTerms, Verb};
use crate::types::{ClientId, Lease, Retention, Seq, ServerId, Token, UnixTime};

const SMALL: usize = Snapshot::MIN_CHUNK_BYTES;

/// Encodes and decodes the rest of `snapshot`, and returns the machine built from it.
pub(in crate::machine) fn received(snapshot: Snapshot) -> Machine {
    let mut receiver = SnapshotReceiver::new();
    let mut machine = None;
    for chunk in chunks(snapshot, SMALL) {
        assert_eq!(machine, None, "no chunk follows the last");
        machine = receiver.add(chunk).expect("the chunk fits");
    }
    machine.expect("the last chunk completes the machine")
}

/// Returns all chunks, and checks that each has the requested size.
fn chunks(mut snapshot: Snapshot, max_bytes: usize) -> Vec<Chunk> {
    let chunks: Vec<_> = std::iter::from_fn(|| snapshot.next_chunk(max_bytes)).collect();
    assert_eq!(snapshot.next_chunk(max_bytes), None);
    chunks
        .iter()
        .map(|chunk| {
            let bytes = postcard::to_vec(chunk).expect("a chunk encodes");
            assert!(bytes.len() <= max_bytes, "{} > {max_bytes}", bytes.len());
            postcard::from_bytes(&bytes).expect("a chunk decodes")
        })
        .collect()
}

/// A machine that takes several chunks, with the longest names and a full window of outcomes.
fn large() -> Machine {
    let mut machine = Machine::new(OpNumber(u64::MAX / 4));
    let mut alice = Caller::open(&mut machine, ALICE);
    for lock in 0..2_000 {
        machine.apply(
            &alice.next(Verb::Lock, &format!("lock-{lock}")),
            ServerId::A,
        );
        machine.apply(
            &alice.next(Verb::Lock, &format!("{lock:0>1024}")),
            ServerId::A,
        );
    }
    for client in 10..20 {
        let mut caller = Caller::open(&mut machine, ClientId::from_u128(u128::MAX - client));
        for _ in 0..CALL_WINDOW {
            machine.apply(&caller.next(Verb::Lock, "lock-1"), ServerId::A);
            caller.id.first_incomplete = Seq(0);
        }
    }
    machine
}

#[test]
fn a_received_machine_equals_the_original_for_any_size_of_chunks() {
    let machine = large();
    for max_bytes in [SMALL, MAX_PAYLOAD_BYTES, usize::MAX] {
        let chunks = chunks(machine.snapshot(), max_bytes);
        assert_eq!(chunks.len() == 1, max_bytes == usize::MAX);
    }
    let copy = received(machine.snapshot());
    assert_eq!(copy, machine);
    assert_eq!(copy.digest(), machine.digest());
}

#[test]
fn chunks_are_filled() {
    let chunks = chunks(large().snapshot(), MAX_PAYLOAD_BYTES);
    let bytes = |chunk| postcard::to_vec(chunk).expect("a chunk encodes").len();
    let (_, full) = chunks.split_last().expect("there is a chunk");
    assert!(
        full.iter()
            .map(bytes)
            .all(|bytes| bytes > MAX_PAYLOAD_BYTES * 3 / 4)
    );
}

#[test]
fn a_state_without_new_features_keeps_its_released_chunks() {
    let mut machine = large();
    broken_session(&mut machine, 0, MAX_BROKEN as u64 + 2);
    let mut chunks = chunks(machine.snapshot(), MAX_PAYLOAD_BYTES).into_iter();
    while let Some(it) = chunks.next() {
        let is_last = chunks.len() == 0;
        let entries = it.entries.iter().map(|(name, ordinal, entry)| {
            let AcquireRequest {
                session,
                seq,
                mode,
                identity,
                ..
            } = entry.request;
            (name, ordinal, session, seq, mode, identity, entry.grant)
        });
        let entries: Vec<_> = entries.collect();
        let released = (
            it.header,
            it.index,
            is_last,
            &it.locks,
            entries,
            &it.sessions,
            &it.retained,
        );
        assert_eq!(postcard::to_vec(&it), postcard::to_vec(&released));
    }
}

#[test]
fn an_empty_machine_makes_one_chunk() {
    let machine = Machine::new(OpNumber(7));
    assert_eq!(chunks(machine.snapshot(), SMALL).len(), 1);
    assert_eq!(received(machine.snapshot()), machine);
}

#[test]
fn a_received_machine_continues_like_the_original() {
    let mut machine = large();
    let mut copy = received(machine.snapshot());
    let mut bob = Caller::open(&mut machine.clone(), BOB);
    for command in [
        Command::OpenSession {
            client: BOB,
            terms: None,
        },
        bob.next(Verb::Unlock, "lock-5"),
        bob.next(Verb::Lock, "lock-5"),
    ] {
        assert_eq!(
            machine.apply(&command, ServerId::A),
            copy.apply(&command, ServerId::A)
        );
        assert_eq!(machine.digest(), copy.digest());
    }
    assert_eq!(machine, copy);
}

#[test]
fn a_snapshot_is_consistent_while_it_is_drained_and_the_machine_changes() {
    let mut machine = large();
    let original = machine.clone();
    let mut bob = Caller::open(&mut machine, BOB);
    let mut snapshot = original.snapshot();
    let mut receiver = SnapshotReceiver::new();
    let mut copy = None;
    let mut lock = 0;
    while let Some(chunk) = snapshot.next_chunk(SMALL) {
        machine.apply(
            &bob.next(Verb::Unlock, &format!("lock-{lock}")),
            ServerId::A,
        );
        machine.apply(&bob.next(Verb::Lock, &format!("new-{lock}")), ServerId::A);
        lock += 1;
        copy = receiver.add(chunk).expect("the chunk fits");
    }
    assert_eq!(copy, Some(original));
}

#[test]
fn a_missing_or_repeated_chunk_is_refused() {
    let chunks = chunks(large().snapshot(), SMALL);
    let mut receiver = SnapshotReceiver::new();
    let out_of_order = |expected, found| Err(SnapshotError::OutOfOrder { expected, found });
    assert_eq!(receiver.add(chunks[1].clone()), out_of_order(0, 1));
    assert_eq!(receiver.add(chunks[0].clone()), Ok(None));
    assert_eq!(receiver.add(chunks[0].clone()), out_of_order(1, 0));
    assert_eq!(receiver.add(chunks[2].clone()), out_of_order(1, 2));
}

#[test]
fn chunks_of_two_snapshots_do_not_mix() {
    let mut machine = large();
    let first = chunks(machine.snapshot(), SMALL);
    open(&mut machine, BOB);
    let second = chunks(machine.snapshot(), SMALL);
    let mut receiver = SnapshotReceiver::new();
    assert_eq!(receiver.add(first[0].clone()), Ok(None));
    assert_eq!(receiver.add(second[1].clone()), Err(SnapshotError::Mixed));
}

#[test]
fn a_changed_chunk_is_refused() {
    let original = large().snapshot().next_chunk(usize::MAX).expect("a chunk");
    let error = |tamper: fn(&mut Chunk)| {
        let mut chunk = original.clone();
        tamper(&mut chunk);
        SnapshotReceiver::new()
            .add(chunk)
            .expect_err("it must be refused")
    };
    for corrupt in [
        error(|chunk| drop(chunk.locks.pop())),
        error(|chunk| chunk.locks.push((name("never locked"), None))),
        error(|chunk| chunk.locks[0].1 = Some(IdentityHash::MAX)),
        error(|chunk| drop(chunk.sessions.pop())),
        error(|chunk| chunk.sessions[0].0 = SessionId(3)),
        error(|chunk| chunk.header.op = OpNumber(3)),
        error(|chunk| chunk.header.clock = UnixTime(3)),
    ] {
        assert_matches!(corrupt, SnapshotError::Corrupt { .. });
    }
    for malformed in [
        error(|chunk| chunk.locks.push(chunk.locks[0].clone())),
        error(|chunk| chunk.sessions.push(chunk.sessions[0].clone())),
        error(|chunk| chunk.sessions[0].1 = impossible_session()),
    ] {
        assert_eq!(malformed, SnapshotError::Malformed);
    }
}

/// A session whose last word has no outcomes.
fn impossible_session() -> Session {
    let parts = (
        ALICE,
        None::<Arc<SessionTerms>>,
        Vec::<(Revision, Seq)>::new(),
        Seq(0),
        vec![0_u64],
    );
    let bytes = postcard::to_vec(&parts).expect("it encodes");
    postcard::from_bytes(&bytes).expect("it decodes as a session")
}

#[test]
fn a_long_queue_is_cut_into_chunks() {
    let mut machine = large();
    let lease = Some(Lease::new(Lease::MIN).expect("a lease"));
    let client = BOB;
    let Outcome::Opened(session_id) = machine.apply(
        &Command::OpenSession {
            client,
            terms: lease.map(SessionTerms::nameless),
        },
        ServerId::A,
    ) else {
        panic!("no session");
    };
    machine.apply(
        &Caller::open(&mut machine.clone(), ALICE).next(Verb::Lock, "plain"),
        ServerId::A,
    );
    machine.apply(
        &Command::Clock {
            time: UnixTime(u64::MAX),
        },
        ServerId::A,
    );
    for seq in 0..500 {
        let id = CallId {
            client,
            session: session_id,
            seq: Seq(seq),
            first_incomplete: Seq(seq),
        };
        let options = AcquireOptions {
            mode: LockMode::Permits(NonZeroU32::MAX),
            waits: true,
        };
        let longest = "q".repeat(LockName::MAX_BYTES);
        let name = name(if seq % 2 == 0 { "lock-1" } else { &longest });
        machine.apply(&Command::Acquire { id, name, options }, ServerId::A);
    }
    let chunks = chunks(machine.snapshot(), SMALL);
    let entries = |chunk: &Chunk| chunk.entries.len();
    assert!(chunks.iter().filter(|chunk| entries(chunk) > 0).count() > 10);
    assert_eq!(chunks.iter().map(entries).sum::<usize>(), 500);
    assert_eq!(received(machine.snapshot()), machine);

    let mut chunk = machine.snapshot().next_chunk(usize::MAX).expect("a chunk");
    chunk.entries[0].1 = chunk.entries[0].1.next();
    let refused = SnapshotReceiver::new()
        .add(chunk)
        .expect_err("it was tampered with");
    assert_matches!(refused, SnapshotError::Corrupt { .. });
}

#[test]
fn after_the_last_chunk_a_receiver_expects_a_new_snapshot() {
    let machine = large();
    let mut receiver = SnapshotReceiver::new();
    for _ in 0..2 {
        let chunk = machine.snapshot().next_chunk(usize::MAX).expect("a chunk");
        assert_eq!(receiver.add(chunk), Ok(Some(machine.clone())));
        assert_eq!(receiver, SnapshotReceiver::new());
    }
}

#[test]
fn sessions_with_the_longest_numbers_are_cut_to_fit() {
    let mut machine = Machine::new(OpNumber(u64::MAX / 4));
    for client in 0..1_000 {
        let (client, session_id) = longest_session(&mut machine, client);
        // This sequence number takes the last slot of a word of outcomes, so the word's highest
        // bits are set.
        let seq = Seq(u64::MAX - 32);
        let id = CallId {
            client,
            session: session_id,
            seq,
            first_incomplete: seq,
        };
        let verb = Verb::Lock;
        let name = name("job");
        machine.apply(&Command::Call { id, verb, name }, ServerId::A);
    }
    assert!(chunks(machine.snapshot(), MAX_PAYLOAD_BYTES).len() > 1);
    let first = machine.snapshot().next_chunk(SMALL).expect("a chunk");
    let reckoned = first.sessions.iter().map(|(id, session)| {
        postcard::to_vec(id).expect("it encodes").len() + session.encoded_bytes()
    });
    assert!(HEADER_BYTES + reckoned.sum::<usize>() <= SMALL);
    assert_eq!(machine.snapshot().op(), machine.op());
    assert_eq!(received(machine.snapshot()), machine);
}

/// Opens a session whose numbers take the most bytes.
fn longest_session(machine: &mut Machine, client: u128) -> (ClientId, SessionId) {
    let lease = Some(Lease::new(Lease::MAX).expect("a lease"));
    let client = ClientId::from_u128(u128::MAX - client);
    let Outcome::Opened(session_id) = machine.apply(
        &Command::OpenSession {
            client,
            terms: lease.map(SessionTerms::nameless),
        },
        ServerId::A,
    ) else {
        panic!("no session");
    };
    (client, session_id)
}

/// Opens a session with many calls and the maximum of broken locks.
fn broken_session(machine: &mut Machine, client: u128, calls: u64) {
    let (client, session_id) = longest_session(machine, client);
    let mut admin = Caller::open(machine, ALICE);
    let first = Seq(u64::MAX - CALL_WINDOW - 1);
    let options = AcquireOptions {
        mode: LockMode::Exclusive,
        waits: true,
    };
    for call in 0..calls {
        let id = CallId {
            client,
            session: session_id,
            seq: Seq(first.0 + call),
            first_incomplete: first,
        };
        let name = name(&format!("job of {session_id}"));
        let acquire = Command::Acquire {
            id,
            name: name.clone(),
            options,
        };
        if let Outcome::Acquired(Acquired::Granted(token)) = machine.apply(&acquire, ServerId::A)
            && call < MAX_BROKEN as u64
        {
            let id = admin.id;
            admin.id.seq = id.seq.next();
            let broken = machine.apply(
                &Command::Break {
                    id,
                    name,
                    token,
                    note: None,
                },
                ServerId::A,
            );
            assert_eq!(broken, Outcome::Call(true));
        }
    }
    assert_eq!(
        machine
            .notifications(session_id, Revision(0), 1)
            .broken
            .len(),
        MAX_BROKEN
    );
}

#[test]
fn the_largest_session_fits_into_the_smallest_chunk() {
    let mut machine = Machine::new(OpNumber(u64::MAX / 4));
    broken_session(&mut machine, 0, CALL_WINDOW);
    let mut snapshot = machine.snapshot();
    let most = usize::try_from(CALL_WINDOW).expect("a few thousand");
    let chunks = std::iter::from_fn(|| snapshot.next_chunk(SMALL)).take(most);
    assert!(chunks.count() < most, "it does not get past the session");
    assert_eq!(received(machine.snapshot()), machine);
}

#[test]
fn sessions_with_broken_locks_are_cut_to_fit() {
    let mut machine = Machine::new(OpNumber(u64::MAX / 4));
    for client in 0..20 {
        broken_session(&mut machine, client, MAX_BROKEN as u64);
    }
    assert_eq!(received(machine.snapshot()), machine);
}

#[test]
fn the_reckoned_size_of_a_queue_entry_is_an_upper_bound() {
    let name = name(&"q".repeat(LockName::MAX_BYTES));
    let entry = QueueEntry {
        request: AcquireRequest {
            session: SessionId(u64::MAX),
            seq: Seq(u64::MAX),
            mode: LockMode::Permits(NonZeroU32::MAX),
            identity: Some(IdentityHash::MAX),
            weight: NonZeroU32::MAX,
        },
        grant: Some(Grant {
            token: Token(u64::MAX),
            contended: Some(Revision(u64::MAX)),
            since: UnixTime(u64::MAX),
        }),
    };
    let reckoned = name.as_str().len() + ENTRY_BYTES;
    let bytes = postcard::to_vec(&(name, OpNumber(u64::MAX), entry)).expect("it encodes");
    assert!(bytes.len() <= reckoned, "{} > {reckoned}", bytes.len());
}

#[test]
fn a_repeated_entry_or_retention_and_a_retention_without_its_grant_are_malformed() {
    let mut machine = Machine::default();
    let (client, session) = longest_session(&mut machine, 0);
    let id = |seq| CallId {
        client,
        session,
        seq: Seq(seq),
        first_incomplete: Seq(0),
    };
    let options = AcquireOptions {
        mode: LockMode::Exclusive,
        waits: true,
    };
    for command in [
        Command::Acquire {
            id: id(0),
            name: name("job"),
            options,
        },
        Command::Retain {
            id: id(1),
            acquired: Seq(0),
            retention: Retention::new(Lease::MIN).expect("a retention"),
        },
    ] {
        machine.apply(&command, ServerId::A);
    }
    let changes: [fn(&mut Chunk); 3] = [
        |chunk| chunk.entries.push(chunk.entries[0].clone()),
        |chunk| chunk.retained.push(chunk.retained[0].clone()),
        |chunk| chunk.entries.clear(),
    ];
    for change in changes {
        let mut chunk = machine.snapshot().next_chunk(SMALL).expect("a chunk");
        change(&mut chunk);
        assert_eq!(
            SnapshotReceiver::new().add(chunk),
            Err(SnapshotError::Malformed)
        );
    }
}

#[test]
fn retained_locks_leave_little_work_for_the_last_chunk() {
    const LOCKS: usize = 2_000;
    let mut machine = Machine::default();
    let (client, session) = longest_session(&mut machine, 0);
    let id = |seq| CallId {
        client,
        session,
        seq: Seq(seq),
        first_incomplete: Seq(seq - seq % 3),
    };
    let options = AcquireOptions {
        mode: LockMode::Exclusive,
        waits: false,
    };
    for (seq, width) in (0..).step_by(3).zip((5..200).cycle()).take(LOCKS) {
        let acquired = Seq(seq);
        for command in [
            Command::Acquire {
                id: id(seq),
                name: name(&format!("{seq:0>width$}")),
                options,
            },
            Command::Retain {
                id: id(seq + 1),
                acquired,
                retention: Retention::new(Lease::MIN).expect("a retention"),
            },
            Command::Release {
                id: id(seq + 2),
                acquired,
                note: None,
            },
        ] {
            machine.apply(&command, ServerId::A);
        }
    }
    assert_eq!(machine.retained(), LOCKS as u64);
    let mut chunks = chunks(machine.snapshot(), SMALL);
    let last = chunks.pop().expect("a chunk");
    let mut receiver = SnapshotReceiver::new();
    for chunk in chunks {
        assert_eq!(receiver.add(chunk), Ok(None));
    }
    let early = receiver.early.len();
    assert!((1..LOCKS / 20).contains(&early), "{early}");
    assert_eq!(receiver.add(last), Ok(Some(machine)));
}
