//! What a backup has beyond an export, and the checksum of a backup.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

use crate::records::Success;
use lockservice::inspect::{LockInfo, LockMode};
use lockservice::internals::record::split;
use lockservice::internals::restore::{SavedHolder, saved_time_left};
use lockservice::internals::service::AcquireAttributes;
use lockservice::types::{ClientAddress, LockName, LockValue, SessionName, Token, UnixTime};

/// The version of the backups that this release writes, and the newest that it reads.
pub(super) const VERSION: u64 = 1;

/// The state of the servers, apart from their records.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Backup {
    pub(crate) highest_token: Token,
    /// The clock that was behind the file's date, if one was. The checksum does not cover it.
    pub(crate) earlier_clock: Option<UnixTime>,
    pub(crate) unowned: Vec<LockName>,
    pub(crate) retained: Vec<Retained>,
}

/// The locks of a backup, for an import.
#[derive(Debug, Default)]
pub(crate) struct SavedLocks {
    pub(crate) unowned: Vec<LockName>,
    /// The holders of each retained lock, the longest first. An expired one has no time left.
    pub(crate) retained: BTreeMap<LockName, Vec<SavedHolder>>,
}

/// A holder of a retained lock that is no record. Its JSON is a line of a backup, which later
/// releases must read.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Retained {
    name: LockName,
    mode: Mode,
    weight: NonZeroU32,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<LockValue>,
    /// In seconds since 1970.
    since: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    session_name: Option<SessionName>,
    #[serde(skip_serializing_if = "Option::is_none")]
    address: Option<ClientAddress>,
    /// Rounded down.
    #[serde(rename = "retained_seconds")]
    seconds_left: u64,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Mode {
    Exclusive,
    Shared,
    Permits(NonZeroU32),
}

impl Backup {
    /// Keeps what outlasts the sessions of `locks`. `reported` is a server's highest token.
    pub(crate) fn of(locks: &[LockInfo], reported: Token) -> Self {
        let holders = locks.iter().flat_map(LockInfo::holders);
        let unowned = locks.iter().filter(|lock| lock.is_unowned);
        let others = locks.iter().filter(|lock| split(&lock.name).is_none());
        Self {
            highest_token: holders.filter_map(|it| it.token).fold(reported, Token::max),
            earlier_clock: None,
            unowned: unowned.map(|lock| lock.name.clone()).collect(),
            retained: others.flat_map(Retained::holders_of).collect(),
        }
    }

    /// `age` is that of the file, in seconds.
    pub(super) fn into_locks(self, age: u64) -> SavedLocks {
        let mut retained = BTreeMap::<_, Vec<_>>::new();
        for saved in self.retained {
            let holder = SavedHolder {
                left: saved_time_left(saved.seconds_left, age),
                ..saved.into()
            };
            retained
                .entry(holder.name.clone())
                .or_default()
                .push(holder);
        }
        for holders in retained.values_mut() {
            holders.sort_by_key(|it| Reverse(it.left));
        }
        SavedLocks {
            unowned: self.unowned,
            retained,
        }
    }

    /// Hashes the compact JSON of each value, so that another layout or encoding of the file keeps
    /// its checksum.
    pub(super) fn checksum(&self, date: UnixTime, records: &[Success]) -> String {
        let mut hash = Xxh3::new();
        let values = (
            date.0,
            self.highest_token.get(),
            &self.unowned,
            &self.retained,
            records,
        );
        serde_json::to_writer(&mut hash, &values).expect("a hash takes text and numbers");
        format!("{:016x}", hash.digest())
    }
}

impl SavedLocks {
    pub(crate) fn is_empty(&self) -> bool {
        self.unowned.is_empty() && self.retained.is_empty()
    }
}

impl Retained {
    fn holders_of(lock: &LockInfo) -> impl Iterator<Item = Self> {
        lock.holders().filter_map(|holder| {
            Some(Self {
                seconds_left: holder.retained_for?.as_secs(),
                name: lock.name.clone(),
                mode: match holder.mode {
                    LockMode::Exclusive => Mode::Exclusive,
                    LockMode::Shared => Mode::Shared,
                    LockMode::Permits(permits) => Mode::Permits(permits),
                },
                weight: NonZeroU32::new(holder.weight)?,
                value: holder.value.clone(),
                since: holder.since?.0,
                session_name: holder.name.clone(),
                address: holder.address.clone(),
            })
        })
    }
}

impl From<Retained> for SavedHolder {
    fn from(saved: Retained) -> Self {
        Self {
            name: saved.name,
            mode: match saved.mode {
                Mode::Exclusive => LockMode::Exclusive,
                Mode::Shared => LockMode::Shared,
                Mode::Permits(permits) => LockMode::Permits(permits),
            },
            attributes: AcquireAttributes {
                weight: saved.weight,
                value: saved.value,
            },
            since: UnixTime(saved.since),
            session_name: saved.session_name,
            address: saved.address,
            left: saved_time_left(saved.seconds_left, 0),
        }
    }
}
