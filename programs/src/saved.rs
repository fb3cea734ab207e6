//! The files of saved state: those of `lockc jobs export`, `lockc backup` and `lockc ls --json`.
//!
//! Each is one JSON object, so a file that is cut off anywhere is invalid. A backup is an export
//! with more fields, which include its version and a checksum.

mod backup;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::stdin;
use std::path::Path;

use serde::{Deserialize, Serialize};

pub(crate) use self::backup::{Backup, SavedLocks};
use self::backup::{Retained, VERSION};
use crate::records::Success;
use lockservice::internals::record::split;
use lockservice::internals::restore::{HolderConflict, SavedHolder, SavedState, saved_time_left};
use lockservice::internals::types::Lifetime;
use lockservice::internals::user_file::{FileError, FileKind};
use lockservice::types::{ClientAddress, ClusterId, LockName, SessionName, Token, UnixTime};

/// Tokens stay below this number, up to which JSON parsers are exact.
const TOKEN_LIMIT: u64 = 1 << 53;

const EXPECTED: &str =
    "expected the output of `lockc jobs export`, `lockc backup` or `lockc ls --json`";

/// Why a file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    #[error("the file is empty")]
    Empty,
    #[error("the file is cut off")]
    CutOff,
    #[error("{EXPECTED}")]
    Unknown,
    #[error("{0}; {EXPECTED}")]
    Json(serde_json::Error),
    #[error("the record `{0}` must have {1}")]
    Record(LockName, &'static str),
    #[error("the backup has version {0}, and this release reads only version {VERSION}")]
    Version(u64),
    #[error("the backup is damaged, or was edited: its contents do not match its checksum")]
    Damaged,
    #[error("a listing has no date, so only `lockc jobs import` takes it")]
    Undated,
    #[error(transparent)]
    Conflict(#[from] HolderConflict),
}

/// The contents of a file.
#[derive(Debug)]
pub struct SavedFile {
    /// A listing has none.
    date: Option<UnixTime>,
    /// The id of the servers' cluster, if the file names it. The checksum does not cover it.
    pub(crate) cluster: Option<String>,
    records: Vec<Success>,
    pub(crate) backup: Option<Backup>,
}

/// A record to put back.
#[derive(Debug, PartialEq, Eq)]
pub struct Saved {
    pub(crate) success: Success,
    /// The time that it has left; `None` if it has expired since the export.
    pub(crate) lifetime: Option<Lifetime>,
}

/// The only field that every later version keeps.
#[derive(Deserialize)]
#[serde(expecting = "an object")]
struct Versioned {
    version: Option<u64>,
}

#[derive(Deserialize)]
struct File {
    exported_at: Option<u64>,
    cluster: Option<String>,
    records: Option<Vec<Success>>,
    locks: Option<Vec<ListedLock>>,
    /// The listings of the HTTP APIs look like that of `lockc ls`, but may be incomplete.
    #[serde(default)]
    truncated: bool,
    highest_token: Option<u64>,
    earlier_clock: Option<u64>,
    checksum: Option<String>,
    unowned: Option<Vec<LockName>>,
    retained: Option<Vec<Retained>>,
}

#[derive(Deserialize)]
struct ListedLock {
    name: LockName,
    holders: Vec<ListedHolder>,
}

#[derive(Deserialize)]
struct ListedHolder {
    since: u64,
    session_name: Option<SessionName>,
    address: Option<ClientAddress>,
    retained_seconds: Option<u64>,
}

/// Formats an export or a backup, with a line for each lock.
pub(crate) fn format(
    records: &[Success],
    backup: Option<&Backup>,
    cluster: ClusterId,
    now: UnixTime,
) -> String {
    let mut text = format!("{{\"exported_at\":{},\"cluster\":\"{cluster}\"", now.0);
    if let Some(backup) = backup {
        write!(
            text,
            ",\"version\":{VERSION},\"highest_token\":{},\"checksum\":\"{}\"",
            backup.highest_token,
            backup.checksum(now, records)
        )
        .expect("a string takes it");
        if let Some(UnixTime(clock)) = backup.earlier_clock {
            write!(text, ",\"earlier_clock\":{clock}").expect("a string takes it");
        }
        push_list(&mut text, "unowned", &backup.unowned);
        push_list(&mut text, "retained", &backup.retained);
    }
    push_list(&mut text, "records", records);
    text + "}"
}

fn push_list(text: &mut String, key: &str, items: &[impl Serialize]) {
    text.extend([",\"", key, "\":["]);
    let mut separator = "\n";
    for item in items {
        let json = serde_json::to_string(item).expect("text and numbers are JSON");
        text.extend([separator, &json]);
        separator = ",\n";
    }
    text.push_str("\n]");
}

/// Returns the cluster that the text of a backup or an export names, and checks nothing else.
pub(crate) fn cluster_of(text: &str) -> Option<ClusterId> {
    #[derive(Deserialize)]
    struct Named {
        cluster: String,
    }
    let Named { cluster } = serde_json::from_str(text).ok()?;
    u64::from_str_radix(&cluster, 16).ok().map(ClusterId)
}

/// Reads a file, or stdin for `-`. Returns what messages call it, and its text.
pub(crate) fn read_text(kind: FileKind, path: &Path) -> Result<(&Path, String), FileError> {
    if path.as_os_str() == "-" {
        let path = Path::new("stdin");
        return Ok((path, kind.read_text_from(stdin(), path)?));
    }
    Ok((path, kind.read_text(path)?))
}

impl SavedFile {
    /// Checks a whole file.
    pub fn parse(text: &str) -> Result<Self, FormatError> {
        let (file, checksum) = Self::parse_unchecked(text)?;
        let date = file.date.unwrap_or_default();
        let expected = file
            .backup
            .as_ref()
            .map(|it| it.checksum(date, &file.records));
        if checksum != expected {
            return Err(FormatError::Damaged);
        }
        Ok(file)
    }

    /// Checks all of a file but its checksum, which it returns.
    pub fn parse_unchecked(text: &str) -> Result<(Self, Option<String>), FormatError> {
        let invalid = |error: serde_json::Error| match error.is_eof() {
            true if text.trim().is_empty() => FormatError::Empty,
            true => FormatError::CutOff,
            false => FormatError::Json(error),
        };
        let Versioned { version } = serde_json::from_str(text).map_err(invalid)?;
        if let Some(other) = version.filter(|it| *it != VERSION) {
            return Err(FormatError::Version(other));
        }
        let file: File = serde_json::from_str(text).map_err(invalid)?;
        let (date, records) = match (file.exported_at, file.records, file.locks) {
            _ if file.truncated => return Err(FormatError::CutOff),
            (Some(at), Some(records), None) => (Some(UnixTime(at)), records),
            (None, None, Some(locks)) => (None, locks.into_iter().flat_map(listed).collect()),
            _ => return Err(FormatError::Unknown),
        };
        let backup = match (version, file.highest_token, file.unowned, file.retained) {
            (None, None, None, None) => None,
            (Some(_), Some(token @ ..TOKEN_LIMIT), Some(unowned), Some(retained)) => Some(Backup {
                highest_token: Token::new(token),
                earlier_clock: file.earlier_clock.map(UnixTime),
                unowned,
                retained,
            }),
            _ => return Err(FormatError::Damaged),
        };
        let saved = Self {
            date,
            cluster: file.cluster,
            records,
            backup,
        };
        Ok((saved, file.checksum))
    }

    /// Takes the locks out of a backup, with the time that they have left at `now`.
    pub(crate) fn take_locks(&mut self, now: UnixTime) -> SavedLocks {
        let age = self.age(now);
        let locks = self.backup.take().map(|it| it.into_locks(age));
        locks.unwrap_or_default()
    }

    /// In seconds. A listing has no date, and a record that ends late does less harm than one that
    /// ends early.
    fn age(&self, now: UnixTime) -> u64 {
        self.date.map_or(0, |date| now.0.saturating_sub(date.0))
    }

    /// Returns the records by name, with the time that they have left at `now`.
    pub fn into_records(self, now: UnixTime) -> Result<Vec<Saved>, FormatError> {
        let age = self.age(now);
        let saved = self.records.into_iter().map(|it| Saved::new(it, age));
        Ok(merged(saved.collect::<Result<_, _>>()?))
    }

    /// Returns the state at the file's date.
    pub fn into_state(self) -> Result<SavedState, FormatError> {
        let date = self.date.ok_or(FormatError::Undated)?;
        let backup = self
            .backup
            .unwrap_or_else(|| Backup::of(&[], Token::new(0)));
        let mut state = SavedState::new(date, backup.highest_token);
        state.set_earlier_clock(backup.earlier_clock);
        for name in backup.unowned {
            state.add_unowned(name)?;
        }
        for holder in backup.retained {
            state.add_retained(holder.into())?;
        }
        for record in self.records {
            let Saved { success, lifetime } = Saved::new(record, 0)?;
            let lifetime = lifetime.expect("without an age, no record has expired");
            state.add_retained(SavedHolder {
                session_name: success.session_name,
                address: success.address,
                ..SavedHolder::of_record(success.record, UnixTime(success.at), lifetime)
            })?;
        }
        Ok(state)
    }
}

fn listed(ListedLock { name, holders }: ListedLock) -> impl Iterator<Item = Success> {
    holders.into_iter().filter_map(move |holder| {
        Success::of_grant(Success {
            record: name.clone(),
            at: holder.since,
            session_name: holder.session_name,
            address: holder.address,
            retained_seconds: Some(holder.retained_seconds?),
            token: None,
        })
    })
}

/// Gives a record with several holders the last of their successes, and the longest lifetime.
fn merged(mut all: Vec<Saved>) -> Vec<Saved> {
    all.sort_by_key(|it| it.success.at);
    let mut by_name = BTreeMap::<LockName, Saved>::new();
    for mut saved in all {
        let earlier = by_name.get(&saved.success.record);
        saved.lifetime = saved.lifetime.max(earlier.and_then(|it| it.lifetime));
        by_name.insert(saved.success.record.clone(), saved);
    }
    by_name.into_values().collect()
}

impl Saved {
    /// `age` is that of the file, in seconds.
    fn new(success: Success, age: u64) -> Result<Self, FormatError> {
        let lacks = |what| Err(FormatError::Record(success.record.clone(), what));
        if split(&success.record).is_none() {
            return lacks("a name such as NAME/.once/KEY");
        }
        if UnixTime::from(UnixTime(success.at).time()).0 != success.at {
            return lacks("a time in seconds since 1970");
        }
        let lifetime = match success.retained_seconds {
            None => return lacks("`retained_seconds`"),
            Some(left) if left >= Lifetime::FOREVER.duration().as_secs() => Some(Lifetime::FOREVER),
            Some(left) => {
                let left = saved_time_left(left, age);
                Lifetime::new(left.min(Lifetime::LONGEST.duration()))
            }
        };
        Ok(Self { success, lifetime })
    }
}
