//! The data directory: its lock, and the identity of its server.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions, TryLockError};
use std::io::{Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::Path;
use std::process;
use std::sync::Arc;

use bytes::Bytes;
use rustix::fs::{Access, access};
use rustix::process::geteuid;

use super::check::check_files;
use super::names::{LOCK, is_data, is_own};
use super::system::{SystemDisk, sync_directory};
use super::{Disk, DiskError, DiskId, Format, Identity, Recovered};

/// Prefixes of the entries that file systems and storage servers create. Other hidden files suggest
/// somebody's home directory.
const STORAGE_ENTRIES: [&str; 12] = [
    "lost+found",
    "aquota.",
    ".snap", // NetApp, CephFS, Btrfs
    "~snapshot",
    ".zfs",
    ".nfs",
    ".fuse_hidden",
    ".trashcan", // GlusterFS
    ".Trash",
    ".DS_Store",
    ".fseventsd",
    ".Spotlight-",
];

/// How many foreign files a warning names.
const NAMED_FILES: usize = 3;

/// The directory in which a server keeps its state. No other process can open it while this value,
/// or a disk that it gave, exists.
#[derive(Debug)]
pub(crate) struct DataDir {
    disk: Arc<dyn Disk>,
    id: DiskId,
}

impl DataDir {
    /// Opens the directory, and creates it if there is none. Closes it to other users: the
    /// kubelet adds group permissions whenever it mounts a volume.
    ///
    /// # Errors
    ///
    /// [`DiskError`] if it cannot be made private, another process uses it, a newer version
    /// wrote it, or it has no identity, but files that are not of a server.
    pub(crate) fn open(path: &Path) -> Result<(Self, Identity), DiskError> {
        make(path)?;
        // The contents are checked first, so that the permissions of another program's directory
        // are never changed.
        let is_new = identity(path)?.is_none();
        let disk = claim(path, is_new)?;
        if is_new {
            Identity::draw().write(&*disk)?;
        }
        warn_of_foreign_files(&*disk)?;
        Self::on(disk)
    }

    /// Checks the directory and its files as a start does, and changes nothing. Returns none if it
    /// is new, and of its log only the newest entries. Another process may use it.
    pub(crate) fn check(path: &Path) -> Result<Option<(Identity, Recovered)>, DiskError> {
        let existing = path.ancestors().find(|path| path.exists());
        let existing = existing.unwrap_or_else(|| Path::new("."));
        access(existing, Access::WRITE_OK | Access::EXEC_OK)
            .map_err(|error| DiskError::io("write to", existing)(error.into()))?;
        if existing != path {
            return Ok(None);
        }
        let identity = identity(path)?;
        must_restrict(path, identity.is_none())?;
        let Some(identity) = identity else {
            return Ok(None);
        };
        let disk: Arc<dyn Disk> = Arc::new(SystemDisk::new(path, None)?);
        let log = check_files(&disk, &identity)?;
        Ok(Some((identity, log)))
    }

    /// Reads the identity of a disk that no other server uses.
    pub(crate) fn on(disk: Arc<dyn Disk>) -> Result<(Self, Identity), DiskError> {
        let identity = Identity::read(&*disk)?;
        let id = identity.disk;
        Ok((Self { disk, id }, identity))
    }

    /// Records to which cluster the disk belongs. Durable when it returns; an earlier crash leaves
    /// the previous record.
    ///
    /// The log must have been opened before: a disk that belongs to a cluster and has no log is
    /// refused.
    pub(crate) fn store(&self, format: Format, cluster: &[u8]) -> Result<(), DiskError> {
        let identity = Identity {
            disk: self.id,
            cluster: Some(Bytes::copy_from_slice(cluster)),
        };
        identity.write_as(format, &*self.disk)
    }

    /// The files in the directory.
    pub(crate) fn disk(&self) -> Arc<dyn Disk> {
        self.disk.clone()
    }
}

/// Closes the directory to other users, and locks it.
pub(super) fn claim(path: &Path, is_new: bool) -> Result<Arc<dyn Disk>, DiskError> {
    if must_restrict(path, is_new)? {
        fs::set_permissions(path, Permissions::from_mode(0o700))
            .map_err(DiskError::io("restrict the permissions of", path))?;
        tracing::info!("changed the permissions of {} to 0700", path.display());
    }
    Ok(Arc::new(SystemDisk::new(path, Some(lock(path)?))?))
}

/// Creates the directory durably, unless it exists.
pub(super) fn make(path: &Path) -> Result<(), DiskError> {
    if path.is_dir() {
        return Ok(());
    }
    let is_missing = |path: &&Path| *path != Path::new("") && !path.is_dir();
    let missing: Vec<_> = path.ancestors().take_while(is_missing).collect();
    let made = DirBuilder::new().recursive(true).mode(0o700).create(path);
    made.map_err(DiskError::io("create", path))?;
    // Unless the parent of each new directory is synced, a crash could remove the directory, with
    // everything that was synced inside it.
    for made in missing {
        let parent = made.parent().filter(|parent| *parent != Path::new(""));
        sync_directory(parent.unwrap_or_else(|| Path::new(".")))?;
    }
    Ok(())
}

/// Whether other users have access. It is an error if the directory is not this server's to
/// change, or if anyone could have replaced its files.
fn must_restrict(path: &Path, is_new: bool) -> Result<bool, DiskError> {
    let metadata = fs::metadata(path).map_err(DiskError::io("read", path))?;
    let is_open = metadata.mode() & 0o077 != 0;
    let is_world_writable = metadata.mode() & 0o002 != 0;
    if is_open && (is_world_writable || metadata.uid() != geteuid().as_raw()) {
        let path = path.to_owned();
        return Err(DiskError::Exposed { path, is_new });
    }
    Ok(is_open)
}

/// Reads the identity of a directory; `None` if the directory is new.
///
/// A new directory must be empty, because it may be another program's. Only a crash can have left a
/// lock and half an identity there.
fn identity(path: &Path) -> Result<Option<Identity>, DiskError> {
    let disk = SystemDisk::new(path, None)?;
    let names = disk.list()?;
    if names.iter().any(|name| is_data(name)) {
        return Identity::read(&disk).map(Some);
    }
    check_no_foreign(path, &names).map(|()| None)
}

pub(super) fn check_no_foreign(path: &Path, names: &[String]) -> Result<(), DiskError> {
    match names.iter().find(|name| is_foreign(name)) {
        Some(name) => Err(DiskError::Foreign {
            path: path.join(name),
        }),
        None => Ok(()),
    }
}

fn warn_of_foreign_files(disk: &dyn Disk) -> Result<(), DiskError> {
    let mut names = disk.list()?;
    names.retain(|name| is_foreign(name));
    names.sort();
    let count = names.len();
    names.truncate(NAMED_FILES);
    if count > 0 {
        let path = disk.path().display();
        tracing::warn!(
            count,
            "ignoring files in {path} that are not the server's: {names:?}"
        );
    }
    Ok(())
}

/// Whether neither a server nor its storage has created the entry.
fn is_foreign(name: &str) -> bool {
    !is_own(name) && !STORAGE_ENTRIES.iter().any(|it| name.starts_with(it))
}

fn lock(directory: &Path) -> Result<File, DiskError> {
    let path = directory.join(LOCK);
    let mut options = OpenOptions::new();
    let options = options.read(true).write(true).create(true).truncate(false);
    let mut file = options.open(&path).map_err(DiskError::io("open", &path))?;
    match file.try_lock() {
        Ok(()) => {
            // The process id is read only for the `InUse` error, so a failed write, as on a full
            // disk, does not matter.
            let _ = file
                .set_len(0)
                .and_then(|()| write!(file, "{}", process::id()));
            Ok(file)
        }
        Err(TryLockError::WouldBlock) => Err(in_use(directory, file)),
        Err(TryLockError::Error(error)) => Err(DiskError::io("lock", &path)(error)),
    }
}

/// The error for a directory whose `lock` file another process has locked.
pub(super) fn in_use(directory: &Path, mut lock: File) -> DiskError {
    let mut process = String::new();
    let read = lock.read_to_string(&mut process);
    DiskError::InUse {
        path: directory.to_owned(),
        process: read.ok().and_then(|_| process.parse().ok()),
    }
}
