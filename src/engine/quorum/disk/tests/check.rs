//! Tests of the check that runs beside a server: it agrees with a start, and only reads.

use std::path::Path;
use std::sync::{Arc, Mutex};

use super::super::check::check_files;
use super::super::names::snapshot_name;
use super::super::simulated::SimulatedDisk;
use super::super::wal::recovery::verify;
use super::super::{
    Change, Disk, DiskError, DiskFile, DiskId, FileId, Identity, Position, SnapshotStore, Wal,
};
use super::history::{SEGMENT_BYTES, entry, open, write_all, writes};
use crate::types::Term;

const IDENTITY: Identity = Identity {
    disk: DiskId(7),
    cluster: None,
};

fn publish(disk: &SimulatedDisk, at: Position) {
    let store = SnapshotStore::open(Arc::new(disk.clone())).expect("a store");
    let file = store.begin(at, b"header").expect("a file").finish();
    store.publish(&file.expect("written")).expect("renamed");
}

/// A log of several segments, and the snapshot that its purge relies on.
fn written() -> SimulatedDisk {
    let disk = SimulatedDisk::default();
    publish(
        &disk,
        Position {
            term: Term(5),
            index: 40,
        },
    );
    assert_eq!(write_all(&disk, &writes()), writes().len());
    disk
}

fn check(disk: impl Disk + 'static) -> Result<(), String> {
    let disk: Arc<dyn Disk> = Arc::new(disk);
    let checked = check_files(&disk, &IDENTITY);
    checked.map(drop).map_err(|error| error.to_string())
}

fn start(disk: SimulatedDisk) -> Result<(), String> {
    let disk: Arc<dyn Disk> = Arc::new(disk);
    let opened = SnapshotStore::open(disk.clone()).and_then(|snapshots| {
        let newest = snapshots.current().map(|it| it.at());
        Wal::open(disk, &IDENTITY, newest, SEGMENT_BYTES)
    });
    opened.map(drop).map_err(|error| error.to_string())
}

#[test]
fn a_check_fails_as_a_start_does_if_any_file_is_missing_or_damaged() {
    let written = written();
    assert!(written.names().len() > 2);
    for name in written.names() {
        let missing = written.copy();
        missing.remove(&name).expect("it is there");
        let damaged = written.copy();
        damaged.tamper(&name, |bytes| bytes[0] ^= 1);
        for disk in [missing, damaged] {
            let found = check(disk.clone());
            assert!(found.is_err(), "{name}");
            assert_eq!(found, start(disk));
        }
    }
}

#[test]
fn a_check_changes_nothing_and_a_start_only_its_own_files() {
    let disk = written();
    for name in ["log.new", "snapshot.new-1", "log-1", "log-00000099.gz"] {
        disk.create(name, 0).expect("a file");
    }
    let before = disk.operations();
    assert_eq!(check(disk.clone()), Ok(()));
    assert_eq!(disk.operations(), before);
    let files = disk.names().len();
    assert_eq!(start(disk.clone()), Ok(()));
    assert_eq!(disk.names().len(), files - 2);
}

#[test]
fn a_check_keeps_less_than_the_log_in_memory() {
    let disk = written();
    let kept = verify(&disk, &IDENTITY, &|_| Ok(()));
    let kept = kept.expect("no damage").entries;
    let (_, all) = open(&disk).expect("no damage");
    assert!(kept.len() < all.entries.len());
}

/// A disk whose server purges its log when somebody else first opens a file.
#[derive(Debug)]
struct Purging {
    disk: SimulatedDisk,
    server: Mutex<Option<Wal>>,
}

impl Disk for Purging {
    fn list(&self) -> Result<Vec<String>, DiskError> {
        self.disk.list()
    }
    fn create(&self, _: &str, _: u64) -> Result<Arc<dyn DiskFile>, DiskError> {
        unreachable!("a check only reads")
    }
    fn open(&self, name: &str) -> Result<Arc<dyn DiskFile>, DiskError> {
        if let Some(mut wal) = self.server.lock().expect("no panic").take() {
            let last = entry(5, 48, 600);
            publish(&self.disk, last.at);
            let purge = Change::Purge(last.at);
            wal.write(&[Change::Append(vec![last]), purge])?;
            wal.tidy()?;
            assert!(!self.disk.names().iter().any(|it| it == name));
        }
        self.disk.open(name)
    }
    fn find(&self, name: &str) -> Result<Option<FileId>, DiskError> {
        self.disk.find(name)
    }
    fn rename(&self, _: &str, _: &str) -> Result<(), DiskError> {
        unreachable!("a check only reads")
    }
    fn remove(&self, _: &str) -> Result<(), DiskError> {
        unreachable!("a check only reads")
    }
    fn sync(&self) -> Result<(), DiskError> {
        unreachable!("a check only reads")
    }
    fn path(&self) -> &Path {
        self.disk.path()
    }
}

#[test]
fn a_check_tolerates_a_segment_that_is_purged_meanwhile() {
    let disk = written();
    let (wal, _) = open(&disk).expect("no damage");
    let server = Mutex::new(Some(wal));
    assert_eq!(check(Purging { disk, server }), Ok(()));
}

#[test]
fn a_check_reads_on_into_a_segment_that_is_begun_meanwhile() {
    let disk = written();
    let server = Mutex::new(Some(open(&disk).expect("no damage").0));
    let go_on = |_: &dyn DiskFile| {
        let wal = server.lock().expect("no panic").take();
        let append = Change::Append(vec![entry(5, 48, 2_000)]);
        wal.map_or(Ok(()), |mut wal| wal.write(&[append]))
    };
    let files = disk.names().len();
    let log = verify(&disk, &IDENTITY, &go_on).expect("no damage");
    assert_eq!((log.last(), disk.names().len()), (Some(48), files + 1));
}

#[test]
fn a_check_reads_the_whole_snapshot() {
    let disk = written();
    let store = SnapshotStore::open(Arc::new(disk.clone())).expect("a store");
    let at = Position {
        term: Term(5),
        index: 41,
    };
    let mut file = store.begin(at, b"header").expect("a file");
    file.push(&[7; 1_000]).expect("written");
    store
        .publish(&file.finish().expect("written"))
        .expect("renamed");
    assert_eq!(check(disk.clone()), Ok(()));
    disk.tamper(&snapshot_name(at), |bytes| bytes[900] ^= 1);
    let error = check(disk).expect_err("it is damaged");
    assert!(error.starts_with(&snapshot_name(at)), "{error}");
    let advice = [
        "remove this server",
        "If no majority is left",
        "`lockd restore",
    ];
    assert!(advice.iter().all(|it| error.contains(it)), "{error}");
}
