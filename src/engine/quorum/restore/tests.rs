use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;

use super::*;
use crate::engine::quorum::Storage;
use crate::engine::quorum::disk::simulated::{Fault, Names, SimulatedDisk};
use crate::engine::quorum::entry::{Batch, Round};
use crate::engine::quorum::tests::fixtures::{Member, TIMEOUT, cluster};
use crate::machine::{Command, SavedHolder};
use crate::rpc::without_deadline;
use crate::testkit::wait_until;
use crate::transport::{MemoryNetwork, Network};
use crate::types::{Digest, Lifetime, OpNumber, Retention, Token};

const DATE: UnixTime = UnixTime(1_000_000);

fn address() -> Addr {
    "memory:restored".parse().unwrap()
}

/// Enough locks for a snapshot of several chunks.
fn state() -> SavedState {
    let mut state = SavedState::new(DATE, Token(0));
    for number in 0..200 {
        let name = format!("{number:0500}").parse().unwrap();
        state.add_unowned(name).unwrap();
    }
    state
}

fn begin(disk: &SimulatedDisk, state: SavedState) -> Result<PendingRestore, TargetError> {
    let plan = RestorePlan {
        address: address(),
        start: DATE,
        wait: Duration::from_secs(10),
        pauses: Vec::new(),
    };
    let dir = RestoreDir::on(Arc::new(disk.clone()));
    let filled = dir.and_then(|dir| PendingRestore::fill(dir, state, plan));
    filled.map_err(TargetError)
}

fn restore(disk: &SimulatedDisk) -> Result<ClusterId, TargetError> {
    begin(disk, state())?.finish()
}

fn read(disk: &SimulatedDisk) -> SavedState {
    let dir = StoppedDir::on(Arc::new(disk.clone())).unwrap();
    replay(Path::new(""), dir).unwrap()
}

/// The disk of a server that has started once, and has never joined a cluster.
fn unused_disk() -> SimulatedDisk {
    let disk = SimulatedDisk::new(1);
    drop(Storage::simulated(&disk).unwrap());
    disk
}

/// Checks that a server either has the whole state, or has none and the restore can be repeated.
fn assert_all_or_nothing(disk: &SimulatedDisk, before: &SimulatedDisk, has_finished: bool) {
    let started = Storage::simulated(&disk.copy());
    if !started.as_ref().is_ok_and(Storage::belongs_to_cluster) {
        assert!(!has_finished, "{started:?}");
        let is_untouched = disk.names() == before.names();
        let is_refused = started.is_err_and(|it| it.to_string().contains("has not finished"));
        assert!(is_untouched || is_refused, "{:?}", disk.names());
        restore(disk).unwrap();
    }
    assert!(Storage::simulated(disk).unwrap().belongs_to_cluster());
    assert_eq!(read(disk).contents().unowned, 200);
}

#[tokio::test]
async fn a_restore_that_fails_at_any_step_leaves_the_whole_state_or_can_be_repeated() {
    for before in [SimulatedDisk::default(), unused_disk()] {
        let whole = before.copy();
        restore(&whole).unwrap();
        let steps = before.operations() + 1..=whole.operations() + 1;
        assert!(steps.clone().count() > 20);
        for step in steps {
            for fault in [Fault::Crashes, Fault::Fails, Fault::Full] {
                let failed = before.copy();
                failed.fail_at(step, fault);
                let has_finished = restore(&failed).is_ok();
                let killed = failed.copy();
                killed.repair();
                assert_all_or_nothing(&killed, &before, has_finished);
                for names in Names::ALL {
                    let disk = failed.copy();
                    disk.lose_power(&[], names);
                    assert_all_or_nothing(&disk, &before, has_finished);
                }
            }
        }
    }
}

#[tokio::test]
async fn no_server_starts_before_a_restore_has_finished_and_no_restore_replaces_its_result() {
    let disk = unused_disk();
    let pending = begin(&disk, state()).unwrap();
    let error = Storage::simulated(&disk).unwrap_err().to_string();
    assert!(error.contains("`lockd restore`"), "{error}");
    pending.finish().unwrap();
    for lost in [None, Some("identity")] {
        lost.inspect(|name| disk.forget(name));
        let operations = disk.operations();
        let error = restore(&disk).unwrap_err().to_string();
        assert!(error.contains("needs an empty data directory"), "{error}");
        assert_eq!(disk.operations(), operations);
    }
}

#[tokio::test(start_paused = true)]
async fn a_restored_member_serves_the_locks_of_a_follower_and_passes_them_on() {
    let (network, old, members) = cluster().await;
    let clerk = members[0].clerk(&network).await;
    assert!(clerk.lock("pause").await.unwrap());
    let survivor = members[1].disk.clone();
    wait_until("the follower has it", TIMEOUT, async || {
        read(&survivor.copy()).contents().unowned == 1
    })
    .await;

    let disk = SimulatedDisk::default();
    let new = begin(&disk, read(&survivor.copy()))
        .unwrap()
        .finish()
        .unwrap();
    assert_ne!(new, old);
    let network: Arc<dyn Network> = Arc::new(MemoryNetwork::default());
    let first = Member::start(&network, address(), disk).await;
    assert!(!first.clerk(&network).await.lock("pause").await.unwrap());
    let at: Addr = "memory:second".parse().unwrap();
    let second = Member::start(&network, at.clone(), SimulatedDisk::new(2 << 32)).await;
    let added = first.administrator.add(without_deadline(), at);
    added.await.unwrap().unwrap();
    assert_eq!(second.status(&network).await.unowned_locks, 1);
}

#[tokio::test]
async fn a_damaged_snapshot_is_no_source() {
    let disk = SimulatedDisk::default();
    restore(&disk).unwrap();
    let names = disk.names();
    let name = names.iter().find(|it| it.starts_with("snapshot")).unwrap();
    disk.tamper(name, |bytes| bytes[80_000] ^= 1);
    let dir = StoppedDir::on(Arc::new(disk)).unwrap();
    let error = replay(Path::new(""), dir).unwrap_err().to_string();
    assert!(error.contains(name) && !error.contains("remove"), "{error}");
}

/// A record's remaining time is replicated only once an hour, so the date of the log's last entry
/// would make it end that much later.
#[test]
fn each_retention_counts_down_from_when_its_time_was_last_replicated() {
    let mut state = SavedState::new(DATE, Token(0));
    for name in ["a/.once/snapshot", "a/.once/log"] {
        let holder = SavedHolder::of_record(name.parse().unwrap(), DATE, Lifetime::DAY);
        state.add_retained(holder).unwrap();
    }
    let machine = state.into_machine(ClusterId(1), DATE, Duration::ZERO, &[]);
    let holder =
        |machine: &Machine, name: &str| machine.show(&name.parse().unwrap()).entries[0].clone();
    let token = holder(&machine, "a/.once/log").token.unwrap();
    let left = Retention::new(Duration::from_secs(5_000)).unwrap();

    let copied_at = UnixTime(DATE.0 + 9_999);
    let mut replay = Replay::new(machine, copied_at);
    for (after, commands) in [
        (100, vec![]),
        (1_000, vec![Command::Elapse { token, left }]),
        (3_000, vec![]),
    ] {
        replay.apply(&Entry::Batch(Batch {
            round: Round(0),
            time: UnixTime(DATE.0 + after),
            checkpoint: (OpNumber(0), Digest(0)),
            commands,
        }));
    }
    let state = replay.finish().unwrap();
    assert_eq!(state.date(), Some(UnixTime(DATE.0 + 3_000)));
    let machine = state.into_machine(ClusterId(2), UnixTime(DATE.0 + 4_001), Duration::ZERO, &[]);
    let left = |name| holder(&machine, name).retained_for.unwrap().as_secs();
    assert_eq!(left("a/.once/snapshot"), 86_400 - 3_900);
    assert_eq!(left("a/.once/log"), 2_000);
}

#[test]
fn a_restore_refuses_the_directory_of_another_user() {
    let dir = tempfile::tempdir().unwrap();
    assert!(PendingRestore::check(dir.path()).is_ok());
    // Only root can give a directory away. For others, that of root is another user's, unless a
    // user namespace has made them its owner.
    let other = match std::os::unix::fs::chown(&dir, Some(54_321), None) {
        Ok(()) => dir.path(),
        Err(_) => Path::new("/"),
    };
    let error = PendingRestore::check(other).unwrap_err().to_string();
    let is_own = other.metadata().unwrap().uid() == rustix::process::geteuid().as_raw();
    assert_eq!(error.contains("as the server's user"), !is_own, "{error}");
}
