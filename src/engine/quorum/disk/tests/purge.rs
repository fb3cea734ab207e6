//! Tests of how the writer thread removes the segments of a purge between its writes.

use std::path::Path;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::super::simulated::SimulatedDisk;
use super::super::{Change, Disk, DiskError, DiskFile, FileId, LogThread, LogWriter as _};
use super::history::{SEGMENT_BYTES, entry, open_on};

const ENTRIES: u64 = 80;
const TIMEOUT: Duration = Duration::from_mins(1);

#[derive(Debug, PartialEq, Eq)]
enum Step {
    Removing,
    Written,
}

/// A disk that reports each removal, and then waits for a permit.
#[derive(Debug)]
struct Gated {
    disk: SimulatedDisk,
    steps: SyncSender<Step>,
    permits: Mutex<Receiver<()>>,
}

impl Disk for Gated {
    fn list(&self) -> Result<Vec<String>, DiskError> {
        self.disk.list()
    }
    fn create(&self, name: &str, size: u64) -> Result<Arc<dyn DiskFile>, DiskError> {
        self.disk.create(name, size)
    }
    fn open(&self, name: &str) -> Result<Arc<dyn DiskFile>, DiskError> {
        self.disk.open(name)
    }
    fn find(&self, name: &str) -> Result<Option<FileId>, DiskError> {
        self.disk.find(name)
    }
    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        self.disk.rename(from, to)
    }
    fn remove(&self, name: &str) -> Result<(), DiskError> {
        let _ = self.steps.send(Step::Removing);
        let _ = self.permits.lock().expect("no panic").recv();
        self.disk.remove(name)
    }
    fn sync(&self) -> Result<(), DiskError> {
        self.disk.sync()
    }
    fn path(&self) -> &Path {
        self.disk.path()
    }
}

/// A writer that has begun to remove the first of many segments.
struct Purging {
    permits: SyncSender<()>,
    steps: Receiver<Step>,
    disk: Arc<Gated>,
    writer: LogThread,
}

impl Purging {
    fn begin() -> Self {
        let (report, steps) = sync_channel(1_000);
        let (permits, gate) = sync_channel(1);
        let disk = Arc::new(Gated {
            disk: SimulatedDisk::default(),
            steps: report,
            permits: Mutex::new(gate),
        });
        let (mut wal, _) = open_on(disk.clone()).expect("a new log");
        for index in 0..ENTRIES {
            let append = Change::Append(vec![entry(1, index, 30)]);
            wal.write(&[append]).expect("written");
        }
        let writer = LogThread::spawn(wal, TIMEOUT, Arc::default()).expect("a thread");
        writer.submit(Change::Purge(entry(1, ENTRIES - 1, 0).at), Box::new(drop));
        assert_eq!(steps.recv_timeout(TIMEOUT), Ok(Step::Removing));
        Self {
            permits,
            steps,
            disk,
            writer,
        }
    }

    fn append(&self, index: u64, bytes: u64) {
        let entry = entry(1, index, bytes.try_into().expect("few"));
        let steps = self.disk.steps.clone();
        let done = move |_| steps.send(Step::Written).expect("the test listens");
        self.writer
            .submit(Change::Append(vec![entry]), Box::new(done));
    }

    fn next(&self) -> Step {
        self.steps.recv_timeout(TIMEOUT).expect("a step")
    }

    /// Lets the removal in progress end, and returns what follows.
    fn proceed(&self) -> Step {
        self.permits.send(()).expect("the disk listens");
        self.next()
    }
}

#[test]
fn an_idle_writer_removes_all_segments_and_each_removal_is_timed_alone() {
    let purging = Purging::begin();
    while purging.disk.disk.names().len() > 2 {
        let before = Instant::now();
        assert_eq!(purging.proceed(), Step::Removing);
        assert!(purging.writer.busy_for() <= before.elapsed());
    }
}

#[test]
fn writes_and_removals_alternate_under_a_steady_load() {
    let purging = Purging::begin();
    for index in ENTRIES..ENTRIES + 5 {
        purging.append(index, 30);
        assert_eq!(purging.proceed(), Step::Written);
        assert_eq!(purging.next(), Step::Removing);
    }
}

#[test]
fn a_write_larger_than_a_segment_frees_as_much_before_the_next() {
    let purging = Purging::begin();
    purging.append(ENTRIES, 3 * SEGMENT_BYTES);
    assert_eq!(purging.proceed(), Step::Written);
    assert_eq!(purging.next(), Step::Removing);
    purging.append(ENTRIES + 1, 30);
    for _ in 0..3 {
        assert_eq!(purging.proceed(), Step::Removing);
    }
}
