//! `lockc backup`.

use std::fs::File;
use std::io::{self, ErrorKind, Write as _};
use std::iter::successors;
use std::path::{Path, PathBuf};

use clap::Args;

use super::lazy_client::{Failure, LazyClient};
use super::listing::{Listing, list_all};
use super::print;
use crate::exit::{Exit, complain};
use crate::records::Success;
use crate::saved::{self, Backup};
use lockservice::internals::user_file::FileKind;
use lockservice::types::ClusterId;

const EXAMPLES: &str = "\
Examples:
  lockc backup \"backup-$(date +%s).json\"
  lockc backup backup.json

After the servers have lost their state, a backup succeeds too, and has
nothing. So if backup.json is of another cluster, it is kept as
backup.ID.json, with the id of that cluster. If you move or compress the
file, or write to stdout, keep the earlier backups yourself.

`lockd restore FILE --dry-run` verifies a backup.";

/// How many symbolic links the system follows in one path.
const MAX_LINKS: usize = 40;

/// The options of `lockc backup`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct BackupOptions {
    /// The file to write or replace; `-` for stdout
    file: PathBuf,
}

pub(super) async fn run(mut client: LazyClient, options: &BackupOptions) -> Exit {
    let taken = take(&mut client).await;
    client.close().await;
    let (text, cluster) = match taken {
        Ok(taken) => taken,
        Err(failure) => return failure.report(),
    };
    let path = &options.file;
    let written = if text.len() as u64 >= FileKind::BACKUP.max_bytes() {
        Err("it is larger than `lockd restore` can read".to_owned())
    } else if path.as_os_str() == "-" {
        // A reader that has gone has no backup, so that is an error too.
        print(&text).await.map_err(|error| error.to_string())
    } else {
        replace(path, &text, cluster).map_err(|error| error.to_string())
    };
    written.map_or_else(
        |why| {
            let path = path.display();
            complain(
                "lockc",
                &format!("cannot write the backup to {path}: {why}"),
            );
            Exit::Unwritten
        },
        |()| Exit::Yes,
    )
}

async fn take(client: &mut LazyClient) -> Result<(String, ClusterId), Failure> {
    let Listing {
        locks,
        cluster,
        date,
        earlier_clock,
        highest_token,
    } = list_all(client, "").await?;
    let backup = Backup {
        earlier_clock,
        ..Backup::of(&locks, highest_token)
    };
    let records: Vec<_> = locks.iter().flat_map(Success::retained).collect();
    let text = saved::format(&records, Some(&backup), cluster, date);
    Ok((text, cluster))
}

/// Replaces a file durably, so that a failure or a crash leaves the old one. Only the owner may
/// read the new one.
fn replace(path: &Path, text: &str, cluster: ClusterId) -> io::Result<()> {
    // A rename would replace a link or a device, and not write to it.
    let path = match path.canonicalize() {
        Ok(existing) if existing.is_file() && !is_descriptor(path) => existing,
        Err(error) if error.kind() == ErrorKind::NotFound && !path.is_symlink() => {
            std::path::absolute(path)?
        }
        Err(error) if !path.exists() => return Err(error),
        _ => {
            return Err(io::Error::other(
                "expected a regular file, or `-` for stdout",
            ));
        }
    };
    keep_if_foreign(&path, cluster)?;
    write_durably(&path, text)
}

fn write_durably(path: &Path, text: &str) -> io::Result<()> {
    let directory = path.parent().unwrap_or(path);
    let mut file = tempfile::Builder::new()
        .prefix(".lockc-backup-")
        .tempfile_in(directory)?;
    writeln!(file, "{text}")?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    File::open(directory)?.sync_all()
}

/// Copies the file at `path` if it has the state of a cluster other than `own`. After a loss, that
/// may be the last good backup.
fn keep_if_foreign(path: &Path, own: ClusterId) -> io::Result<()> {
    if File::open(path).is_err_and(|it| it.kind() == ErrorKind::PermissionDenied) {
        let path = path.display();
        let warning = format!("warning: replacing {path}, whose cluster this user may not read");
        complain("lockc", &warning);
    }
    let text = FileKind::BACKUP.read_text(path).unwrap_or_default();
    let Some(other) = saved::cluster_of(&text).filter(|it| *it != own) else {
        return Ok(());
    };
    let kept = path
        .with_extension("")
        .with_added_extension(other.to_string());
    let kept = kept.with_added_extension(path.extension().unwrap_or_default());
    // A rename could take the file that another backup has just put at `path`.
    write_durably(&kept, text.trim_end())?;
    let message = format!(
        "{} was a backup of cluster {other}, and the servers have cluster {own} now, as after a \
         loss or a restore; it is kept as {}",
        path.display(),
        kept.display()
    );
    complain("lockc", &message);
    Ok(())
}

/// Whether `path` stands for an open descriptor, as `/dev/stdout` does. The file behind it is its
/// caller's, such as a log.
fn is_descriptor(path: &Path) -> bool {
    let follow = |link: &PathBuf| Some(link.parent()?.join(link.read_link().ok()?));
    let links = successors(std::path::absolute(path).ok(), follow).take(MAX_LINKS);
    let mut directories = links.filter_map(|it| it.parent()?.canonicalize().ok());
    directories
        .any(|it| it.starts_with("/proc") && it.ends_with("fd") || it == Path::new("/dev/fd"))
}
