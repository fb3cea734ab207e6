//! The [`Disk`] of the operating system.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use super::names::SPARE;
use super::spare::Spare;
use super::{Disk, DiskError, DiskFile};

/// A directory of the operating system.
#[derive(Debug)]
pub(crate) struct SystemDisk {
    path: PathBuf,
    spare: Spare,
    /// Whether files are opened for writing too.
    is_writable: bool,
    /// Holds the lock for as long as anything can write here.
    _lock: Option<Arc<File>>,
}

impl SystemDisk {
    pub(super) fn new(path: &Path, lock: Option<File>) -> Self {
        let lock = lock.map(Arc::new);
        Self {
            path: path.to_owned(),
            spare: Spare::new(path.join(SPARE), lock.clone()),
            is_writable: true,
            _lock: lock,
        }
    }

    /// A directory whose files need only be readable.
    pub(super) fn read_only(path: &Path, lock: Option<File>) -> Self {
        Self {
            is_writable: false,
            ..Self::new(path, lock)
        }
    }

    fn file(&self, name: &str, options: &OpenOptions) -> Result<SystemFile, DiskError> {
        let path = self.path.join(name);
        let file = options.open(&path).map_err(DiskError::io("open", &path))?;
        Ok(SystemFile { path, file })
    }
}

impl Disk for SystemDisk {
    fn list(&self) -> Result<Vec<String>, DiskError> {
        let entries = fs::read_dir(&self.path).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let entries = entries.map_err(DiskError::io("list", &self.path))?;
        let names = entries.iter().map(fs::DirEntry::file_name);
        Ok(names
            .map(|name| name.to_string_lossy().into_owned())
            .collect())
    }

    fn create(&self, name: &str, size: u64) -> Result<Arc<dyn DiskFile>, DiskError> {
        if size > 0 {
            let path = self.path.join(name);
            let made = self.spare.make(size, |spare| fs::rename(spare, &path));
            made.map_err(DiskError::io("reserve space for", &path))?;
            return self.open(name);
        }
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(true);
        Ok(Arc::new(self.file(name, &options)?))
    }

    fn open(&self, name: &str) -> Result<Arc<dyn DiskFile>, DiskError> {
        let file = self.file(name, OpenOptions::new().read(true).write(self.is_writable))?;
        Ok(Arc::new(file))
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        let from = self.path.join(from);
        let to = self.path.join(to);
        fs::rename(&from, &to).map_err(DiskError::io("rename", &from))
    }

    fn remove(&self, name: &str) -> Result<(), DiskError> {
        let path = self.path.join(name);
        fs::remove_file(&path).map_err(DiskError::io("remove", &path))
    }

    fn sync(&self) -> Result<(), DiskError> {
        sync_directory(&self.path)
    }

    fn path(&self) -> &Path {
        &self.path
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

    fn modified(&self) -> Option<SystemTime> {
        self.file.metadata().and_then(|it| it.modified()).ok()
    }

    fn path(&self) -> &Path {
        &self.path
    }
}
