//! The durable state of a member: its write-ahead log, its newest snapshot and its identity.
//!
//! All files are in the [`DataDir`], and all I/O goes through the trait [`Disk`], so that tests can
//! lose, tear and corrupt writes. A server starts in this order:
//!
//! 1. [`DataDir::open`] returns the [`Identity`]: which disk this is, and to which cluster it
//!    belongs.
//! 2. [`SnapshotStore::open`] finds the newest snapshot.
//! 3. [`Wal::open`] replays the log. It needs the other two to notice what is missing.
//! 4. [`Wal::continue_snapshot`] drops a log that the snapshot has replaced.
//! 5. [`LogThread::spawn`] starts the thread that writes from then on.
//!
//! # Guarantees
//!
//! - What was reported as durable is there after any crash, or the server refuses to start and says
//!   which file is damaged, where, and what to do. It never starts with a part of it.
//! - What was not reported as durable is there or not, but in order: a change is never there
//!   without all those before it.
//! - After a failed write or sync nothing more is written. The kernel may have dropped the data, so
//!   a second sync that succeeds would prove nothing.

mod change;
mod check;
mod data_dir;
mod directory;
mod error;
mod frame;
mod identity;
mod names;
mod presence;
mod restore_dir;
mod scrub;
#[cfg(feature = "testkit")]
pub mod simulated;
mod snapshot;
mod spare;
mod stopped;
mod system;
#[cfg(test)]
mod tests;
mod wal;
mod writer;

use std::fmt;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use tokio::task::spawn_blocking;

pub(crate) use self::change::{Change, LogEntry, Position, Recovered};
pub(crate) use self::data_dir::DataDir;
pub(crate) use self::error::DiskError;
pub(crate) use self::identity::{DiskId, Format, Identity};
pub(crate) use self::presence::NeededFiles;
pub(crate) use self::restore_dir::RestoreDir;
pub(crate) use self::scrub::Scrub;
pub(crate) use self::snapshot::{SnapshotFile, SnapshotStore, SnapshotWriter};
pub(crate) use self::stopped::StoppedDir;
pub(crate) use self::wal::{SEGMENT_BYTES, Wal};
pub(crate) use self::writer::{LogThread, LogWriter};

/// The files of one directory.
///
/// The data of a file is durable once the file is synced. New, renamed and removed files are
/// durable once the directory is synced.
pub(crate) trait Disk: fmt::Debug + Send + Sync {
    /// The names of all files.
    fn list(&self) -> Result<Vec<String>, DiskError>;

    /// Makes a file of `size` zeros, and replaces the one that has the name.
    fn create(&self, name: &str, size: u64) -> Result<Arc<dyn DiskFile>, DiskError>;

    /// Opens an existing file.
    fn open(&self, name: &str) -> Result<Arc<dyn DiskFile>, DiskError>;

    /// The file that a new process would find under this name, if any.
    fn find(&self, name: &str) -> Result<Option<FileId>, DiskError>;

    /// Renames a file, and replaces the one that has the new name.
    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError>;

    /// Removes a file. Where it is open it stays readable.
    fn remove(&self, name: &str) -> Result<(), DiskError>;

    /// Syncs the directory.
    fn sync(&self) -> Result<(), DiskError>;

    /// The directory, for messages.
    fn path(&self) -> &Path;

    /// This disk, if it is simulated. Its operations then take no real time.
    #[cfg(feature = "testkit")]
    fn simulated(&self) -> Option<&simulated::SimulatedDisk> {
        None
    }
}

impl dyn Disk {
    /// Does work on the disk without blocking the runtime. The work goes on if the caller is
    /// cancelled.
    ///
    /// # Errors
    ///
    /// If the work panics, or the runtime is stopping.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        #[cfg(feature = "testkit")]
        if let Some(disk) = self.simulated() {
            return disk.run(work).await;
        }
        Ok(spawn_blocking(work).await?)
    }
}

impl dyn Disk + '_ {
    fn missing(&self, name: &str) -> DiskError {
        let path = self.path().join(name);
        DiskError::Missing { path }
    }
}

/// Tells files apart, whatever their names are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FileId {
    device: u64,
    inode: u64,
}

/// An open file of a [`Disk`].
pub(crate) trait DiskFile: fmt::Debug + Send + Sync {
    /// Returns its length.
    fn size(&self) -> Result<u64, DiskError>;

    /// Fills `buffer` from `offset` on. Errors if the file ends before.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<(), DiskError>;

    /// Writes all `bytes` at `offset`. They are not durable yet.
    fn write_at(&self, bytes: &[u8], offset: u64) -> Result<(), DiskError>;

    /// Makes everything written so far durable.
    fn sync(&self) -> Result<(), DiskError>;

    /// Which file this is.
    fn id(&self) -> Result<FileId, DiskError>;

    /// Lets the next reads come from the device, where the system allows that.
    fn drop_cache(&self) {}

    /// When it was last written, for people. A simulated disk does not know.
    fn modified(&self) -> Option<SystemTime> {
        None
    }

    /// Where the file is, for messages.
    fn path(&self) -> &Path;
}

impl dyn DiskFile + '_ {
    fn damaged(&self, offset: u64, what: &'static str) -> DiskError {
        let path = self.path().to_owned();
        DiskError::Damaged { path, offset, what }
    }
}

/// Reads the bytes of a file from one offset to another.
fn read_range(file: &dyn DiskFile, from: u64, to: u64) -> Result<Vec<u8>, DiskError> {
    let length = usize::try_from(to - from).map_err(|_| file.damaged(from, "it is too long"))?;
    let mut bytes = vec![0; length];
    file.read_at(&mut bytes, from)?;
    Ok(bytes)
}
