//! Tests of what a machine shares with its snapshots.

use super::*;

const LOCKS: u64 = 100;

/// Opens a session for each lock, so that every table has entries in every shard.
fn fill(machine: &mut Machine) -> Vec<TestSession> {
    let holder = |number| {
        let mut session = TestSession::open(machine, ALICE);
        let (acquired, _) = session.acquire(machine, &format!("lock-{number}"), WAITS);
        let id = session.next();
        let value = "value".parse().expect("a value");
        let set_value = Command::SetValue {
            id,
            acquired,
            value,
        };
        machine.apply(&set_value, ServerId::A);
        let retain = Command::Retain {
            id: session.next(),
            acquired,
            retention: 1_000.try_into().expect("a second"),
        };
        machine.apply(&retain, ServerId::A);
        session
    };
    (0..LOCKS).map(holder).collect()
}

fn break_lock(machine: &mut Machine, session: &mut TestSession) {
    let command = Command::Break {
        id: session.next(),
        name: machine
            .name_of(session.0.session, Seq(0))
            .cloned()
            .expect("it is held"),
        token: session.token(machine, Seq(0)),
        note: None,
    };
    assert_eq!(machine.apply(&command, ServerId::A), Outcome::Call(true));
}

#[test]
fn a_write_during_a_snapshot_copies_no_other_lock() {
    let mut machine = Machine::default();
    let mut sessions = fill(&mut machine);
    let addresses = |machine: &Machine| -> Vec<_> {
        let locks = (1..LOCKS).map(|it| machine.locks.owned(&name(&format!("lock-{it}"))));
        locks.map(|it| it.map(std::ptr::from_ref)).collect()
    };
    let before = addresses(&machine);
    let _snapshot = machine.snapshot();
    break_lock(&mut machine, &mut sessions[0]);
    assert_eq!(addresses(&machine), before);
}

#[test]
fn any_commands_after_a_snapshot_merge_every_table() {
    let merged = |it: &Machine| {
        [
            it.locks.is_merged(),
            it.clients.is_merged(),
            it.retained.is_merged(),
            it.values.is_merged(),
        ]
    };
    let [mut machine, mut twin] = [Machine::default(), Machine::default()];
    let sessions = std::iter::zip(fill(&mut machine), fill(&mut twin));
    let snapshot = machine.snapshot();
    for (mut session, mut of_twin) in sessions.step_by(3) {
        break_lock(&mut machine, &mut session);
        break_lock(&mut twin, &mut of_twin);
    }
    assert_eq!(machine, twin);
    assert_eq!(merged(&machine), [false; 4]);

    drop(snapshot);
    for time in (0..LOCKS).map(UnixTime) {
        machine.apply(&Command::Clock { time }, ServerId::A);
        twin.apply(&Command::Clock { time }, ServerId::A);
        assert_eq!(machine, twin);
    }
    assert_eq!(merged(&machine), [true; 4]);
}
