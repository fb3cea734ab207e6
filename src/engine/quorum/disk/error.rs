//! The errors of the data directory: the file, the problem, and what the operator can do.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::io::Errno;

use super::names::is_own;

/// Why the data directory cannot be used. None of these errors passes by itself, so the server must
/// stop.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{}{}", self.problem(), self.advice())]
pub(crate) enum DiskError {
    /// The system returned an error. Data that was being written may be there or not.
    Io {
        action: &'static str,
        path: PathBuf,
        source: Arc<io::Error>,
    },
    /// Durable data cannot be read.
    Damaged {
        path: PathBuf,
        offset: u64,
        what: &'static str,
    },
    /// A durable file is gone.
    Missing { path: PathBuf },
    /// Other users can reach the directory.
    Exposed { path: PathBuf, is_new: bool },
    /// Another server runs in the directory.
    InUse { path: PathBuf, process: Option<u32> },
    /// Another version wrote the directory.
    OtherFormat { path: PathBuf, format: u32 },
    /// A directory without a member has a file that is not of a server.
    Foreign { path: PathBuf },
    /// A restore has begun to fill the directory, or its server has found that another cluster
    /// serves.
    Unfinished { path: PathBuf },
    /// The directory that a restore is to fill has the data of a member.
    HasData { path: PathBuf },
    /// The directory that a restore is to fill is not its user's.
    OtherOwner { path: PathBuf },
}

/// What to do with a server that lost durable data.
const REPLACE: &str = "if a majority of the members runs, remove this server from the cluster, \
                       empty its data directory, and add it again as a new one. If no majority is \
                       left, keep all data, and see `lockd restore --help`";

impl DiskError {
    /// Adds the action and the file to an error of the system.
    pub(super) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io {
            action,
            path: path.to_owned(),
            source: Arc::new(source),
        }
    }

    /// Names the file of an error from reading it by another path.
    pub(super) fn of_file(mut self, file: PathBuf) -> Self {
        if let Self::Io { path, .. } | Self::Damaged { path, .. } = &mut self {
            *path = file;
        }
        self
    }

    /// What is wrong, without the advice for a server.
    pub(crate) fn problem(&self) -> String {
        match self {
            Self::Io {
                action,
                path,
                source,
            } => format!("cannot {action} {}: {source}", path.display()),
            Self::Damaged { path, offset, what } => {
                format!("{} is damaged at byte {offset}: {what}", path.display())
            }
            Self::Missing { path } => format!("{} is missing", path.display()),
            Self::Exposed { path, .. } => format!("other users have access to {}", path.display()),
            Self::InUse { path, process } => {
                format!("{} is in use by {}", path.display(), user(*process))
            }
            Self::OtherFormat { path, format } => format!(
                "{} has format {format}, which this version cannot read",
                path.display()
            ),
            Self::Foreign { path } => {
                format!("unexpected file in the data directory: {}", path.display())
            }
            Self::Unfinished { path } => {
                let path = path.display();
                format!("a restore has not finished in {path}, or has met a cluster that serves")
            }
            Self::HasData { path } => format!("{} has the data of a member", path.display()),
            Self::OtherOwner { path } => format!("another user owns {}", path.display()),
        }
    }

    fn advice(&self) -> String {
        let advice = match self {
            Self::Io { path, source, .. } => return io_advice(path, source).to_owned(),
            Self::Damaged { .. } => REPLACE,
            Self::Missing { .. } => &format!("put it back, or else, {REPLACE}"),
            Self::Exposed { path, is_new } => &restriction(path, *is_new),
            Self::InUse { .. } => "stop it, or give this server another directory",
            Self::OtherFormat { .. } => "start it with the `lockd` that wrote it",
            Self::Foreign { .. } => {
                "move it away if this server is new. The directory holds no member: if you \
                 expected one, correct its path"
            }
            Self::Unfinished { .. } => {
                "if the other servers have a cluster, even one that is down now, empty the \
                 directory, and add this server to it. Otherwise wait for `lockd restore`, or \
                 repeat it if it has stopped"
            }
            Self::OtherOwner { .. } => {
                "run the restore as the server's user, who must own that directory and its files"
            }
            Self::HasData { .. } => {
                "a restore needs an empty data directory. If an earlier restore has filled it, \
                 start the server. Otherwise stop the server, and move its files to another \
                 directory, which can then be a source"
            }
        };
        format!("; {advice}")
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

fn io_advice(path: &Path, error: &io::Error) -> &'static str {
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
