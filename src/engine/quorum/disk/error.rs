//! The errors of the data directory: the file, the problem, and what the operator can do.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::io::Errno;

use super::names::is_own;

/// Why the data directory cannot be used. None of these errors passes by itself, so the server must
/// stop.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum DiskError {
    /// The system returned an error. Data that was being written may be there or not.
    #[error("cannot {action} {}: {source}{}", .path.display(), advice(.path, .source))]
    Io {
        action: &'static str,
        path: PathBuf,
        source: Arc<io::Error>,
    },
    /// Durable data cannot be read.
    #[error("{} is damaged at byte {offset}: {what}; {REPLACE}", .path.display())]
    Damaged {
        path: PathBuf,
        offset: u64,
        what: &'static str,
    },
    /// A durable file is gone.
    #[error("{} is missing; put it back, or {REPLACE}", .path.display())]
    Missing { path: PathBuf },
    /// Other users can reach the directory.
    #[error("other users have access to {}; {}", .path.display(), restriction(.path, *.is_new))]
    Exposed { path: PathBuf, is_new: bool },
    /// Another server runs in the directory.
    #[error(
        "{} is in use by {}; stop it, or give this server another directory",
        .path.display(),
        user(*.process)
    )]
    InUse { path: PathBuf, process: Option<u32> },
    /// Another version wrote the directory.
    #[error(
        "{} has format {format}, which this version cannot read; start it with the \
         `lockd` that wrote it",
        .path.display()
    )]
    OtherFormat { path: PathBuf, format: u32 },
    /// A directory without a member has a file that is not of a server.
    #[error(
        "unexpected file in the data directory: {}; move it away if this server is new. The \
         directory holds no member: if you expected one, correct its path",
        .path.display()
    )]
    Foreign { path: PathBuf },
}

/// What to do with a server that lost durable data.
const REPLACE: &str = "remove this server from the cluster, empty its data directory, and add it \
                       again as a new one";

impl DiskError {
    /// Adds the action and the file to an error of the system.
    pub(super) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io {
            action,
            path: path.to_owned(),
            source: Arc::new(source),
        }
    }
}

/// How to make a directory private. A member that moved to a subdirectory would begin without data.
fn restriction(path: &Path, is_new: bool) -> String {
    let path = path.display();
    if is_new {
        format!("use a subdirectory of it, or if only this server uses it, run `chmod 700 {path}`")
    } else {
        format!("it holds a member: let the server's user own it, and run `chmod 700 {path}`")
    }
}

fn advice(path: &Path, error: &io::Error) -> &'static str {
    if error.raw_os_error() == Some(Errno::IO.raw_os_error()) {
        return "; the disk may be failing: check it, then start the server again, or replace the \
                server";
    }
    let name = path.file_name().and_then(|name| name.to_str());
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            "; free some space, then start the server again"
        }
        io::ErrorKind::PermissionDenied if name.is_some_and(is_own) => {
            "; the server's user must own this file and its directory, with the right to write"
        }
        io::ErrorKind::PermissionDenied => "; the server's user must own the data directory",
        io::ErrorKind::ReadOnlyFilesystem => {
            "; mount the file system for writing, or under systemd, add the data directory to the \
             unit's `ReadWritePaths=`"
        }
        _ => "",
    }
}

fn user(process: Option<u32>) -> String {
    process.map_or_else(
        || "another process".to_owned(),
        |process| format!("process {process}"),
    )
}
