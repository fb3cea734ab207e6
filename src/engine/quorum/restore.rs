//! Brings a cluster back after a loss of data: reads the directories of its stopped members, and
//! writes a saved state as the snapshot of a new cluster of one.
//!
//! The state is on the disk before the server first starts, so no client is ever served without it.
//! The cluster has a new id, so no old member can join it, and a client notices one that returns.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use uuid::Uuid;

use super::core::Replay;
use super::disk::{
    Change, DiskError, Recovered, RestoreDir, SEGMENT_BYTES, SnapshotFile, SnapshotStore,
    StoppedDir, Wal,
};
use super::entry::{Entry, Membership};
use super::metadata::{ClusterIdentity, Metadata};
use super::protocol::{Position, SnapshotMeta, Vote};
use super::snapshots::{self, Decoder};
use crate::administration::BootstrapConfig;
use crate::machine::{Machine, SavedState};
use crate::transport::Addr;
use crate::types::{ClusterId, LockName, MemberId, Term, UnixTime};

/// The entry that the first snapshot stands for. No log has it, so every further member gets that
/// snapshot.
const FIRST: Position = Position {
    term: Term(1),
    index: 1,
};

/// Why data directories cannot be restored from. Nothing was changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SourceError {
    /// A server runs on the directory.
    #[error("{0}; stop that server first")]
    InUse(String),
    /// The system has returned an error.
    #[error("{0}; the user who restores must be able to read the source")]
    Unreadable(String),
    /// A file is damaged or missing.
    #[error("{0}; restore from a backup, or from the intact data directory of another member")]
    Damaged(String),
    /// This release cannot read the directory.
    #[error("{} was written by a newer version: restore with that one", .0.display())]
    Newer(PathBuf),
    /// The directory's server has never had the state of a cluster.
    #[error("{} has no state of a cluster: name only the directories that have one", .0.display())]
    Empty(PathBuf),
    /// The logs of two clusters cannot be compared.
    #[error(
        "{} and {} belong to different clusters: name only the members of one",
        .0.display(),
        .1.display()
    )]
    Mixed(PathBuf, PathBuf),
}

/// Why a restore cannot fill its data directory.
#[derive(Debug, thiserror::Error)]
#[error("{}", match .0 {
    DiskError::Io { .. } | DiskError::Missing { .. } => {
        format!("{}; remove the cause, and repeat the restore", .0.problem())
    }
    DiskError::Damaged { .. } => format!("{}; move the directory's files away", .0.problem()),
    other => other.to_string(),
})]
pub struct TargetError(DiskError);

impl From<DiskError> for SourceError {
    fn from(error: DiskError) -> Self {
        match error {
            DiskError::InUse { .. } => Self::InUse(error.problem()),
            DiskError::Io { .. } => Self::Unreadable(error.problem()),
            DiskError::OtherFormat { path, .. } => Self::Newer(path),
            _ => Self::Damaged(error.problem()),
        }
    }
}

/// Reads the most up-to-date of the data directories `first` and `others`. Returns its path too.
///
/// An entry is committed once a majority has it, and the most up-to-date log of any majority has
/// all committed entries. So the directories of a majority lose nothing.
///
/// # Errors
///
/// [`SourceError`].
pub fn read_data_dirs<'a>(
    first: &'a Path,
    others: &'a [PathBuf],
) -> Result<(&'a Path, SavedState), SourceError> {
    let (cluster, mut newest) = open_member(first)?;
    let mut chosen = first;
    for path in others {
        let (its_cluster, dir) = open_member(path)?;
        if its_cluster != cluster {
            return Err(SourceError::Mixed(first.to_owned(), path.clone()));
        }
        if dir.last() > newest.last() {
            newest = dir;
            chosen = path;
        }
    }
    Ok((chosen, replay(chosen, newest)?))
}

fn open_member(path: &Path) -> Result<(ClusterId, StoppedDir), SourceError> {
    let dir = StoppedDir::open(path)?;
    let stored = dir.identity.cluster.as_deref();
    let stored = stored.ok_or_else(|| SourceError::Empty(path.to_owned()))?;
    let identity = Metadata::decode(stored).and_then(|it| it.identity);
    let identity = identity.ok_or_else(|| SourceError::Newer(path.to_owned()))?;
    Ok((identity.cluster, dir))
}

fn replay(path: &Path, dir: StoppedDir) -> Result<SavedState, SourceError> {
    let damaged = |why: String| SourceError::Damaged(format!("{}: {why}", path.display()));
    let mut replay = match &dir.snapshot {
        None => Replay::new(Machine::default(), UnixTime(0)),
        Some(file) => {
            let machine = read_snapshot(file)?.map_err(|error| damaged(error.to_string()))?;
            Replay::new(machine, file.written().map_or_default(Into::into))
        }
    };
    for entry in dir.entries {
        replay.apply(&Entry::decode(&entry.body).map_err(|error| damaged(error.to_string()))?);
    }
    let state = replay.finish();
    state.ok_or_else(|| SourceError::Empty(path.to_owned()))
}

/// The inner error is that of a file whose bytes are intact, but are no state.
fn read_snapshot(file: &SnapshotFile) -> Result<io::Result<Machine>, DiskError> {
    let mut decoder = Decoder::default();
    for chunk in file.chunks() {
        if let Some(decoded) = decoder.add(&chunk?).transpose() {
            return Ok(decoded);
        }
    }
    Ok(Err(Decoder::incomplete()))
}

/// A data directory that has the restored state, but on which no server starts yet.
#[derive(Debug)]
#[must_use = "no server starts on the directory before `finish`"]
pub struct PendingRestore {
    dir: RestoreDir,
    cluster: ClusterId,
    metadata: Metadata,
}

/// The new cluster of a restore.
#[derive(Debug, Clone)]
pub struct RestorePlan {
    /// The advertised address of its only member.
    pub address: Addr,
    /// The earliest time at which that member starts.
    pub start: UnixTime,
    /// How long the old holders will have had to end by then.
    pub wait: Duration,
    /// The names that get an unowned lock, in place of what the source has there.
    pub pauses: Vec<LockName>,
}

impl PendingRestore {
    /// Checks that a restore may fill the data directory `path`, and changes nothing.
    ///
    /// # Errors
    ///
    /// [`TargetError`] if the directory has data.
    pub fn check(path: &Path) -> Result<(), TargetError> {
        RestoreDir::check(path).map_err(TargetError)
    }

    /// Writes `state` to the data directory `path`, which is created if it is missing. Blocks the
    /// thread.
    ///
    /// # Errors
    ///
    /// [`TargetError`] if the directory has data or is in use, or if its disk fails.
    pub fn write(path: &Path, state: SavedState, plan: RestorePlan) -> Result<Self, TargetError> {
        let written = RestoreDir::open(path).and_then(|dir| Self::fill(dir, state, plan));
        written.map_err(TargetError)
    }

    fn fill(dir: RestoreDir, state: SavedState, plan: RestorePlan) -> Result<Self, DiskError> {
        let me = MemberId::from(dir.identity().disk);
        let cluster = ClusterId(Uuid::new_v4().as_u64_pair().0);
        let machine = state.into_machine(cluster, plan.start, plan.wait, &plan.pauses);
        let members = BTreeMap::from([(me, plan.address)]);
        let identity = ClusterIdentity {
            cluster,
            bootstrap: Some(BootstrapConfig {
                cluster,
                base: machine.op(),
                members: members.clone(),
            }),
        };
        let metadata = Metadata::new(identity, machine.required_version());
        let meta = SnapshotMeta {
            last: Some(FIRST),
            membership_at: Some(FIRST),
            membership: Membership {
                voters: vec![BTreeSet::from([me])],
                members,
            },
        };
        snapshots::write(&SnapshotStore::open(dir.disk())?, &meta, machine.snapshot())?;
        begin_log(&dir, me)?;
        Ok(Self {
            dir,
            cluster,
            metadata,
        })
    }

    /// Lets a server start on the directory. Returns the id of its cluster.
    ///
    /// # Errors
    ///
    /// [`TargetError`] if the disk fails.
    #[expect(clippy::missing_panics_doc, reason = "the metadata has an identity")]
    pub fn finish(self) -> Result<ClusterId, TargetError> {
        let (format, bytes) = self.metadata.encode().expect("it has an identity");
        self.dir.finish(format, bytes.into()).map_err(TargetError)?;
        Ok(self.cluster)
    }
}

/// Writes a log that continues the first snapshot, with the vote of that snapshot's term.
fn begin_log(dir: &RestoreDir, me: MemberId) -> Result<(), DiskError> {
    let (mut wal, _) = Wal::open(dir.disk(), dir.identity(), None, SEGMENT_BYTES)?;
    wal.write(&[Change::Vote(first_vote(me)), Change::Purge(FIRST)])?;
    wal.tidy()
}

fn first_vote(me: MemberId) -> Bytes {
    let vote = Vote {
        term: FIRST.term,
        candidate: me,
        is_elected: false,
    };
    let vote = postcard::to_vec(&vote).expect("memory takes everything");
    vote.into()
}

/// Whether the log of the member `me` is still as a restore has written it.
pub(super) fn has_never_served(log: &Recovered, me: MemberId) -> bool {
    log.purged == Some(FIRST) && log.vote == Some(first_vote(me))
}
