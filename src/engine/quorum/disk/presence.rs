//! Checks that the files of a running member are still where its next start would look for them.
//!
//! The check runs beside the writers, which add and remove files. A file is named as needed only
//! after its rename, and no longer before its removal. So one that is needed both before and after
//! it was looked for is lost.

use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex};

use super::names::{IDENTITY, segment_name, snapshot_name};
use super::{DiskError, DiskFile, SnapshotStore};
use crate::poison::locked;

/// The segments that a log needs now.
#[derive(Debug, Clone)]
pub(super) struct Segments {
    pub(super) numbers: RangeInclusive<u64>,
    /// The last one, which is being written.
    pub(super) open: Arc<dyn DiskFile>,
}

/// The files that a member needs for its next start. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct NeededFiles {
    pub(super) segments: Arc<Mutex<Segments>>,
    pub(super) snapshots: SnapshotStore,
}

impl NeededFiles {
    /// Looks for each file, and reads none. Blocks the thread.
    ///
    /// # Errors
    ///
    /// [`DiskError`] if one is missing, or the open segment is another file than that at its path.
    pub(crate) fn check(&self) -> Result<(), DiskError> {
        let disk = self.snapshots.disk();
        let Segments { numbers, open } = locked(&self.segments).clone();
        let is_needed = |number| locked(&self.segments).numbers.contains(&number);
        let last = *numbers.end();
        for number in numbers.rev() {
            let name = segment_name(number);
            let found = disk.find(&name)?;
            let is_there = found.is_some() && (number < last || found == open.id()?);
            if !is_there && is_needed(number) {
                return Err(disk.missing(&name));
            }
        }
        let snapshot = || self.snapshots.current().map(|it| snapshot_name(it.at()));
        if let Some(name) = snapshot()
            && disk.find(&name)?.is_none()
            && snapshot().as_ref() == Some(&name)
        {
            return Err(disk.missing(&name));
        }
        let identity = disk.find(IDENTITY)?;
        identity.map(drop).ok_or_else(|| disk.missing(IDENTITY))
    }
}
