//! Reads the files of a running member as its next start would, to find damage in time.
//!
//! The page cache may still have what the disk has lost, so each file is dropped from it first. The
//! reads are paced, because every call waits for a sync of the same disk.

use std::convert::Infallible;
use std::io::ErrorKind;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;

use super::check::until_certain;
use super::wal::recovery::verify;
use super::{Disk, DiskError, DiskFile, Identity, SnapshotFile};

/// 32 MiB: a quarter of what a small cloud volume delivers. The longest log then takes 16 s.
const BYTES_PER_SECOND: f64 = (32 << 20) as f64;

/// A reading of files. It blocks its thread.
#[derive(Debug)]
pub(crate) struct Scrub {
    stopped: Receiver<Infallible>,
}

impl Scrub {
    /// The reading ends as soon as the sender is dropped, because a runtime that shuts down waits
    /// for its blocking threads.
    pub(crate) fn new() -> (Self, SyncSender<Infallible>) {
        let (goes_on, stopped) = sync_channel(0);
        (Self { stopped }, goes_on)
    }

    /// Returns whether the identity or the log is damaged, or `None` if it could not tell.
    pub(crate) fn log(&self, disk: &dyn Disk) -> Option<Result<(), DiskError>> {
        let before_read = |file: &dyn DiskFile| {
            let stopped = || DiskError::io("scrub", disk.path())(ErrorKind::Interrupted.into());
            self.pace(file.size()?).ok_or_else(stopped)?;
            file.drop_cache();
            Ok(())
        };
        let checked = until_certain(|| verify(disk, &Identity::read(disk)?, &before_read));
        Some(checked.map(drop)).filter(|it| it.as_ref().err().is_none_or(is_damage))
    }

    /// Returns the damage in a snapshot, if any.
    pub(crate) fn snapshot(&self, file: &SnapshotFile) -> Option<DiskError> {
        file.drop_cache();
        for chunk in file.chunks() {
            match chunk {
                Ok(chunk) if self.pace(chunk.len() as u64) => {}
                end => return end.err(),
            }
        }
        None
    }

    /// Waits for as long as `bytes` may take. Returns whether to go on.
    fn pace(&self, bytes: u64) -> bool {
        let time = Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND);
        self.stopped.recv_timeout(time) == Err(RecvTimeoutError::Timeout)
    }
}

/// A file that cannot be opened is no damage: the process may be out of descriptors, and a missing
/// file is found sooner by [`NeededFiles`](super::NeededFiles).
fn is_damage(error: &DiskError) -> bool {
    matches!(
        error,
        DiskError::Damaged { .. } | DiskError::Io { action: "read", .. }
    )
}
