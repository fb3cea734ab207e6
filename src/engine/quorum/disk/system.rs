//! The [`Disk`] of the operating system.
//!
//! If somebody deletes the files of a running member, its memory may be the last copy of the state.
//! So a file or a directory that has vanished fails no write, just as it fails none to a file that
//! is still open. The member finds the loss by [`Disk::find`], and reports it.

use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use rustix::fs::OFlags;

use super::directory::Directory;
use super::spare::Spare;
use super::{Disk, DiskError, DiskFile, FileId};

/// A directory of the operating system.
#[derive(Debug)]
pub(crate) struct SystemDisk {
    path: PathBuf,
    directory: Arc<Directory>,
    spare: Spare,
    /// Whether files are opened for reading only, or for writing too.
    access: OFlags,
}

impl SystemDisk {
    pub(super) fn new(path: &Path, lock: Option<File>) -> Result<Self, DiskError> {
        let directory = Directory::open(path, lock).map_err(DiskError::io("open", path))?;
        let directory = Arc::new(directory);
        Ok(Self {
            path: path.to_owned(),
            spare: Spare::new(directory.clone()),
            directory,
            access: OFlags::RDWR,
        })
    }

    /// Opens a directory whose files need only be readable.
    pub(super) fn read_only(path: &Path, lock: Option<File>) -> Result<Self, DiskError> {
        Ok(Self {
            access: OFlags::RDONLY,
            ..Self::new(path, lock)?
        })
    }

    /// Ignores the error for a file that has vanished.
    fn change(
        &self,
        action: &'static str,
        name: &str,
        done: io::Result<()>,
    ) -> Result<(), DiskError> {
        match done {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            done => done.map_err(DiskError::io(action, &self.path.join(name))),
        }
    }
}

impl Disk for SystemDisk {
    fn list(&self) -> Result<Vec<String>, DiskError> {
        self.directory
            .list()
            .map_err(DiskError::io("list", &self.path))
    }

    fn create(&self, name: &str, size: u64) -> Result<Arc<dyn DiskFile>, DiskError> {
        let path = self.path.join(name);
        let (action, made) = if size > 0 {
            let made = self.spare.make(name, size);
            let opened = made.and_then(|()| self.directory.open_file(name, OFlags::RDWR));
            ("reserve space for", opened)
        } else {
            ("open", self.directory.create(name))
        };
        let made = made.or_else(|error| match error.kind() {
            ErrorKind::NotFound => in_memory(name),
            _ => Err(error),
        });
        let file = made.map_err(DiskError::io(action, &path))?;
        Ok(Arc::new(SystemFile { path, file }))
    }

    fn open(&self, name: &str) -> Result<Arc<dyn DiskFile>, DiskError> {
        let path = self.path.join(name);
        let file = self.directory.open_file(name, self.access);
        let file = file.map_err(DiskError::io("open", &path))?;
        Ok(Arc::new(SystemFile { path, file }))
    }

    fn find(&self, name: &str) -> Result<Option<FileId>, DiskError> {
        let path = self.path.join(name);
        match fs::metadata(&path) {
            Ok(metadata) => Ok(Some(id_of(&metadata))),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(DiskError::io("find", &path)(error)),
        }
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        self.change("rename", from, self.directory.rename(from, to))
    }

    fn remove(&self, name: &str) -> Result<(), DiskError> {
        self.change("remove", name, self.directory.remove(name))
    }

    fn sync(&self) -> Result<(), DiskError> {
        self.directory
            .sync()
            .map_err(DiskError::io("sync", &self.path))
    }

    fn path(&self) -> &Path {
        &self.path
    }
}

/// Stands in for a file in a deleted directory. A snapshot must stay readable there, so that the
/// member can install it, and send it to the members that replace it.
#[cfg(target_os = "linux")]
fn in_memory(name: &str) -> io::Result<File> {
    Ok(rustix::fs::memfd_create(name, rustix::fs::MemfdFlags::CLOEXEC)?.into())
}

#[cfg(not(target_os = "linux"))]
fn in_memory(_: &str) -> io::Result<File> {
    Err(ErrorKind::NotFound.into())
}

fn id_of(metadata: &Metadata) -> FileId {
    FileId {
        device: metadata.dev(),
        inode: metadata.ino(),
    }
}

/// Makes the list of the files in a directory durable.
pub(super) fn sync_directory(path: &Path) -> Result<(), DiskError> {
    let synced = File::open(path).and_then(|directory| directory.sync_all());
    synced.map_err(DiskError::io("sync", path))
}

#[derive(Debug)]
struct SystemFile {
    path: PathBuf,
    file: File,
}

impl DiskFile for SystemFile {
    fn size(&self) -> Result<u64, DiskError> {
        let metadata = self.file.metadata();
        let metadata = metadata.map_err(DiskError::io("read", &self.path))?;
        Ok(metadata.len())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<(), DiskError> {
        let read = self.file.read_exact_at(buffer, offset);
        read.map_err(DiskError::io("read", &self.path))
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> Result<(), DiskError> {
        let written = self.file.write_all_at(bytes, offset);
        written.map_err(DiskError::io("write", &self.path))
    }

    fn sync(&self) -> Result<(), DiskError> {
        let synced = self.file.sync_data();
        synced.map_err(DiskError::io("sync", &self.path))
    }

    fn id(&self) -> Result<FileId, DiskError> {
        let metadata = self.file.metadata();
        let metadata = metadata.map_err(DiskError::io("read", &self.path))?;
        Ok(id_of(&metadata))
    }

    #[cfg(target_os = "linux")]
    fn drop_cache(&self) {
        // An error only means that the reads may come from the cache.
        let _ = rustix::fs::fadvise(&self.file, 0, None, rustix::fs::Advice::DontNeed);
    }

    fn modified(&self) -> Option<SystemTime> {
        self.file.metadata().and_then(|it| it.modified()).ok()
    }

    fn path(&self) -> &Path {
        &self.path
    }
}
