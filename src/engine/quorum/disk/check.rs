//! Checks whether a server could open its files, and changes none of them.
//!
//! That server may be running. It then writes frames, purges segments and replaces snapshots while
//! they are read, which looks like damage. But it does each of that only once, whereas real damage
//! stays. So an error counts only if the next attempt repeats it.

use std::sync::Arc;

use super::names::LOCK;
use super::snapshot::open_newest;
use super::wal::recovery::verify;
use super::{Disk, DiskError, Identity, SnapshotFile};

/// Checks the log, the newest snapshot, and the right to write them.
pub(super) fn check_files(disk: &Arc<dyn Disk>, identity: &Identity) -> Result<(), DiskError> {
    let mut previous = None;
    while let Err(error) = attempt(disk, identity) {
        let message = Some(error.to_string());
        if message == previous {
            return Err(error);
        }
        previous = message;
    }
    Ok(())
}

fn attempt(disk: &Arc<dyn Disk>, identity: &Identity) -> Result<(), DiskError> {
    if disk.list()?.iter().any(|name| name == LOCK) {
        disk.open(LOCK)?;
    }
    // The log comes first, because a snapshot is published before the purge that relies on it.
    let purged = verify(&**disk, identity)?.purged;
    let snapshot = open_newest(disk, &disk.list()?)?;
    if purged > snapshot.as_ref().map(SnapshotFile::at) {
        return Err(disk.missing("snapshot"));
    }
    snapshot.as_ref().map_or(Ok(()), SnapshotFile::verify)
}
