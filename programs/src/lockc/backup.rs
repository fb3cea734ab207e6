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

const EXAMPLES: &str = "\
Examples:
  lockc backup \"backup-$(date +%s).json\"
  lockc backup backup.json && gzip --force backup.json

Keep the earlier backups: after the servers have lost their state, a backup
succeeds too, and has nothing. `lockd restore FILE --dry-run` verifies one.";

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
    let text = take(&mut client).await;
    client.close().await;
    let text = match text {
        Ok(text) => text,
        Err(failure) => return failure.report(),
    };
    let path = &options.file;
    let written = if text.len() as u64 >= FileKind::BACKUP.max_bytes() {
        Err("it is larger than `lockd restore` can read".to_owned())
    } else if path.as_os_str() == "-" {
        // A reader that has gone has no backup, so that is an error too.
        print(&text).await.map_err(|error| error.to_string())
    } else {
        replace(path, &text).map_err(|error| error.to_string())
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

async fn take(client: &mut LazyClient) -> Result<String, Failure> {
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
    Ok(saved::format(&records, Some(&backup), cluster, date))
}

/// Replaces a file durably, so that a failure or a crash leaves the old one. Only the owner may
/// read the new one.
fn replace(path: &Path, text: &str) -> io::Result<()> {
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
    let directory = path.parent().unwrap_or(&path);
    let mut file = tempfile::Builder::new()
        .prefix(".lockc-backup-")
        .tempfile_in(directory)?;
    writeln!(file, "{text}")?;
    file.as_file().sync_all()?;
    file.persist(&path)?;
    File::open(directory)?.sync_all()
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
