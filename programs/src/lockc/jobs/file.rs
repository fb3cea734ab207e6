//! The files of saved records: those of `lockc jobs export`, and of `lockc ls --json`.
//!
//! Each is one JSON object, so a file that is cut off anywhere is invalid.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;

use crate::records::{Success, split};
use lockservice::types::{ClientAddress, Lifetime, LockName, SessionName, UnixTime};

/// What an export loses by rounding down its date and the time left. A record must not end early.
const ROUNDING_SECONDS: u64 = 2;

const EXPECTED: &str = "expected the output of `lockc jobs export` or `lockc ls --json`";

/// Why a file cannot be imported.
#[derive(Debug, thiserror::Error)]
pub(super) enum FormatError {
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
}

/// A record to put back.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Saved {
    pub(super) success: Success,
    /// The time that it has left; `None` if it has expired since the export.
    pub(super) lifetime: Option<Lifetime>,
}

#[derive(Deserialize)]
#[serde(expecting = "an object")]
struct File {
    exported_at: Option<u64>,
    records: Option<Vec<Success>>,
    locks: Option<Vec<ListedLock>>,
    /// The listings of the HTTP APIs look like that of `lockc ls`, but may be incomplete.
    #[serde(default)]
    truncated: bool,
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

/// Formats an export, with a line for each success.
pub(super) fn format(successes: &[Success], now: UnixTime) -> serde_json::Result<String> {
    let mut text = format!("{{\"exported_at\":{},\"records\":[", now.0);
    let mut separator = "\n";
    for success in successes {
        text.extend([separator, &serde_json::to_string(success)?]);
        separator = ",\n";
    }
    Ok(text + "\n]}")
}

/// Checks a whole file, and returns its records by name.
pub(super) fn parse(text: &str, now: UnixTime) -> Result<Vec<Saved>, FormatError> {
    let file = match serde_json::from_str::<File>(text) {
        Ok(file) if file.truncated => return Err(FormatError::CutOff),
        Ok(file) => file,
        Err(_) if text.trim().is_empty() => return Err(FormatError::Empty),
        Err(error) if error.is_eof() => return Err(FormatError::CutOff),
        Err(error) => return Err(FormatError::Json(error)),
    };
    let (successes, age) = match (file.exported_at, file.records, file.locks) {
        (Some(at), Some(records), None) => (records, now.0.saturating_sub(at)),
        // A listing has no date. A record that ends late does less harm than one that ends early.
        (None, None, Some(locks)) => (locks.into_iter().flat_map(listed).collect(), 0),
        _ => return Err(FormatError::Unknown),
    };
    let saved = successes.into_iter().map(|it| Saved::new(it, age));
    Ok(merged(saved.collect::<Result<_, _>>()?))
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
                let left = Duration::from_secs((left + ROUNDING_SECONDS).saturating_sub(age));
                Lifetime::new(left.min(Lifetime::LONGEST.duration()))
            }
        };
        Ok(Self { success, lifetime })
    }
}
