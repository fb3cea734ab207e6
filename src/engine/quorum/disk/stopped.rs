//! Reads the data directory of a stopped member, and changes nothing in it.

use std::fs::{File, TryLockError};
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use super::data_dir::in_use;
use super::names::LOCK;
use super::snapshot::open_newest;
use super::system::SystemDisk;
use super::wal::recovery;
use super::{Disk, DiskError, Identity, LogEntry, Position, SnapshotFile};

/// What a member would start with. No server can start on its directory while this value exists.
#[derive(Debug)]
pub(crate) struct StoppedDir {
    pub(crate) identity: Identity,
    pub(crate) snapshot: Option<SnapshotFile>,
    /// The entries after the snapshot.
    pub(crate) entries: Vec<LogEntry>,
    _disk: Arc<dyn Disk>,
}

impl StoppedDir {
    /// Reads a directory, which may be read-only.
    pub(crate) fn open(path: &Path) -> Result<Self, DiskError> {
        Self::on(Arc::new(SystemDisk::read_only(path, lock_shared(path)?)?))
    }

    pub(crate) fn on(disk: Arc<dyn Disk>) -> Result<Self, DiskError> {
        let identity = Identity::read(&*disk)?;
        let mut log = recovery::read(&*disk, &identity)?;
        let snapshot = open_newest(&disk, &disk.list()?)?;
        let last = snapshot.as_ref().map(SnapshotFile::at);
        if log.purged > last {
            return Err(disk.missing("snapshot"));
        }
        if let Some(last) = last {
            let continues = log.continues(last);
            log.entries
                .retain(|it| continues && it.at.index > last.index);
        }
        Ok(Self {
            identity,
            snapshot,
            entries: log.entries,
            _disk: disk,
        })
    }

    /// The last entry. Of two logs, that with the greater one is more up to date.
    pub(crate) fn last(&self) -> Option<Position> {
        let last = self.entries.last().map(|it| it.at);
        last.or_else(|| self.snapshot.as_ref().map(SnapshotFile::at))
    }
}

/// Keeps servers out of the directory. A copy may lack the file, and then no server runs on it.
fn lock_shared(directory: &Path) -> Result<Option<File>, DiskError> {
    let path = directory.join(LOCK);
    let file = match File::open(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        opened => opened.map_err(DiskError::io("open", &path))?,
    };
    match file.try_lock_shared() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Err(in_use(directory, file)),
        Err(TryLockError::Error(error)) => Err(DiskError::io("lock", &path)(error)),
    }
}
