//! `lockc backup`, and the complete listing that it shares with `lockc jobs export`.

use std::fs::File;
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use clap::Args;

use super::lazy_client::{Failure, LazyClient};
use super::print;
use super::survey::{Wait, survey};
use crate::exit::{Exit, complain};
use crate::records::Success;
use crate::saved::{self, Backup};
use lockservice::clerk::{Clerk, Denial, Error, Unavailable};
use lockservice::inspect::LockInfo;
use lockservice::internals::user_file::FileKind;
use lockservice::types::Token;

const EXAMPLES: &str = "\
Examples:
  lockc backup \"backup-$(date +%s).json\"
  lockc backup - | gzip > backup.json.gz

Keep the earlier backups: after the servers have lost their state, a backup
succeeds too, and has nothing. `lockd restore` brings a cluster back from one.";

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

/// Returns the text of a backup. The token and the date are read last, so that neither is too low.
async fn take(client: &mut LazyClient) -> Result<String, Failure> {
    let locks = list_all(&client.clerk().await?, "").await?;
    let backup = Backup::of(&locks, highest_token(client).await?);
    let records: Vec<_> = locks.iter().flat_map(Success::retained).collect();
    Ok(saved::format(
        &records,
        Some(&backup),
        SystemTime::now().into(),
    ))
}

async fn highest_token(client: &LazyClient) -> Result<Token, Failure> {
    let reports = survey(&client.cluster, client.timeout, Wait::Briefly).await;
    let tokens = reports
        .into_iter()
        .filter_map(|it| it.status.ok()?.highest_token);
    tokens.max().ok_or(Failure::NotSeen(client.timeout))
}

/// Lists the locks with `prefix`, or fails if the access policy may have hidden one.
pub(super) async fn list_all(clerk: &Clerk, prefix: &str) -> Result<Vec<LockInfo>, Failure> {
    check_sees_all(clerk, prefix).await?;
    let locks = clerk.list(prefix).await?;
    // The policy may have been reloaded, or another server may have taken over.
    check_sees_all(clerk, prefix).await?;
    let is_retained = |lock: &LockInfo| lock.holders().any(|it| it.retained_for.is_some());
    for lock in locks
        .iter()
        .filter(|it| it.may_omit_holders() && is_retained(it))
    {
        let name = &lock.name;
        let warning = format!("warning: `{name}` has too many holders to save them all");
        complain("lockc", &warning);
    }
    Ok(locks)
}

/// Looks at the name `PREFIX*`. No rule of a policy has a `*` before its end, so only one that
/// includes every name with the prefix allows that.
async fn check_sees_all(clerk: &Clerk, prefix: &str) -> Result<(), Failure> {
    let pattern = format!("{prefix}*");
    let Err(error) = clerk.show(&pattern).await.map_err(Error::from) else {
        return Ok(());
    };
    Err(match error.unavailable() {
        Some(Unavailable::Denied(Denial::Lacks(_))) => Failure::PartialView(pattern),
        _ => Failure::Clerk(error),
    })
}

/// Replaces a file durably, so that a failure or a crash leaves the old one. Only the owner may
/// read the new one.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    // A rename would replace a link or a device, and not write to it.
    let path = match path.canonicalize() {
        Ok(existing) if existing.is_file() => existing,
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
