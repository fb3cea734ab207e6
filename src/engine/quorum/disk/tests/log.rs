//! Tests of durability: acknowledged writes survive every failure.

use bytes::Bytes;

use super::super::simulated::{Fault, Names, SimulatedDisk};
use super::super::{Change, Recovered};
use super::history::{entry, open, states, write_all, writes};

/// How many operations on the disk the whole history takes.
fn operations() -> usize {
    let disk = SimulatedDisk::default();
    assert_eq!(write_all(&disk, &writes()), writes().len());
    disk.operations()
}

/// Runs the history once for each operation that can fail, and hands over the disk, the number of
/// durable writes, and what the log may say: with the write that failed or without it.
fn with_each_failure(fault: Fault, mut check: impl FnMut(&SimulatedDisk, usize, &[Recovered])) {
    let states = states(&writes());
    for operation in 1..=operations() {
        let disk = SimulatedDisk::default();
        disk.fail_at(operation, fault);
        let durable = write_all(&disk, &writes());
        let possible = durable..states.len().min(durable + 2);
        check(&disk, durable, &states[possible]);
    }
}

/// Opens the log. Its contents must be among `possible`, and must survive a power failure.
fn check(disk: &SimulatedDisk, possible: &[Recovered]) -> Recovered {
    disk.repair();
    let (_, recovered) = open(disk).expect("no damage");
    assert!(possible.contains(&recovered), "{recovered:#?}");
    disk.lose_power(&[], Names::Lost);
    let (_, again) = open(disk).expect("no damage");
    assert_eq!(again, recovered, "it was read, so it is durable");
    recovered
}

#[test]
fn the_log_says_after_each_write_what_was_written() {
    let writes = writes();
    for (written, expected) in states(&writes).iter().enumerate() {
        let disk = SimulatedDisk::default();
        write_all(&disk, &writes[..written]);
        check(&disk, std::slice::from_ref(expected));
    }
}

#[test]
fn after_any_failure_a_restart_finds_what_was_durable_and_continues() {
    for fault in [Fault::Fails, Fault::Full] {
        with_each_failure(fault, |disk, _, possible| {
            let recovered = check(disk, possible);
            let states = states(&writes());
            let written = states.iter().rposition(|state| *state == recovered);
            let rest = &writes()[written.expect("it is possible")..];
            assert_eq!(write_all(disk, rest), rest.len());
            check(disk, &states[states.len() - 1..]);
        });
    }
}

#[test]
fn after_any_failure_and_a_power_cut_any_unsynced_blocks_can_be_lost() {
    with_each_failure(Fault::Fails, |disk, _, possible| {
        let unsynced = disk.unsynced();
        assert!(
            unsynced.len() <= 12,
            "{} blocks: too many subsets",
            unsynced.len()
        );
        for subset in 0..1_u32 << unsynced.len() {
            let is_kept = |place: &usize| subset & (1 << place) != 0;
            let kept = (0..unsynced.len())
                .filter(is_kept)
                .map(|place| unsynced[place]);
            let kept: Vec<_> = kept.collect();
            for names in Names::ALL {
                let disk = disk.copy();
                disk.lose_power(&kept, names);
                let (_, recovered) = open(&disk).expect("no damage");
                assert!(possible.contains(&recovered), "{recovered:#?}");
            }
        }
    });
}

#[test]
fn a_failure_while_the_log_is_opened_changes_nothing() {
    let written = SimulatedDisk::default();
    write_all(&written, &writes());
    let expected = states(&writes()).pop().expect("the last state");
    let before = written.operations();
    check(&written.copy(), std::slice::from_ref(&expected));
    for operation in before + 1.. {
        let disk = written.copy();
        disk.fail_at(operation, Fault::Fails);
        if open(&disk).is_ok() {
            assert!(operation > before + 3, "it writes, syncs and marks");
            return;
        }
        check(&disk, std::slice::from_ref(&expected));
    }
}

#[test]
fn a_full_disk_does_not_keep_the_log_from_being_opened() {
    let disk = SimulatedDisk::default();
    write_all(&disk, &writes());
    disk.fail_at(1, Fault::Full);
    let (mut wal, recovered) = open(&disk).expect("it needs no space");
    assert_eq!(Some(recovered), states(&writes()).pop());
    let large = Change::Append(vec![entry(5, 48, 600)]);
    let error = wal
        .write(&[large])
        .expect_err("there is no space for a segment");
    assert!(
        error
            .to_string()
            .ends_with("; free some space, then start the server again")
    );
}

#[test]
fn a_purge_frees_all_segments_but_the_last() {
    let disk = SimulatedDisk::default();
    let (mut wal, _) = open(&disk).expect("a new log");
    for index in 0..40 {
        let append = Change::Append(vec![entry(1, index, 30)]);
        wal.write(&[append]).expect("written");
    }
    assert!(disk.names().len() > 5 && wal.bytes() > 2_000);
    wal.write(&[Change::Purge(entry(1, 39, 0).at)])
        .expect("written");
    wal.tidy().expect("removed");
    assert_eq!(disk.names().len(), 1);
    assert!(wal.bytes() <= super::history::SEGMENT_BYTES);
}

#[test]
fn an_entry_larger_than_a_segment_has_one_of_its_own() {
    let disk = SimulatedDisk::default();
    let (mut wal, _) = open(&disk).expect("a new log");
    let entries: Vec<_> = (0..3).map(|index| entry(1, index, 5_000)).collect();
    for entry in &entries {
        wal.write(&[Change::Append(vec![entry.clone()])])
            .expect("written");
    }
    let (_, recovered) = open(&disk).expect("no damage");
    assert_eq!(recovered.entries, entries);
}

/// If an entry could imitate a frame, any client that names a lock could keep servers from
/// starting.
#[test]
fn an_entry_that_looks_like_a_frame_is_not_taken_for_one() {
    for padding in 0..8 {
        let disk = SimulatedDisk::default();
        let (mut wal, _) = open(&disk).expect("a new log");
        wal.write(&[Change::Vote(Bytes::from_static(b"vote"))])
            .expect("written");
        let mut body = vec![0; padding];
        disk.tamper(&disk.names()[0], |bytes| {
            body.extend_from_slice(&bytes[..160]);
        });
        let mut entry = entry(1, 0, 0);
        entry.body = body.into();
        disk.fail_at(disk.operations() + 2, Fault::Fails);
        let written = wal.write(&[Change::Append(vec![entry])]);
        written.expect_err("it was not synced");
        disk.lose_power(&disk.unsynced()[1..], Names::Kept);
        let (_, recovered) = open(&disk).expect("no damage");
        assert_eq!(recovered.entries, []);
    }
}

#[test]
#[should_panic(expected = "does not follow")]
fn an_entry_that_leaves_a_gap_is_not_written() {
    let (mut wal, _) = open(&SimulatedDisk::default()).expect("a new log");
    let entries = vec![entry(1, 3, 30), entry(1, 5, 30)];
    let _ = wal.write(&[Change::Append(entries)]);
}
