//! Tests of the log's writer thread: order, group commit, and no write after a failure.

use std::assert_matches;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

use rustix::io::Errno;
use tokio::time::timeout;

use super::super::simulated::{Fault, SimulatedDisk};
use super::super::{Change, DiskError, LogThread, LogWriter};
use super::history::{entry, open};

const HOUR: Duration = Duration::from_hours(1);

fn spawn(disk: &SimulatedDisk) -> Arc<LogThread> {
    let (wal, _) = open(disk).expect("no damage");
    Arc::new(LogThread::spawn(wal, HOUR, Arc::default()).expect("a thread"))
}

fn append(index: u64) -> Change {
    Change::Append(vec![entry(1, index, 30)])
}

/// Submits entries, and returns what tells which of them are done.
fn submit(writer: &LogThread, indexes: std::ops::Range<u64>) -> Receiver<(u64, bool)> {
    let (told, done) = sync_channel(1_000);
    for index in indexes {
        let told = told.clone();
        let done = move |result: Result<_, _>| {
            let told = told.send((index, result.is_ok()));
            told.expect("somebody listens");
        };
        writer.submit(append(index), Box::new(done));
    }
    done
}

#[test]
fn changes_are_done_in_order_and_those_of_one_sync_share_the_next() {
    let disk = SimulatedDisk::default();
    let writer = spawn(&disk);
    disk.stall(true);
    let first = submit(&writer, 0..1);
    disk.until_stalled();
    let before = disk.operations();
    let rest = submit(&writer, 1..4);
    assert!(first.try_recv().is_err(), "it is not durable yet");
    disk.stall(false);
    assert!(rest.iter().eq((1..4).map(|index| (index, true))));
    drop(writer);
    // The four operations are the sync of the first change, and then one write, one sync and one
    // mark for all other changes.
    assert_eq!(disk.operations() - before, 4);
}

#[test]
fn the_last_drop_waits_until_everything_is_written() {
    let disk = SimulatedDisk::default();
    let writer = spawn(&disk);
    let done = submit(&writer, 0..100);
    drop(writer.clone());
    drop(writer);
    assert_eq!(done.try_iter().count(), 100);
    let (_, recovered) = open(&disk).expect("no damage");
    assert_eq!(recovered.entries.len(), 100);
}

#[test]
fn the_last_handle_can_be_dropped_by_the_thread_itself() {
    let disk = SimulatedDisk::default();
    let writer = spawn(&disk);
    disk.stall(true);
    let (told, done) = sync_channel(1);
    let last = writer.clone();
    let drops = move |_| {
        drop(last);
        told.send(()).expect("somebody listens");
    };
    writer.submit(append(0), Box::new(drops));
    disk.until_stalled();
    // `writer` is not the last handle, so dropping it does not wait for the thread.
    drop(writer);
    disk.stall(false);
    assert_eq!(done.recv(), Ok(()));
}

#[tokio::test]
async fn after_a_failure_nothing_is_written_and_every_change_gets_the_error() {
    let disk = SimulatedDisk::default();
    let writer = spawn(&disk);
    disk.fail_at(disk.operations() + 2, Fault::Fails);
    assert!(submit(&writer, 0..1).iter().eq([(0, false)]));
    let error = writer.failed().await;
    assert_matches!(error, DiskError::Io { .. });
    let operations = disk.operations();
    assert!(submit(&writer, 1..3).iter().eq([(1, false), (2, false)]));
    drop(writer);
    assert_eq!(disk.operations(), operations);
}

#[tokio::test(start_paused = true)]
async fn a_write_that_stalls_is_measured_and_is_no_failure() {
    let disk = SimulatedDisk::default();
    let writer = spawn(&disk);
    assert_eq!(
        (writer.busy_for(), writer.latency()),
        (Duration::ZERO, None)
    );
    disk.stall(true);
    let stalled = submit(&writer, 0..2);
    disk.until_stalled();
    assert!(timeout(50 * HOUR, writer.failed()).await.is_err());
    assert!(writer.busy_for() > Duration::ZERO);
    disk.stall(false);
    assert!(stalled.iter().eq([(0, true), (1, true)]));
    assert!(writer.latency().is_some());
}

#[test]
fn the_error_of_a_disk_that_fails_says_where_and_what_to_do() {
    let file = PathBuf::from("/data/log-00000001");
    let told = DiskError::io("sync", &file)(Errno::IO.into()).to_string();
    assert!(told.contains("/data/log-00000001"), "{told}");
    assert!(told.contains("start the server again"), "{told}");
}

#[tokio::test]
async fn a_panic_of_the_thread_is_a_failure() {
    let writer = spawn(&SimulatedDisk::default());
    writer.submit(append(0), Box::new(|_| panic!("as the test wants")));
    let error = writer.failed().await;
    assert!(error.to_string().contains("panicked"), "{error}");
    assert!(submit(&writer, 1..2).iter().eq([(1, false)]));
}
