//! The record of a job's success: its name, and the retained lock that stores it.
//!
//! Every client and server builds and reads records here. All releases must agree on both, or a
//! job would run once for each release.

use std::time::Duration;

use serde::Serialize;

#[cfg(feature = "server")]
use super::Pause;
use super::{AcquireAttributes, LockMode};
#[cfg(feature = "server")]
use crate::types::Token;
use crate::types::{Lifetime, LockName, LockValue, Retention, SessionName, UnixTime};

/// What both infixes begin with.
const INFIX: &str = "/.once";
/// What follows the name of a job in the name of a key's record.
const KEY_INFIX: &str = "/.once/";
/// What follows the name of a job in the name of a period's record.
const PERIOD_INFIX: &str = "/.once-per/";

/// How the session of an imported record is named: this text, the time, and who ran the job.
const IMPORTED: &str = "imported success of ";
const BY: &str = " by ";

/// How often a waiter reads a record within its retention. 4: two reads in a row may fail.
const READS_IN_RETENTION: u32 = 4;

/// The lock whose retention says that a job has succeeded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// It begins with the job's name, so that a prefix in an access policy covers both.
    pub name: LockName,
    /// How long it is kept.
    pub lifetime: Lifetime,
    /// The first second of the period, as Unix time.
    pub period: Option<u64>,
}

impl Record {
    /// The longest time between two reads by a candidate that waits for the job's lock.
    pub(crate) fn read_interval(&self) -> Duration {
        // The lifetime is capped at a day, because another candidate may record its success with
        // a shorter one.
        self.lifetime.min(Lifetime::DAY).duration() / READS_IN_RETENTION
    }
}

/// What a job has succeeded for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum KeyOrPeriod {
    /// A key that the job's starter has chosen.
    Key {
        /// It is not empty.
        key: String,
    },
    /// One of equal periods.
    Period {
        /// Its start, in seconds since 1970.
        period: u64,
        /// Its length.
        period_seconds: u64,
    },
}

impl KeyOrPeriod {
    /// The name of this record of `job`. It may be too long for a lock.
    pub(crate) fn name(&self, job: &str) -> String {
        match self {
            Self::Key { key } => format!("{job}{KEY_INFIX}{key}"),
            Self::Period {
                period,
                period_seconds,
            } => format!("{job}{PERIOD_INFIX}{period_seconds}s/{period}"),
        }
    }

    /// What `record` says that `job` has succeeded for; none if it is no record of that job.
    #[must_use]
    pub fn of(record: &LockName, job: &str) -> Option<Self> {
        let suffix = record.as_str().strip_prefix(job)?;
        if let Some(key) = suffix.strip_prefix(KEY_INFIX) {
            return (!key.is_empty()).then(|| Self::Key { key: key.into() });
        }
        let (length, start) = suffix.strip_prefix(PERIOD_INFIX)?.split_once("s/")?;
        Some(Self::Period {
            period: start.parse().ok()?,
            period_seconds: length.parse().ok()?,
        })
    }
}

/// Splits the name of a record into its job and the rest. If a name or a key contains `/.once/`,
/// several jobs share the record, and this returns the one with the shortest name.
#[must_use]
pub fn split(record: &LockName) -> Option<(&str, KeyOrPeriod)> {
    let mut jobs = possible_jobs(record).filter(|job| !job.is_empty());
    jobs.find_map(|job| Some((job, KeyOrPeriod::of(record, job)?)))
}

/// What precedes each infix in `name`, the shortest first.
///
/// The servers treat a name like a record's if it has any, whatever follows: it may state a long
/// lifetime, and use the reserve of records. Their stored states depend on that.
pub fn possible_jobs(name: &LockName) -> impl Iterator<Item = &str> {
    let name = name.as_str();
    let parts = name.match_indices(INFIX).map(|(at, _)| name.split_at(at));
    let has_infix = |rest: &str| rest.starts_with(KEY_INFIX) || rest.starts_with(PERIOD_INFIX);
    parts.filter_map(move |(job, rest)| has_infix(rest).then_some(job))
}

/// The lifetime that a retained lock states, or else a day. None if its name has no infix, unless
/// it is a pause without an end.
#[cfg(feature = "server")]
pub(crate) fn stated_lifetime(name: &LockName, value: Option<&LockValue>) -> Option<Lifetime> {
    if possible_jobs(name).next().is_none() {
        let pause = Pause::parse(value?)?;
        return pause.is_endless.then_some(Lifetime::FOREVER);
    }
    Some(value.and_then(Lifetime::parse).unwrap_or(Lifetime::DAY))
}

/// The name of the session that imports a success. An import makes a new grant, so only that name
/// tells when the job succeeded, and who ran it.
#[must_use]
pub fn import_name(at: UnixTime, by: Option<&str>) -> SessionName {
    let mut name = format!("{IMPORTED}{}", humantime::format_rfc3339_seconds(at.time()));
    if let Some(by) = by {
        name.extend([BY, by]);
    }
    name.truncate(name.floor_char_boundary(SessionName::MAX_BYTES));
    SessionName::new(name).expect("it is neither empty nor too long")
}

/// Reads what [`import_name`] has written.
#[must_use]
pub fn parse_import_name(name: &SessionName) -> Option<(UnixTime, &str)> {
    let rest = name.as_str().strip_prefix(IMPORTED)?;
    let (at, by) = rest.split_once(BY).unwrap_or((rest, ""));
    Some((humantime::parse_rfc3339(at).ok()?.into(), by))
}

/// Orders the successes of a job by their grants. The token of an import says nothing.
#[cfg(feature = "server")]
pub(crate) fn recency(since: UnixTime, token: Token, holder: Option<&SessionName>) -> Recency {
    let imported = holder.and_then(parse_import_name);
    imported.map_or((since, Some(token)), |(at, _)| (at, None))
}

#[cfg(feature = "server")]
pub(crate) type Recency = (UnixTime, Option<Token>);

/// What the records of a series are for. A schedule has times with milliseconds as its keys.
#[cfg(feature = "server")]
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Occasions {
    Keys,
    Times,
    Periods,
}

/// Returns the series of a record, whose newest member stands for all in a table of jobs. That is
/// its job with the longest name, so all records of a series belong to the same jobs.
#[cfg(feature = "server")]
pub(crate) fn series(record: &LockName) -> Option<(&str, Occasions)> {
    let is_time = |key: &str| {
        let time = humantime::parse_rfc3339(key);
        time.is_ok_and(|it| humantime::format_rfc3339_millis(it).to_string() == key)
    };
    let job = possible_jobs(record).last().filter(|it| !it.is_empty())?;
    let occasions = match KeyOrPeriod::of(record, job)? {
        KeyOrPeriod::Key { key } if is_time(&key) => Occasions::Times,
        KeyOrPeriod::Key { .. } => Occasions::Keys,
        KeyOrPeriod::Period { .. } => Occasions::Periods,
    };
    Some((job, occasions))
}

/// The common beginning of the names of all records of `job`.
#[must_use]
pub fn prefix_of(job: &str) -> String {
    format!("{job}{INFIX}")
}

/// The beginnings of the names of its records for keys, and for periods.
#[must_use]
pub fn prefixes_of(job: &str) -> [String; 2] {
    [KEY_INFIX, PERIOD_INFIX].map(|infix| format!("{job}{infix}"))
}

/// How a record is stored: a holder acquires its name with this mode and these attributes, and
/// retains it.
#[derive(Debug, Clone)]
pub(crate) struct StoredRecord {
    pub(crate) mode: LockMode,
    pub(crate) attributes: AcquireAttributes,
    pub(crate) retention: Retention,
}

impl StoredRecord {
    pub(crate) fn new(lifetime: Lifetime) -> Self {
        let value = lifetime.value().map(LockValue::new);
        let retention = Retention::new(lifetime.retention(lifetime.duration()));
        Self {
            mode: LockMode::Shared,
            attributes: AcquireAttributes {
                value: value.map(|it| it.expect("a lifetime has few digits")),
                ..AcquireAttributes::default()
            },
            retention: retention.expect("it is capped at a day"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_listed_under_the_shortest_job_and_its_name_is_built_as_it_is_read() {
        for (record, job) in [
            ("a/b/.once/2031-04-05T01:00:00.000Z", Some("a/b")),
            ("a/.once-per/5s/10", Some("a")),
            ("a/.once/k/.once-per/5s/10", Some("a")),
            ("a/.once-per/5s/10/.once/k", Some("a/.once-per/5s/10")),
            ("/.once/.once/k", Some("/.once")),
            ("a/.once/", None),
            ("a/.oncer/k", None),
            ("a/.once-per/week", None),
        ] {
            let name = record.parse().expect("a name");
            let found = split(&name);
            assert_eq!(found.as_ref().map(|it| it.0), job, "{record}");
            assert!(found.is_none_or(|(job, rest)| rest.name(job) == record));
        }
    }

    /// Releases must agree on these values, as they are stored.
    #[test]
    #[cfg(feature = "server")]
    fn a_record_states_a_lifetime_above_a_day_in_its_value() {
        let read = |name: &str, value: Option<&str>| {
            let value = value.map(|it| LockValue::new(it).expect("a value"));
            stated_lifetime(&name.parse().expect("a name"), value.as_ref())
        };
        let longer = Lifetime::new(Duration::from_secs(86_401)).expect("a lifetime");
        for (lifetime, value) in [
            (Lifetime::DAY, None),
            (longer, Some("remember=86401s")),
            (Lifetime::LONGEST, Some("remember=316224000s")),
            (Lifetime::FOREVER, Some("remember=forever")),
        ] {
            let stored = StoredRecord::new(lifetime).attributes.value;
            assert_eq!(stored.as_ref().map(LockValue::as_str), value);
            for name in ["job/.once/key", "job/.once-per/1s/7", "job/.once-per/week"] {
                assert_eq!(read(name, value), Some(lifetime));
            }
            assert_eq!(read("job/.oncer", value), None);
        }
        for value in ["", "remember=0s", "remember=9", "remember=316224001s"] {
            assert_eq!(read("job/.once/key", Some(value)), Some(Lifetime::DAY));
        }
    }
}
