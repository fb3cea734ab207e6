//! Tests of the data directory: exclusive use, formats and unexpected files.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tempfile::TempDir;

use super::super::simulated::{Fault, Names, SimulatedDisk};
use super::super::{
    Change, DataDir, DiskError, Identity, LogThread, LogWriter as _, SnapshotStore, Wal,
};
use super::history::{SEGMENT_BYTES, entry};

/// A place for a data directory that does not exist yet.
fn place() -> (TempDir, PathBuf) {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("parent").join("data");
    (directory, path)
}

fn error(path: &Path) -> String {
    DataDir::open(path).expect_err("it is refused").to_string()
}

#[test]
fn a_file_with_a_size_is_all_zeros_whatever_a_crash_has_left() {
    let (_directory, path) = place();
    drop(DataDir::open(&path).expect("it is made"));
    fs::write(path.join("log.spare"), [1; 3_000]).expect("written");
    let (data, _) = DataDir::open(&path).expect("it is opened");
    for (name, size) in [("log.1", 1_000), ("log.2", 1_000), ("log.3", 2_000)] {
        data.disk().create(name, size).expect(name);
        let bytes = fs::read(path.join(name)).expect(name);
        assert_eq!(bytes.len() as u64, size);
        assert!(bytes.iter().all(|byte| *byte == 0), "{name}");
    }
}

#[test]
fn a_directory_keeps_its_identity_its_log_and_its_snapshot() {
    let (_directory, path) = place();
    let (data, new) = DataDir::open(&path).expect("it is made");
    let mode = fs::metadata(&path).expect("it exists").permissions().mode();
    assert_eq!(mode & 0o777, 0o700);
    assert_eq!(new.cluster, None);
    let (wal, _) = Wal::open(data.disk(), &new, None, SEGMENT_BYTES).expect("a new log");
    let writer = LogThread::spawn(wal, Duration::from_mins(1), Arc::default()).expect("a thread");
    let append = Change::Append(vec![entry(1, 0, 5_000), entry(1, 1, 0)]);
    writer.submit(append, Box::new(|result| result.expect("written")));
    let snapshots = SnapshotStore::open(data.disk()).expect("a store");
    let mut snapshot = snapshots
        .begin(entry(1, 0, 0).at, b"header")
        .expect("a file");
    snapshot.push(b"chunk").expect("written");
    let published = snapshots.publish(&snapshot.finish().expect("written"));
    published.expect("renamed");
    data.store(super::super::Format::Original, b"cluster")
        .expect("written");
    drop((data, writer, snapshots));

    let (data, identity) = DataDir::open(&path).expect("it is free again");
    assert_eq!(identity.disk, new.disk);
    assert_eq!(identity.cluster.as_deref(), Some(&b"cluster"[..]));
    let snapshots = SnapshotStore::open(data.disk()).expect("no damage");
    let snapshot = snapshots.current().expect("there is one");
    let chunks: Result<Vec<_>, _> = snapshot.chunks().collect();
    assert_eq!(chunks.expect("no damage"), [b"chunk"]);
    let (_, recovered) = Wal::open(data.disk(), &identity, None, SEGMENT_BYTES).expect("no damage");
    assert_eq!(recovered.entries, [entry(1, 0, 5_000), entry(1, 1, 0)]);
}

#[test]
fn a_snapshot_knows_its_size_and_its_age_also_when_it_is_opened_again() {
    let (_directory, path) = place();
    let (data, _) = DataDir::open(&path).expect("it is made");
    let store = || SnapshotStore::open(data.disk()).expect("a store");
    let first = store();
    let begun = first.begin(entry(1, 0, 0).at, b"header");
    let mut writer = begun.expect("a file");
    writer.push(b"chunk").expect("written");
    let written = writer.finish().expect("written");
    first.publish(&written).expect("renamed");
    let names = data.disk().list().expect("a list");
    let name = names.iter().find(|name| name.starts_with("snapshot-"));
    let file = fs::metadata(path.join(name.expect("there is one")));
    let bytes = file.expect("it exists").len();
    for snapshot in [written, store().current().expect("there is one")] {
        assert_eq!(snapshot.bytes(), bytes);
        let age = snapshot.age().expect("a disk knows it");
        assert!(age < Duration::from_mins(1), "{age:?}");
    }
}

#[test]
fn a_directory_in_use_is_refused_and_its_user_named() {
    let (_directory, path) = place();
    let (data, _) = DataDir::open(&path).expect("it is made");
    let disk = data.disk();
    drop(data);
    let user = format!("in use by process {}", std::process::id());
    assert!(error(&path).contains(&user));
    drop(disk);
    assert!(DataDir::open(&path).is_ok());
}

#[test]
fn an_own_directory_is_closed_to_others_unless_anyone_can_write_to_it() {
    let (_directory, path) = place();
    drop(DataDir::open(&path).expect("it is made"));
    let mode = || fs::metadata(&path).expect("it exists").permissions().mode() & 0o777;
    for open in [0o755, 0o701, 0o770] {
        fs::set_permissions(&path, Permissions::from_mode(open)).expect("it is ours");
        DataDir::check(&path).expect("a server would start");
        assert_eq!(mode(), open);
        drop(DataDir::open(&path).expect("it is opened"));
        assert_eq!(mode(), 0o700);
    }
    fs::set_permissions(&path, Permissions::from_mode(0o777)).expect("it is ours");
    assert!(error(&path).contains("run `chmod 700 "));
    assert_eq!(mode(), 0o777);
}

#[test]
fn a_new_directory_with_other_files_is_refused_and_left_alone() {
    let (directory, _) = place();
    let path = directory.path().to_owned();
    fs::set_permissions(&path, Permissions::from_mode(0o700)).expect("it is ours");
    fs::create_dir(path.join("lost+found")).expect("a directory");
    for name in ["thesis.txt", "logbook", "snapshot-backup.tgz"] {
        fs::write(path.join(name), "").expect("a file");
        assert!(error(&path).contains(&format!("{name}; move it away")));
        assert!(!path.join("lock").exists());
        fs::remove_file(path.join(name)).expect("it exists");
    }
    DataDir::open(&path).expect("a file system of its own has that");
}

#[test]
fn no_error_sends_a_member_to_an_empty_directory() {
    let (_directory, path) = place();
    let (data, identity) = DataDir::open(&path).expect("it is made");
    Wal::open(data.disk(), &identity, None, SEGMENT_BYTES).expect("a new log");
    drop(data);
    fs::write(path.join("notes.txt"), "").expect("a file");
    fs::set_permissions(&path, Permissions::from_mode(0o777)).expect("it is ours");
    assert!(!error(&path).contains("subdirectory"), "{}", error(&path));
    fs::remove_file(path.join("identity")).expect("it exists");
    assert!(error(&path).contains("identity is missing"));
}

#[test]
fn a_file_that_the_server_may_not_open_is_named_as_the_one_to_own() {
    let denied = |path: &str| {
        let error = DiskError::io("open", Path::new(path));
        error(io::ErrorKind::PermissionDenied.into()).to_string()
    };
    assert!(denied("data/log-00000001").contains("must own this file"));
    assert!(denied("data").contains("must own the data directory"));
}

#[test]
fn a_directory_of_another_version_or_without_an_identity_is_refused() {
    let (_directory, path) = place();
    let (data, identity) = DataDir::open(&path).expect("it is made");
    Wal::open(data.disk(), &identity, None, SEGMENT_BYTES).expect("a new log");
    drop(data);
    let file = path.join("identity");
    let text = fs::read_to_string(&file).expect("text");
    for other in ["format 1", "format 4"] {
        fs::write(&file, text.replace("format 2", other)).expect("a file");
        assert!(error(&path).contains(&format!("has {other}")));
    }
    fs::remove_file(&file).expect("it exists");
    assert!(error(&path).contains("identity is missing"));
}

#[test]
fn after_any_failure_and_a_power_cut_the_old_or_the_new_identity_is_there() {
    let written = SimulatedDisk::default();
    let old = Identity::draw();
    old.write(&written).expect("written");
    let new = Identity {
        cluster: Some(b"cluster"[..].into()),
        ..old.clone()
    };
    for operation in 1..=6 {
        for names in Names::ALL {
            let disk = written.copy();
            disk.fail_at(disk.operations() + operation, Fault::Fails);
            let is_written = new.write(&disk).is_ok();
            assert_eq!(is_written, operation == 6, "it takes five operations");
            disk.lose_power(&[], names);
            let found = Identity::read(&disk).expect("no damage");
            assert!(found == new || !is_written && found == old);
        }
    }
}

#[test]
fn a_damaged_identity_is_refused() {
    let disk = SimulatedDisk::default();
    let mut identity = Identity::draw();
    identity.cluster = Some(b"cluster"[..].into());
    identity.write(&disk).expect("written");
    assert_eq!(Identity::read(&disk).expect("no damage"), identity);
    let mut length = 0;
    disk.tamper("identity", |bytes| length = bytes.len());
    for bit in 0..length * 8 {
        let disk = disk.copy();
        disk.tamper("identity", |bytes| bytes[bit / 8] ^= 1 << (bit % 8));
        let error = Identity::read(&disk).expect_err("it is damaged");
        assert!(!matches!(error, DiskError::Missing { .. }), "{error}");
    }
}
