//! Tests of the check that a running member's files are at their paths.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use super::super::{Change, DataDir, NeededFiles, Position, SnapshotStore, Wal};
use super::history::{SEGMENT_BYTES, entry};

/// The files of a running member, on a real disk.
struct Running {
    dir: DataDir,
    wal: Wal,
    snapshots: SnapshotStore,
    needed: NeededFiles,
    next: u64,
}

impl Running {
    fn start(path: &Path) -> Self {
        let (dir, identity) = DataDir::open(path).unwrap();
        let snapshots = SnapshotStore::open(dir.disk()).unwrap();
        let (wal, _) = Wal::open(dir.disk(), &identity, None, SEGMENT_BYTES).unwrap();
        let mut running = Self {
            needed: wal.needed_files(snapshots.clone()),
            dir,
            wal,
            snapshots,
            next: 0,
        };
        running.compact();
        running
    }

    /// Replaces the snapshot and all segments, and leaves several new ones.
    fn compact(&mut self) {
        let at = self.append();
        self.append();
        let file = self.snapshots.begin(at, b"header").unwrap().finish();
        self.snapshots.publish(&file.unwrap()).unwrap();
        self.wal.write(&[Change::Purge(at)]).unwrap();
        self.wal.tidy().unwrap();
        self.append();
    }

    fn append(&mut self) -> Position {
        let entry = entry(1, self.next, 400);
        let at = entry.at;
        self.next += 1;
        self.wal.write(&[Change::Append(vec![entry])]).unwrap();
        at
    }

    fn names(&self) -> Vec<String> {
        let mut names = self.dir.disk().list().unwrap();
        names.retain(|name| name != "lock" && name != "log.spare");
        names
    }
}

#[test]
fn each_missing_file_is_named_until_it_is_back() {
    let parent = tempfile::tempdir().unwrap();
    let path = parent.path().join("data");
    let running = Running::start(&path);
    let away = parent.path().join("away");
    assert!(running.names().len() >= 4, "{:?}", running.names());
    for name in running.names() {
        fs::rename(path.join(&name), &away).unwrap();
        let problem = running.needed.check().unwrap_err().problem();
        assert!(
            problem.ends_with(&format!("{name} is missing")),
            "{problem}"
        );
        fs::rename(&away, path.join(&name)).unwrap();
        running.needed.check().unwrap();
    }
}

#[test]
fn a_copy_in_place_of_the_directory_is_a_loss_and_the_moved_one_stays_complete() {
    let parent = tempfile::tempdir().unwrap();
    let path = parent.path().join("data");
    let moved = parent.path().join("moved");
    let mut running = Running::start(&path);
    fs::rename(&path, &moved).unwrap();
    fs::create_dir(&path).unwrap();
    for name in running.names() {
        fs::copy(moved.join(&name), path.join(&name)).unwrap();
    }
    running.needed.check().unwrap_err();

    running.compact();
    fs::remove_dir_all(&path).unwrap();
    fs::rename(&moved, &path).unwrap();
    running.needed.check().unwrap();
    assert!(DataDir::check(&path).unwrap().is_some());
}

#[test]
#[cfg(target_os = "linux")]
fn no_write_fails_once_the_files_or_their_directory_are_deleted() {
    for keeps_directory in [true, false] {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("data");
        let mut running = Running::start(&path);
        for name in running.dir.disk().list().unwrap() {
            fs::remove_file(path.join(name)).unwrap();
        }
        // Another thread may be making the next segment.
        while !keeps_directory && fs::remove_dir_all(&path).is_err() {}
        running.compact();
        running.compact();
        running.needed.check().unwrap_err();
        running.snapshots.current().unwrap().verify().unwrap();
    }
}

#[test]
fn a_copy_in_place_of_the_open_segment_is_a_loss_until_that_is_purged() {
    let parent = tempfile::tempdir().unwrap();
    let path = parent.path().join("data");
    let mut running = Running::start(&path);
    let segments = running
        .names()
        .into_iter()
        .filter(|it| it.starts_with("log-"));
    let open = path.join(segments.max().unwrap());
    let copy = parent.path().join("copy");
    fs::copy(&open, &copy).unwrap();
    fs::rename(&copy, &open).unwrap();
    running.append();
    running.append();
    running.needed.check().unwrap_err();
    running.compact();
    running.needed.check().unwrap();
    assert!(DataDir::check(&path).unwrap().is_some());
}

#[test]
fn a_snapshot_whose_temporary_file_is_deleted_is_published_whole() {
    let parent = tempfile::tempdir().unwrap();
    let path = parent.path().join("data");
    let mut running = Running::start(&path);
    let at = running.append();
    let mut writer = running.snapshots.begin(at, b"header").unwrap();
    writer.push(&vec![7; 3 << 19]).unwrap();
    let mut names = running.names().into_iter();
    fs::remove_file(path.join(names.find(|it| it.starts_with("snapshot.new")).unwrap())).unwrap();
    running
        .snapshots
        .publish(&writer.finish().unwrap())
        .unwrap();
    running.needed.check().unwrap();
    let reopened = SnapshotStore::open(running.dir.disk()).unwrap();
    reopened.current().unwrap().verify().unwrap();
}

#[test]
fn purges_and_snapshots_beside_the_check_are_no_loss_also_behind_a_link() {
    let parent = tempfile::tempdir().unwrap();
    let link = parent.path().join("link");
    fs::create_dir(parent.path().join("data")).unwrap();
    std::os::unix::fs::symlink("data", &link).unwrap();
    let mut running = Running::start(&link);
    let needed = running.needed.clone();
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            (0..100).for_each(|_| running.compact());
            is_done.store(true, Ordering::Relaxed);
        });
        while !is_done.load(Ordering::Relaxed) {
            needed.check().unwrap();
        }
    });
}
