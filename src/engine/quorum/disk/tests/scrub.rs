//! Tests of the reading of a running member's files, on a real disk.

use std::thread;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use super::super::{Change, DataDir, DiskError, SEGMENT_BYTES, Scrub, Wal};
use super::history::entry;

fn log(segment_bytes: u64) -> (TempDir, DataDir, Wal) {
    let temporary = tempfile::tempdir().unwrap();
    let (dir, identity) = DataDir::open(&temporary.path().join("data")).unwrap();
    let (wal, _) = Wal::open(dir.disk(), &identity, None, segment_bytes).unwrap();
    (temporary, dir, wal)
}

fn scrub(dir: &DataDir) -> Option<DiskError> {
    let (scrub, _goes_on) = Scrub::new();
    scrub.log(&*dir.disk())?.err()
}

#[test]
fn a_scrub_finds_no_damage_in_a_log_that_is_written_and_purged_meanwhile() {
    let (_temporary, dir, mut wal) = log(16 << 10);
    thread::scope(|scope| {
        let writer = scope.spawn(move || {
            for index in 0..400 {
                let mut changes = vec![Change::Append(vec![entry(1, index, 3_000)])];
                if index % 50 == 49 {
                    changes.push(Change::Purge(entry(1, index - 20, 0).at));
                }
                wal.write(&changes).unwrap();
                wal.tidy().unwrap();
            }
        });
        while !writer.is_finished() {
            let damage = scrub(&dir);
            assert!(damage.is_none(), "{damage:?}");
        }
    });
}

#[test]
fn a_scrub_reads_at_most_32_mib_a_second() {
    let (_temporary, dir, _wal) = log(SEGMENT_BYTES);
    let begun = Instant::now();
    assert!(scrub(&dir).is_none());
    assert!(begun.elapsed() >= Duration::from_millis(125));
}

#[test]
fn a_scrub_that_is_stopped_reads_no_segment() {
    let (temporary, dir, _wal) = log(SEGMENT_BYTES);
    std::fs::write(temporary.path().join("data/log-00000001"), "damage").unwrap();
    assert!(scrub(&dir).is_some());
    let (stopped, _) = Scrub::new();
    assert!(stopped.log(&*dir.disk()).is_none());
}

#[test]
#[cfg(target_os = "linux")]
fn a_scrub_reads_from_the_device() {
    let fetched = || {
        let counters = std::fs::read_to_string("/proc/thread-self/io").unwrap_or_default();
        let bytes = counters
            .lines()
            .find_map(|it| it.strip_prefix("read_bytes: "));
        bytes.map_or(0, |it| it.parse::<u64>().unwrap())
    };
    let (temporary, dir, _wal) = log(SEGMENT_BYTES);
    let segment = temporary.path().join("data/log-00000001");
    let file = std::fs::File::open(&segment).unwrap();
    file.sync_all().unwrap();
    rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
    let before = fetched();
    std::fs::read(segment).unwrap();
    let cached = fetched();
    assert!(scrub(&dir).is_none());
    // A file system in memory has no device.
    assert_eq!(fetched() > cached, cached > before);
}
