//! Reads the source of a restore, and describes it.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use humantime::format_duration;

use crate::escape::escaped;
use crate::lockd::args::RestoreArgs;
use crate::phrases::{roughly, stamp};
use crate::saved::{self, FormatError, SavedFile};
use crate::text::counted;
use lockservice::internals::restore::{SavedState, SourceError, read_data_dirs};
use lockservice::internals::user_file::{FileError, FileKind};
use lockservice::types::UnixTime;

/// How many locks with a long lease are named.
const NAMED_LOCKS: usize = 10;

/// A state, and where it is from.
pub(super) struct Source {
    path: PathBuf,
    kind: Kind,
    /// The id of its cluster. A file of 0.16.0 has none.
    cluster: Option<String>,
    pub(super) state: SavedState,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Backup,
    Export,
    /// The most up-to-date of so many directories.
    DataDir(usize),
}

/// Why the sources cannot be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error(transparent)]
    DataDir(#[from] SourceError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error("cannot restore from {}: {source}; use another source", .path.display())]
    Format { path: PathBuf, source: FormatError },
    #[error(
        "{} is not a directory: name either one file, or data directories. --dry-run shows the \
         date of each",
        .0.display()
    )]
    Several(PathBuf),
}

impl Source {
    pub(super) fn read(paths: &[PathBuf]) -> Result<Self, ReadError> {
        let (first, others) = paths.split_first().expect("clap requires a source");
        match paths.iter().find(|path| !path.is_dir()) {
            Some(file) if others.is_empty() => Self::read_file(file),
            Some(file) => Err(ReadError::Several(file.clone())),
            None => {
                let (path, state) = read_data_dirs(first, others)?;
                Ok(Self {
                    path: path.to_owned(),
                    kind: Kind::DataDir(paths.len()),
                    cluster: state.cluster().map(|it| it.to_string()),
                    state,
                })
            }
        }
    }

    fn read_file(path: &Path) -> Result<Self, ReadError> {
        let (path, text) = saved::read_text(FileKind::BACKUP, path)?;
        let invalid = |source| ReadError::Format {
            path: path.to_owned(),
            source,
        };
        let file = SavedFile::parse(&text).map_err(invalid)?;
        // The text would take a third as much memory as the state.
        drop(text);
        Ok(Self {
            path: path.to_owned(),
            kind: file.backup.as_ref().map_or(Kind::Export, |_| Kind::Backup),
            cluster: file.cluster.clone(),
            state: file.into_state().map_err(invalid)?,
        })
    }

    /// Returns lines for people.
    pub(super) fn describe(&self, args: &RestoreArgs, now: SystemTime) -> String {
        let path = self.path.display().to_string();
        let kind = match self.kind {
            Kind::Backup => "a backup",
            Kind::Export => "an export",
            Kind::DataDir(1) => "a data directory",
            Kind::DataDir(all) => &format!("the most up to date of {all} data directories"),
        };
        let cluster = self.cluster.as_deref();
        let cluster = cluster.map_or_default(|it| format!(" of cluster {}", escaped(it)));
        let contents = self.state.contents();
        let records = counted(contents.records, "record");
        let has = if self.kind == Kind::Export {
            format!("{records}. An export has no unowned or retained locks, and no token")
        } else {
            format!(
                "{records}, {} and {}. No token is above {}",
                counted(contents.unowned, "unowned lock"),
                counted(contents.retained, "retained lock"),
                self.state.highest_token(),
            )
        };
        let path = escaped(&path);
        let date = self.describe_date(now);
        let leases = self.describe_leases(args);
        let expired = self.describe_expired(args, now);
        format!("{path} is {kind}{cluster}.\n{date}.\nIt has {has}.\n{expired}{leases}")
    }

    /// A clock that is ahead drops records, and their jobs run again.
    fn describe_expired(&self, args: &RestoreArgs, now: SystemTime) -> String {
        let start = now + args.wait.unwrap_or_default();
        let expired = self.state.expired(start.into());
        if expired.records + expired.retained == 0 {
            return String::new();
        }
        format!(
            "Of these, {} and {} will have expired by this machine's clock, which shows {}. They \
             are not restored, so check that clock.\n",
            counted(expired.records, "record"),
            counted(expired.retained, "retained lock"),
            stamp(now),
        )
    }

    fn describe_date(&self, now: SystemTime) -> String {
        let Some(date) = self.state.date().map(UnixTime::time) else {
            return "No client has ever changed it".to_owned();
        };
        let age = match now.duration_since(date) {
            Ok(age) => format!("{} ago", roughly(age)),
            Err(ahead) => format!("{} ahead of this clock", roughly(ahead.duration())),
        };
        let event = match self.kind {
            Kind::Backup | Kind::Export => "was taken",
            Kind::DataDir(_) => "last changed",
        };
        format!("It {event} on {}, {age}", stamp(date))
    }

    fn describe_leases(&self, args: &RestoreArgs) -> String {
        if matches!(self.kind, Kind::Backup | Kind::Export) {
            let note = "A file shows no holders, so --wait or --pause must also cover each ticket.";
            return format!("{note}\n");
        }
        let mut leases: Vec<_> = self.state.leases().collect();
        let Some(longest) = leases.iter().map(|(_, lease)| *lease).max() else {
            return String::new();
        };
        let mut text = format!(
            "Sessions hold {}, with leases of up to {}.\n",
            counted(leases.len() as u64, "lock"),
            format_duration(longest)
        );
        let outlasts = |lease: &Duration| args.wait.is_some_and(|wait| *lease > wait);
        leases.retain(|(name, lease)| outlasts(lease) && !args.pause.contains(name));
        for (name, lease) in leases.iter().take(NAMED_LOCKS) {
            let name = escaped(name.as_str());
            let lease = format_duration(*lease);
            writeln!(text, "`{name}` stays retained for its lease of {lease}.")
                .expect("a string takes it");
        }
        if let Some(more @ 1..) = leases.len().checked_sub(NAMED_LOCKS) {
            writeln!(text, "So do {more} more.").expect("a string takes it");
        }
        text
    }
}
