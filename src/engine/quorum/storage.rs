//! Opens a member's data directory.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

#[cfg(feature = "testkit")]
use super::disk::simulated::{SimulatedDisk, SimulatedWriter};
use super::disk::{
    self, DiskError, Identity, LogThread, LogWriter, NeededFiles, Recovered, SEGMENT_BYTES,
    SnapshotStore, Wal,
};
use super::entry::Entry;
use super::metadata::{ClusterIdentity, Metadata, MetadataStore};
use super::restore::has_never_served;
use crate::metrics::Metrics;
use crate::types::{ClusterId, MemberId, OpNumber};

/// How long a stopping member waits for its last writes. 5 s: nobody has relied on them yet.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// The opened data of a member.
#[derive(Debug)]
pub(crate) struct Storage {
    pub(super) dir: MemberDir,
    pub(super) me: MemberId,
    pub(super) identity: Option<ClusterIdentity>,
    pub(super) log: (Recovered, Arc<dyn LogWriter>),
    pub(super) compaction: Compaction,
}

/// The configuration of snapshots.
#[derive(Debug, Clone, Copy)]
pub(super) struct Compaction {
    /// The size of the log at which a snapshot of a small state is due, in bytes. Up to as many
    /// bytes of log may be kept before the snapshot. A memory limit can lower both.
    pub(super) log_bytes: u64,
    /// The most entries to keep after a snapshot, for members that lag behind a little.
    pub(super) kept_entries: u64,
}

impl Default for Compaction {
    fn default() -> Self {
        Self {
            // 64 MiB of log hold a minute of the heaviest load, or some minutes at 1,000 calls a
            // second, and take a second to read.
            log_bytes: 64 << 20,
            // Each entry is a batch of commands, and has a few KiB under load.
            kept_entries: 4_096,
        }
    }
}

/// The data directory of a member. No other process uses it while this exists.
#[derive(Debug)]
pub(super) struct MemberDir {
    pub(super) metadata: Arc<MetadataStore>,
    snapshots: SnapshotStore,
    pub(super) needed: NeededFiles,
}

/// What a data directory holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DataDirState {
    /// No server has used it.
    New,
    /// Its server has neither initialized nor joined a cluster.
    WithoutCluster,
    /// A restore has filled it, and its server has not served the new cluster yet.
    Restored(ClusterId),
    /// Its server is, or has been, a member of a cluster.
    InCluster,
}

/// Why a data directory could not be opened.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OpenError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error("a thread for the disk could not be started: {0}")]
    Thread(#[source] std::io::Error),
    #[error("{0} was written by a newer version: upgrade this server")]
    Newer(String),
}

impl Storage {
    /// Opens the data directory `path`, and creates it if there is none. Reads the whole log, so
    /// call it where a thread may block.
    pub(crate) fn open(path: &Path, metrics: &Arc<Metrics>) -> Result<Self, OpenError> {
        let (dir, identity) = disk::DataDir::open(path)?;
        Self::read(
            dir,
            &identity,
            SEGMENT_BYTES,
            Compaction::default(),
            |wal| {
                let thread = LogThread::spawn(wal, STOP_TIMEOUT, metrics.clone());
                Ok(Arc::new(thread.map_err(OpenError::Thread)?))
            },
        )
    }

    /// Checks the data directory `path` and its log, and changes nothing.
    pub(crate) fn check(path: &Path) -> Result<DataDirState, OpenError> {
        let Some((identity, log)) = disk::DataDir::check(path)? else {
            return Ok(DataDirState::New);
        };
        Ok(match decode_metadata(path, &identity)?.identity {
            None => DataDirState::WithoutCluster,
            Some(it) if has_never_served(&log, identity.disk.into()) => {
                DataDirState::Restored(it.cluster)
            }
            Some(_) => DataDirState::InCluster,
        })
    }

    /// Whether the member has initialized or joined a cluster.
    pub(crate) const fn belongs_to_cluster(&self) -> bool {
        self.identity.is_some()
    }

    /// Opens a simulated disk. Its segments are short and its log is small, so that a short run
    /// gets to the end of both.
    #[cfg(feature = "testkit")]
    pub(crate) fn simulated(disk: &SimulatedDisk) -> Result<Self, OpenError> {
        let (dir, identity) = disk::DataDir::on(Arc::new(disk.clone()))?;
        let log_bytes = disk.log_bytes();
        let compaction = Compaction {
            log_bytes,
            kept_entries: (log_bytes >> 12).max(2),
        };
        Self::read(dir, &identity, log_bytes / 4, compaction, |wal| {
            let writer = SimulatedWriter::new(wal, disk.clone());
            Ok(Arc::new(writer))
        })
    }

    /// The last command that the leader had applied when it proposed the newest batch of this log.
    /// The member may have stopped before it learned that later commands were committed.
    pub(super) fn last_checkpoint(&self) -> OpNumber {
        let mut newest_first = self.log.0.entries.iter().rev();
        let checkpoint = newest_first.find_map(|entry| match Entry::decode(&entry.body) {
            Ok(Entry::Batch(batch)) => Some(batch.checkpoint.0),
            _ => None,
        });
        checkpoint.unwrap_or(OpNumber(0))
    }

    fn read(
        dir: disk::DataDir,
        identity: &Identity,
        segment_bytes: u64,
        compaction: Compaction,
        write: impl FnOnce(Wal) -> Result<Arc<dyn LogWriter>, OpenError>,
    ) -> Result<Self, OpenError> {
        let stored = decode_metadata(dir.disk().path(), identity)?;
        let snapshots = SnapshotStore::open(dir.disk())?;
        let newest = snapshots.current().map(|snapshot| snapshot.at());
        let (mut wal, mut recovered) = Wal::open(dir.disk(), identity, newest, segment_bytes)?;
        if let Some(last) = newest {
            wal.continue_snapshot(last, &mut recovered)?;
        }
        let me = MemberId::from(identity.disk);
        let identity = stored.identity.clone();
        let metadata = MetadataStore::new(dir, stored);
        Ok(Self {
            me,
            dir: MemberDir {
                metadata,
                needed: wal.needed_files(snapshots.clone()),
                snapshots,
            },
            identity,
            log: (recovered, write(wal)?),
            compaction,
        })
    }
}

/// Decodes the metadata in the identity file of the data directory `path`.
fn decode_metadata(path: &Path, identity: &Identity) -> Result<Metadata, OpenError> {
    let Some(bytes) = &identity.cluster else {
        return Ok(Metadata::default());
    };
    let newer = || OpenError::Newer(path.display().to_string());
    Metadata::decode(bytes).ok_or_else(newer)
}

impl MemberDir {
    pub(super) const fn snapshots(&self) -> &SnapshotStore {
        &self.snapshots
    }
}

impl From<disk::DiskId> for MemberId {
    /// Derives the member id from the disk id, so a server that has lost its disk is a new member.
    fn from(disk: disk::DiskId) -> Self {
        Self((disk.0 >> 32) as u32)
    }
}
