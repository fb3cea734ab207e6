//! Checks whether a server could open its files, and changes none of them.
//!
//! That server may be running. It then writes frames, purges segments and replaces snapshots while
//! they are read, which looks like damage. But it does each of that only once, whereas real damage
//! stays. So an error counts only if the next attempt repeats it.

use std::sync::Arc;

use super::names::LOCK;
use super::snapshot::open_newest;
use super::wal::recovery::verify;
use super::{Disk, DiskError, Identity, Recovered, SnapshotFile};

/// Checks the log, the newest snapshot, and the right to write them. Returns the end of the log.
pub(super) fn check_files(
    disk: &Arc<dyn Disk>,
    identity: &Identity,
) -> Result<Recovered, DiskError> {
    until_certain(|| attempt(disk, identity))
}

/// Repeats `attempt` until it succeeds, or fails twice in the same way.
pub(super) fn until_certain<T>(attempt: impl Fn() -> Result<T, DiskError>) -> Result<T, DiskError> {
    let mut previous = None;
    loop {
        match attempt() {
            Err(error) if previous != Some(error.to_string()) => previous = Some(error.to_string()),
            certain => return certain,
        }
    }
}

fn attempt(disk: &Arc<dyn Disk>, identity: &Identity) -> Result<Recovered, DiskError> {
    if disk.list()?.iter().any(|name| name == LOCK) {
        disk.open(LOCK)?;
    }
    // The log comes first, because a snapshot is published before the purge that relies on it.
    let log = verify(&**disk, identity, &|_| Ok(()))?;
    let snapshot = open_newest(disk, &disk.list()?)?;
    if log.purged > snapshot.as_ref().map(SnapshotFile::at) {
        return Err(disk.missing("snapshot"));
    }
    snapshot.as_ref().map_or(Ok(()), SnapshotFile::verify)?;
    Ok(log)
}
