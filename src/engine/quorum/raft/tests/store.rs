//! openraft's own tests of a store.

use std::assert_matches;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt as _;
use openraft::StorageError;
use openraft::storage::{
    RaftLogStorage as _, RaftLogStorageExt as _, RaftSnapshotBuilder as _, RaftStateMachine as _,
    StorageHelper,
};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::type_config::alias::SnapshotOf;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::super::log_store::LogStore;
use super::super::state_machine::{FromLog, StateMachine};
use super::super::types::{RaftEntry, RaftVote, Types, entry_of};
use crate::engine::quorum::Storage;
use crate::engine::quorum::data_health::DataHealth;
use crate::engine::quorum::disk::simulated::{SimulatedDisk, SimulatedWriter};
use crate::engine::quorum::disk::{DataDir, SnapshotFile, SnapshotStore, Wal};
use crate::engine::quorum::entry::Entry;
use crate::engine::quorum::metadata::tests::store_on;
use crate::engine::quorum::protocol::{Position, Vote};
use crate::machine::Machine;
use crate::transport::Addr;
use crate::types::{MemberId, Term};

/// The size of a segment: small, so that the log has several segments.
const SEGMENT_BYTES: u64 = 512;

impl From<u64> for MemberId {
    fn from(id: u64) -> Self {
        Self(u32::try_from(id).expect("a small number"))
    }
}

impl Default for Addr {
    fn default() -> Self {
        "a:1".parse().expect("an address")
    }
}

/// Builds stores. They share where snapshots are until there is one: the tests hand a snapshot from
/// one member to another, which on a network writes it to its own disk first.
struct Stores(Mutex<SnapshotStore>);

impl Stores {
    fn snapshots(&self) -> SnapshotStore {
        let mut snapshots = self.0.lock().expect("no test panicked with it");
        if snapshots.current().is_some() {
            *snapshots = no_snapshots();
        }
        snapshots.clone()
    }
}

fn no_snapshots() -> SnapshotStore {
    let disk = Arc::new(SimulatedDisk::default());
    SnapshotStore::open(disk).expect("an empty disk")
}

/// Ends the driver with the store.
struct Guard(AbortHandle);

impl Drop for Guard {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl StoreBuilder<Types, LogStore, StateMachine, Guard> for Stores {
    async fn build(&self) -> Result<(Guard, LogStore, StateMachine), StorageError<Types>> {
        let log = log_on(SimulatedDisk::new(7));
        let (driver, entries) = mpsc::channel(1);
        let driving = tokio::spawn(drive(entries));
        let snapshots = self.snapshots();
        let machine = StateMachine::new(driver, snapshots.clone(), health_of(&snapshots));
        Ok((Guard(driving.abort_handle()), log, machine))
    }
}

fn log_on(disk: SimulatedDisk) -> LogStore {
    let (dir, identity) = DataDir::on(Arc::new(disk.clone())).expect("a new disk");
    let opened = Wal::open(dir.disk(), &identity, None, SEGMENT_BYTES);
    let (wal, recovered) = opened.expect("a new log");
    let versions = store_on(&disk);
    let writer = SimulatedWriter::new(wal, disk);
    LogStore::new(recovered, Arc::new(writer), versions).expect("a new log")
}

/// Consumes the messages that a driver would receive. No test looks at the locks.
pub(super) async fn drive(mut entries: mpsc::Receiver<FromLog>) {
    let mut machine = Machine::default();
    while let Some(message) = entries.recv().await {
        match message {
            FromLog::Committed(_) => {}
            FromLog::Freeze { to } => drop(to.send(machine.snapshot())),
            FromLog::Discard { done } => _ = done.send(()),
            FromLog::Restore { machine: other, .. } => machine = *other,
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_store_passes_the_tests_of_openraft() {
    let tested = Suite::test_all(Stores(Mutex::new(no_snapshots()))).await;
    tested.expect("no test fails");
}

fn entry(term: u64, index: u64) -> RaftEntry {
    let term = Term(term);
    entry_of(Position { term, index }, Entry::Blank.encode()).expect("an entry")
}

fn machine_on(snapshots: &SnapshotStore) -> StateMachine {
    let (driver, entries) = mpsc::channel(1);
    tokio::spawn(drive(entries));
    StateMachine::new(driver, snapshots.clone(), health_of(snapshots))
}

pub(super) fn health_of(snapshots: &SnapshotStore) -> DataHealth {
    DataHealth::new(snapshots.clone(), Arc::default())
}

/// Publishes a snapshot that ends with `last`.
async fn snapshot_at(
    snapshots: &SnapshotStore,
    last: RaftEntry,
) -> SnapshotOf<Types, SnapshotFile> {
    let mut machine = machine_on(snapshots);
    let applied = futures::stream::iter([Ok((last, None))]);
    machine.apply(applied).await.expect("applied");
    let mut builder = machine.get_snapshot_builder().await;
    builder.build_snapshot().await.expect("stored")
}

fn open(disk: &SimulatedDisk) -> (LogStore, SnapshotStore) {
    let storage = Storage::simulated(disk).expect("no damage");
    let (recovered, writer) = storage.log;
    let log = LogStore::new(recovered, writer, store_on(disk)).expect("a log");
    (log, storage.dir.snapshots().clone())
}

/// A crash comes before the purge, or in a release up to 0.11.0 even before the truncation.
#[tokio::test(start_paused = true)]
async fn a_member_starts_from_its_snapshot_and_keeps_only_a_log_that_continues_it() {
    // Each case has the term and the last index of the log, and its end after the start.
    for (term, last, expected) in [
        (2, 20, entry(2, 20)),
        (2, 3, entry(2, 9)),
        (1, 3, entry(2, 9)),
        (1, 9, entry(2, 9)),
        (1, 20, entry(2, 9)),
        (3, 3, entry(2, 9)),
    ] {
        let disk = SimulatedDisk::new(7);
        let (mut log, snapshots) = open(&disk);
        let voted = log.save_vote(&vote(term, 1, true).into()).await;
        voted.expect("written");
        let entries = (0..=last).map(|index| entry(term, index));
        log.blocking_append(entries).await.expect("written");
        snapshot_at(&snapshots, entry(2, 9)).await;

        // The second start reads what the first has written.
        let next = entry(4, expected.log_id.index + 1);
        for (expected, appended) in [(expected, Some(next.clone())), (next, None)] {
            let (mut log, snapshots) = open(&disk);
            let mut machine = machine_on(&snapshots);
            let mut start = StorageHelper::new(&mut log, &mut machine).with_id(MemberId(1));
            start.get_initial_state().await.expect("it starts");
            let state = log.get_log_state().await.expect("no error");
            assert_eq!(state.last_log_id, Some(expected.log_id), "{term}, {last}");
            log.blocking_append(appended).await.expect("written");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_is_installed_only_at_its_own_position() {
    let older = snapshot_at(&no_snapshots(), entry(1, 5)).await;
    let newer = snapshot_at(&no_snapshots(), entry(1, 5_000)).await;
    let mut machine = machine_on(&no_snapshots());
    let installed = machine.install_snapshot(&older.meta, newer.snapshot).await;
    let error = installed.expect_err("another position").to_string();
    assert!(error.contains("expected the snapshot at"), "{error}");
    assert_eq!(machine.applied_state().await.expect("no error").0, None);
}

/// A leader whose disk was busy removing its old log would call nobody, and be replaced.
#[tokio::test(start_paused = true)]
async fn consensus_goes_on_while_the_old_log_is_removed() {
    let disk = SimulatedDisk::new(7);
    let mut log = log_on(disk.clone());
    disk.delay(Duration::from_secs(1));
    let last = Position {
        term: Term(1),
        index: 7,
    };
    let purged = log.purge(last.into()).now_or_never();
    assert_matches!(purged, Some(Ok(())));
}

#[tokio::test(start_paused = true)]
async fn a_vote_waits_for_the_disk_unless_it_only_notes_that_the_candidate_has_won() {
    let disk = SimulatedDisk::new(7);
    let mut log = log_on(disk.clone());
    let sync = Duration::from_secs(1);
    disk.set_sync_time(sync);
    let votes = [
        (1, 1, false, 1),
        (1, 1, true, 0),
        (2, 1, false, 1),
        (2, 2, true, 1),
    ];
    for (term, candidate, is_elected, syncs) in votes {
        let begun = Instant::now();
        let vote = vote(term, candidate, is_elected);
        log.save_vote(&vote.into()).await.expect("it is written");
        assert_eq!(
            (begun.elapsed().as_secs(), log.follows(vote)),
            (syncs, is_elected)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_confirms_no_leader_once_it_has_begun_to_write_a_later_vote() {
    let disk = SimulatedDisk::new(7);
    let mut log = log_on(disk.clone());
    let leader = vote(1, 1, true);
    log.save_vote(&leader.into()).await.expect("it is written");
    disk.set_sync_time(Duration::from_secs(1));
    assert!(log.follows(leader));
    assert!(
        log.save_vote(&vote(2, 2, false).into())
            .now_or_never()
            .is_none()
    );
    assert!(!log.follows(leader));
}

/// The disk does not say whether a candidate has won, so nothing after a restart may depend on it.
#[test]
fn the_settings_of_openraft_allow_to_skip_the_second_write_of_a_vote() {
    // openraft grants a vote that is at least the stored one. Its default type of leader id orders
    // the candidates of one term, so that a vote for a higher candidate can replace a vote for a
    // lower one.
    let stored = RaftVote::from(vote(1, 1, false));
    let rival = RaftVote::from(vote(1, 2, false));
    assert_eq!(rival.partial_cmp(&stored), None, "one vote in a term");
}

pub(super) const fn vote(term: u64, candidate: u32, is_elected: bool) -> Vote {
    Vote {
        term: Term(term),
        candidate: MemberId(candidate),
        is_elected,
    }
}
