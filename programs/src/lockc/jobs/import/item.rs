//! Puts one lock or record back, unless it is present.
//!
//! Only a *retained* holder counts as present. An import that was killed may still have a grant
//! that ends with its lease, and the next import must not rely on that one.

use std::cell::Cell;
use std::fmt;
use std::time::{Duration, Instant};

use super::present::Present;
use crate::records::Success;
use crate::saved::{Saved, SavedLocks};
use lockservice::clerk::{Clerk, Error};
use lockservice::inspect::QueueEntryInfo;
use lockservice::internals::restore::SavedHolder;
use lockservice::internals::service::Window;
use lockservice::types::{LockName, Retention};

/// By how much two imports of one file may differ about the end of a retention, as both round its
/// time up, and cut it to the longest retention.
const TOLERANCE: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Copy)]
pub(super) enum Item<'a> {
    Unowned(&'a LockName),
    Retained {
        name: &'a LockName,
        holders: &'a [SavedHolder],
        /// When the holders had the time left that they state.
        read_at: Instant,
    },
    Record(&'a Saved),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Imported,
    Present,
    Expired,
    /// Other holders leave no room in the lock, or another lock has the record's name.
    InUse,
    Denied,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Imported => "imported",
            Self::Present => "already present",
            Self::Expired => "expired",
            Self::InUse => "in use",
            Self::Denied => "denied",
        })
    }
}

impl<'a> Item<'a> {
    /// Returns the unowned locks, and then the retained ones.
    pub(super) fn locks(locks: &'a SavedLocks, read_at: Instant) -> impl Iterator<Item = Self> {
        let retained = locks.retained.iter();
        let retained = retained.map(move |(name, holders)| Self::Retained {
            name,
            holders,
            read_at,
        });
        locks.unowned.iter().map(Self::Unowned).chain(retained)
    }

    pub(super) const fn name(self) -> &'a LockName {
        match self {
            Self::Unowned(name) | Self::Retained { name, .. } => name,
            Self::Record(saved) => &saved.success.record,
        }
    }

    pub(super) const fn kind(self) -> &'static str {
        match self {
            Self::Unowned(_) => "unowned lock",
            Self::Retained { .. } => "retained lock",
            Self::Record(_) => "record",
        }
    }

    /// Its name, if it is a record that has not expired.
    pub(super) fn live_record(self) -> Option<&'a LockName> {
        matches!(self, Self::Record(saved) if saved.lifetime.is_some()).then(|| self.name())
    }

    /// A record tells `window` how long the servers take to answer.
    pub(super) async fn restore(
        self,
        clerk: &Clerk,
        present: &Present,
        window: &Cell<Window>,
    ) -> Result<Outcome, Error> {
        match self {
            Self::Unowned(name) => restore_unowned(clerk, name).await,
            Self::Retained {
                name,
                holders,
                read_at,
            } => restore_retained(clerk, name, holders, read_at).await,
            Self::Record(saved) => restore_record(clerk, saved, present, window).await,
        }
    }
}

/// An unowned lock does not tell who took it, so any one of that name counts as present.
async fn restore_unowned(clerk: &Clerk, name: &LockName) -> Result<Outcome, Error> {
    Ok(if clerk.lock(name).await? {
        Outcome::Imported
    } else if clerk.show(name).await?.is_unowned {
        Outcome::Present
    } else {
        Outcome::InUse
    })
}

async fn restore_retained(
    clerk: &Clerk,
    name: &LockName,
    holders: &[SavedHolder],
    read_at: Instant,
) -> Result<Outcome, Error> {
    let time_left = |saved: &SavedHolder| {
        let left = saved.left.saturating_sub(read_at.elapsed());
        Retention::new(left.min(Retention::MAX))
            .ok()
            .filter(|it| !it.is_zero())
    };
    if !holders.iter().any(|it| time_left(it).is_some()) {
        return Ok(Outcome::Expired);
    }
    // An entry stands for at most one saved holder: the longest that it fits, as those come first.
    let mut entries = clerk.show(name).await?.entries;
    let mut outcome = Outcome::Expired;
    for saved in holders {
        let Some(left) = time_left(saved) else {
            continue;
        };
        if let Some(at) = entries.iter().position(|it| stands_for(it, saved, left)) {
            entries.swap_remove(at);
            if outcome == Outcome::Expired {
                outcome = Outcome::Present;
            }
            continue;
        }
        let attributes = saved.attributes.clone();
        let holder = saved.session_name.clone();
        let restored = clerk.restore_retained(name, saved.mode, attributes, left, holder);
        if !restored.await? {
            return Ok(Outcome::InUse);
        }
        outcome = Outcome::Imported;
    }
    Ok(outcome)
}

/// Whether `entry` is the saved holder itself, or an earlier import of it.
fn stands_for(entry: &QueueEntryInfo, saved: &SavedHolder, left: Retention) -> bool {
    let is_original = entry.since == Some(saved.since);
    let lasts = |time: Duration| is_original || time + TOLERANCE >= left.duration();
    entry.retained_for.is_some_and(lasts)
        && entry.name == saved.session_name
        && entry.mode == saved.mode
        && entry.weight == saved.attributes.weight.get()
        && entry.value == saved.attributes.value
}

async fn restore_record(
    clerk: &Clerk,
    saved: &Saved,
    present: &Present,
    window: &Cell<Window>,
) -> Result<Outcome, Error> {
    let Saved { success, lifetime } = saved;
    let Some(lifetime) = *lifetime else {
        return Ok(Outcome::Expired);
    };
    // A restored backup may have the record of an earlier success for the same key.
    if present.last_success(&success.record) >= Some(success.at) {
        return Ok(Outcome::Present);
    }
    // Another import, or the job itself, may have added the record since the listing.
    let in_flight = window.get().size();
    let asked = tokio::time::Instant::now();
    let is_held = clerk.is_name_held(&success.record).await?;
    window.update(|it| it.after(in_flight, asked.elapsed()));
    if is_held {
        let lock = clerk.show(&success.record).await?;
        if Success::retained(&lock).any(|it| it.at >= success.at) {
            return Ok(Outcome::Present);
        }
    }
    let restored = clerk.restore_record(&success.record, lifetime, success.import_name());
    Ok(if restored.await? {
        Outcome::Imported
    } else {
        Outcome::InUse
    })
}
