//! Checks that the files of a running member are still where its next start would look for them.
//!
//! The check runs beside the writers, which add and remove files. A file is named as needed only
//! after its rename, and no longer before its removal. So one that is needed both before and after
//! it was looked for is lost.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use super::names::{IDENTITY, segment_name, snapshot_name};
use super::{DiskError, DiskFile, FileId, SnapshotStore};
use crate::poison::locked;

/// The segments that a log needs now.
#[derive(Debug, Clone, Default)]
pub(super) struct Segments {
    numbers: Range<u64>,
    /// The files of those that this process has written to. A copy in the place of one may lack its
    /// end.
    written: BTreeMap<u64, FileId>,
}

impl Segments {
    /// Notes that the log reaches from the segment `oldest` to `last`, which is in `file`.
    pub(super) fn follow(
        &mut self,
        oldest: u64,
        last: u64,
        file: &dyn DiskFile,
    ) -> Result<(), DiskError> {
        if self.numbers != (oldest..last + 1) {
            self.numbers = oldest..last + 1;
            self.written = self.written.split_off(&oldest);
            self.written.insert(last, file.id()?);
        }
        Ok(())
    }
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
    /// [`DiskError`] if one is missing, or another file has the name of a segment.
    pub(crate) fn check(&self) -> Result<(), DiskError> {
        let disk = self.snapshots.disk();
        let Segments { numbers, written } = locked(&self.segments).clone();
        let is_needed = |number| locked(&self.segments).numbers.contains(&number);
        for number in numbers.rev() {
            let name = segment_name(number);
            let found = disk.find(&name)?;
            let is_there = found.is_some_and(|it| written.get(&number).is_none_or(|id| *id == it));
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
