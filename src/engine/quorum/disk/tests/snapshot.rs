//! Tests of the snapshot store: it keeps one snapshot, and that is complete.

use std::sync::Arc;

use super::super::names::snapshot_name;
use super::super::simulated::{Fault, Names, SimulatedDisk};
use super::super::{Disk as _, DiskError, Position, SnapshotFile, SnapshotStore};
use crate::types::Term;

const fn at(index: u64) -> Position {
    Position {
        term: Term(1),
        index,
    }
}

fn open(disk: &SimulatedDisk) -> Result<SnapshotStore, DiskError> {
    SnapshotStore::open(Arc::new(disk.clone()))
}

/// Chunks that differ between the snapshots.
fn chunks(index: u64) -> Vec<Vec<u8>> {
    let chunk = |length| format!("{index} ").bytes().cycle().take(length).collect();
    [1, 40, 90].map(chunk).into()
}

fn write(store: &SnapshotStore, index: u64) -> Result<SnapshotFile, DiskError> {
    let mut writer = store.begin(at(index), &index.to_le_bytes())?;
    for chunk in chunks(index) {
        writer.push(&chunk)?;
    }
    let file = writer.finish()?;
    store.publish(&file)?;
    Ok(file)
}

/// Reads the current snapshot, and checks that nothing in it is of another one.
fn read(store: &SnapshotStore) -> Result<Option<u64>, DiskError> {
    let Some(file) = store.current() else {
        return Ok(None);
    };
    let index = file.at().index;
    let read: Vec<_> = file.chunks().collect::<Result<_, _>>()?;
    assert_eq!(read, chunks(index));
    assert_eq!(**file.header(), index.to_le_bytes());
    Ok(Some(index))
}

fn written() -> SimulatedDisk {
    let disk = SimulatedDisk::default();
    write(&open(&disk).expect("a store"), 5).expect("written");
    disk
}

#[test]
fn the_newest_snapshot_replaces_the_one_before_which_stays_readable() {
    let disk = SimulatedDisk::default();
    let store = open(&disk).expect("a store");
    assert_eq!(read(&store).expect("nothing to read"), None);
    let old = write(&store, 5).expect("written");
    write(&store, 10).expect("written");
    assert_eq!(old.chunks().filter_map(Result::ok).count(), 3);
    assert_eq!(disk.names().len(), 1);
    for store in [store, open(&disk).expect("no damage")] {
        assert_eq!(read(&store).expect("no damage"), Some(10));
    }
}

#[test]
fn a_snapshot_that_is_late_does_not_replace_a_newer_one() {
    let disk = written();
    let store = open(&disk).expect("no damage");
    let late = store.begin(at(7), b"late").expect("a file");
    write(&store, 10).expect("written");
    store
        .publish(&late.finish().expect("written"))
        .expect("no error");
    assert_eq!(read(&store).expect("no damage"), Some(10));
    assert_eq!(disk.names().len(), 1);
}

#[test]
fn a_snapshot_that_is_not_published_leaves_nothing() {
    let disk = written();
    let store = open(&disk).expect("no damage");
    drop(store.begin(at(10), b"dropped").expect("a file"));
    assert_eq!(disk.names().len(), 1);
    let finished = |header| store.begin(at(10), header)?.finish();
    drop(finished(b"finished and dropped").expect("written"));
    assert_eq!(disk.names().len(), 1);
    let lost = finished(b"lost in a crash").expect("written");
    assert_eq!(read(&store).expect("no damage"), Some(5));
    assert_eq!(disk.names().len(), 2);
    let store = open(&disk).expect("no damage");
    assert_eq!(disk.names().len(), 1);
    assert_eq!(read(&store).expect("no damage"), Some(5));
    std::mem::forget(lost);
}

#[test]
fn after_any_failure_and_a_power_cut_the_old_or_the_new_one_is_there() {
    for fault in [Fault::Fails, Fault::Full] {
        for operation in 1.. {
            let disk = written();
            let store = open(&disk).expect("no damage");
            disk.fail_at(disk.operations() + operation, fault);
            let result = write(&store, 10);
            for (place, names) in Names::ALL.into_iter().enumerate() {
                let disk = disk.copy();
                let blocks = disk.unsynced();
                let kept = &blocks[blocks.len() / 2 * place..];
                disk.lose_power(kept, names);
                let store = open(&disk).expect("no damage");
                let found = read(&store).expect("no damage");
                assert!(found == Some(10) || result.is_err() && found == Some(5));
                assert_eq!(disk.names().len(), 1);
            }
            if result.is_ok() {
                assert!(operation > 3 || fault == Fault::Full);
                break;
            }
        }
    }
}

#[test]
fn a_damaged_snapshot_is_refused() {
    let disk = written();
    let name = &disk.names()[0];
    let is_refused = |damage: &dyn Fn(&mut Vec<u8>)| {
        let disk = disk.copy();
        disk.tamper(name, |bytes| damage(bytes));
        let found = open(&disk).and_then(|store| read(&store));
        assert!(found.as_ref().is_ok_and(|found| *found == Some(5)) || found.is_err());
        found.is_err()
    };
    let mut length = 0;
    disk.tamper(name, |bytes| length = bytes.len());
    let flipped = (0..length * 8).filter(|bit| is_refused(&|it| it[bit / 8] ^= 1 << (bit % 8)));
    assert!(
        flipped.count() > length * 7,
        "all but the gaps between frames"
    );
    assert!((0..length).all(|end| is_refused(&|it| it.truncate(end))));
}

#[test]
fn files_with_similar_names_are_neither_opened_nor_removed() {
    let disk = written();
    let own = disk.names().remove(0);
    let similar = [
        "snapshot-backup.tgz".to_owned(),
        "snapshot-1-9".to_owned(),
        "snapshot.new-1.bak".to_owned(),
        "snapshot.new-01".to_owned(),
        format!("{own}.bak"),
    ];
    for name in &similar {
        disk.create(name, 0).expect("a file");
    }
    let store = open(&disk).expect("no damage");
    assert_eq!(read(&store).expect("no damage"), Some(5));
    assert_eq!(disk.names().len(), 1 + similar.len());
}

#[test]
fn an_older_snapshot_stays_unless_the_newest_opens() {
    let disk = written();
    disk.create(&snapshot_name(at(10)), 0).expect("a file");
    open(&disk).expect_err("it is empty");
    assert_eq!(disk.names().len(), 2);
}

#[test]
fn the_snapshot_that_a_start_finds_after_a_failed_publication_is_durable() {
    for operation in 1.. {
        let disk = written();
        let store = open(&disk).expect("no damage");
        disk.fail_at(disk.operations() + operation, Fault::Fails);
        if write(&store, 10).is_ok() {
            break;
        }
        disk.repair();
        let found = read(&open(&disk).expect("no damage")).expect("no damage");
        for names in Names::ALL {
            let disk = disk.copy();
            disk.lose_power(&[], names);
            let store = open(&disk).expect("no damage");
            assert_eq!(read(&store).expect("no damage"), found, "{operation}");
        }
    }
}
