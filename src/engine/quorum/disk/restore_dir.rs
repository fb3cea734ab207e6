//! A data directory that a restore fills.
//!
//! A restore first makes a marker file, with which no server starts, and removes it last. So a
//! crash at any point leaves either the whole state, or a directory that only another restore
//! accepts.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use rustix::process::geteuid;

use super::data_dir::{check_no_foreign, claim, make};
use super::names::{LOCK, RESTORING, is_data, is_own};
use super::system::SystemDisk;
use super::{Disk, DiskError, Format, Identity};

/// The directory of a restore. No server starts on it before [`finish`](Self::finish).
#[derive(Debug)]
pub(crate) struct RestoreDir {
    disk: Arc<dyn Disk>,
    identity: Identity,
}

impl RestoreDir {
    /// Checks that a restore may fill the directory, and changes nothing.
    pub(crate) fn check(path: &Path) -> Result<(), DiskError> {
        let Some(metadata) = path.metadata().ok().filter(Metadata::is_dir) else {
            return Ok(());
        };
        // Root could fill it, but the server could not open the files.
        if metadata.uid() != geteuid().as_raw() {
            let path = path.to_owned();
            return Err(DiskError::OtherOwner { path });
        }
        check_unused(&SystemDisk::read_only(path, None)?)
    }

    /// Opens and locks the directory, and creates it if there is none.
    pub(crate) fn open(path: &Path) -> Result<Self, DiskError> {
        // As at a start, the permissions of another program's directory are never changed.
        Self::check(path)?;
        make(path)?;
        Self::on(claim(path, true)?)
    }

    /// Marks a disk as being restored, and removes what a server without a cluster or an earlier
    /// restore has left there.
    pub(crate) fn on(disk: Arc<dyn Disk>) -> Result<Self, DiskError> {
        check_unused(&*disk)?;
        Self::mark(&*disk)?;
        for name in disk.list()? {
            if is_own(&name) && name != LOCK && name != RESTORING {
                disk.remove(&name)?;
            }
        }
        disk.sync()?;
        let identity = Identity::draw();
        Ok(Self { disk, identity })
    }

    /// Keeps every server from starting on the disk, until a restore has finished there.
    pub(crate) fn mark(disk: &dyn Disk) -> Result<(), DiskError> {
        disk.create(RESTORING, 0)?;
        disk.sync()
    }

    pub(crate) fn disk(&self) -> Arc<dyn Disk> {
        self.disk.clone()
    }

    /// The new identity of the disk, without a cluster.
    pub(crate) const fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Records to which cluster the disk belongs, and lets a server start on it.
    pub(crate) fn finish(mut self, format: Format, cluster: Bytes) -> Result<(), DiskError> {
        self.identity.cluster = Some(cluster);
        self.identity.write_as(format, &*self.disk)?;
        // A write fails for no directory that was deleted or moved during the wait.
        if self.disk.find(RESTORING)?.is_none() {
            return Err(self.disk.missing(RESTORING));
        }
        self.disk.remove(RESTORING)?;
        self.disk.sync()
    }
}

/// Checks that the disk has nothing of a cluster, except what an unfinished restore has written.
fn check_unused(disk: &dyn Disk) -> Result<(), DiskError> {
    let names = disk.list()?;
    let is_unused = match Identity::read(disk) {
        Ok(identity) => identity.cluster.is_none(),
        Err(DiskError::Unfinished { .. }) => true,
        Err(DiskError::Missing { .. }) => !names.iter().any(|name| is_data(name)),
        Err(error) => return Err(error),
    };
    if !is_unused {
        let path = disk.path().to_owned();
        return Err(DiskError::HasData { path });
    }
    check_no_foreign(disk.path(), &names)
}
