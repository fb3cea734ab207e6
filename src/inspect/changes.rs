//! Finds the changes between two inspections of the locks.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::iter::repeat_n;

use crate::service::{EntryState, LockInfo, LockMode, QueueEntryInfo, Transition};
use crate::types::{LockName, SessionId, Token};

/// A change of a lock.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LockChange {
    /// The name of the lock.
    pub name: LockName,
    /// What happened.
    pub event: LockEvent,
}

/// What happened to a lock. Most variants have the queue entry concerned.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum LockEvent {
    /// A session holds the lock with a new token.
    Granted(QueueEntryInfo),
    /// A session no longer holds the lock with that token. The lock was released or broken, or the
    /// lease has ended.
    Ended(QueueEntryInfo),
    /// A session waits for the lock.
    Queued(QueueEntryInfo),
    /// A session no longer waits, and did not get the lock.
    Left(QueueEntryInfo),
    /// The unowned lock was taken.
    Locked,
    /// The unowned lock was freed.
    Unlocked,
    /// A holder has set another value. Its token stays.
    Updated(QueueEntryInfo),
}

impl LockChange {
    /// The change that a transition means, if it is one to report.
    pub(crate) fn of(transition: Transition) -> Option<Self> {
        use EntryState::{Absent, Owned, Unowned};
        let event = match (transition.before, transition.after) {
            (Absent, Unowned) => LockEvent::Locked,
            (Unowned, Absent) => LockEvent::Unlocked,
            (Absent, Owned(new)) if new.0.token.is_none() => LockEvent::Queued(new.0),
            (Absent, Owned(new)) => LockEvent::Granted(new.0),
            (Owned(old), Absent) if old.0.token.is_none() => LockEvent::Left(old.0),
            (Owned(old), Absent) => LockEvent::Ended(old.0),
            (Owned(old), Owned(new)) if old.0.token != new.0.token => LockEvent::Granted(new.0),
            (Owned(old), Owned(new)) if old.0.value != new.0.value => LockEvent::Updated(new.0),
            _ => return None,
        };
        let name = transition.name;
        Some(Self { name, event })
    }
}

impl LockEvent {
    /// Returns the event in one word, as programs print it: `granted`, `ended` and so on.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Granted(_) => "granted",
            Self::Ended(_) => "ended",
            Self::Queued(_) => "queued",
            Self::Left(_) => "left",
            Self::Locked => "locked",
            Self::Unlocked => "unlocked",
            Self::Updated(_) => "updated",
        }
    }

    /// The queue entry concerned; `None` for an unowned lock.
    #[must_use]
    pub const fn entry(&self) -> Option<&QueueEntryInfo> {
        match self {
            Self::Granted(entry)
            | Self::Ended(entry)
            | Self::Queued(entry)
            | Self::Left(entry)
            | Self::Updated(entry) => Some(entry),
            Self::Locked | Self::Unlocked => None,
        }
    }
}

/// Returns the changes from `before` to `after`, ordered by name. For each lock, grants that ended
/// come before new grants.
///
/// Both must be listings of all locks with the same prefix: a lock that is missing is free. Changes
/// that were undone between the two are not reported.
#[must_use]
pub fn changes(before: &[LockInfo], after: &[LockInfo]) -> Vec<LockChange> {
    let before = by_name(before);
    let after = by_name(after);
    let mut names: Vec<_> = before.keys().chain(after.keys()).copied().collect();
    names.sort_unstable();
    names.dedup();
    let each = |name: &LockName| {
        let events = events(before.get(name).copied(), after.get(name).copied());
        let change = |event| LockChange {
            name: name.clone(),
            event,
        };
        events.into_iter().map(change).collect::<Vec<_>>()
    };
    names.into_iter().flat_map(each).collect()
}

fn by_name(locks: &[LockInfo]) -> BTreeMap<&LockName, &LockInfo> {
    locks.iter().map(|lock| (&lock.name, lock)).collect()
}

fn events(before: Option<&LockInfo>, after: Option<&LockInfo>) -> Vec<LockEvent> {
    let was_unowned = before.is_some_and(|lock| lock.is_unowned);
    let is_unowned = after.is_some_and(|lock| lock.is_unowned);
    let ended = others(before, after).map(|entry| LockEvent::Ended(entry.clone()));
    let granted: Vec<_> = others(after, before).collect();
    let known = by_token(before);
    let updated = after.into_iter().flat_map(LockInfo::holders);
    let updated = updated
        .filter(|new| {
            known
                .get(&new.token)
                .is_some_and(|old| old.value != new.value)
        })
        .map(|entry| LockEvent::Updated(entry.clone()));
    let mut queues = Queues::new(before, after);
    for entry in &granted {
        queues.granted(entry);
    }
    let unlocked = (was_unowned && !is_unowned).then_some(LockEvent::Unlocked);
    let locked = (is_unowned && !was_unowned).then_some(LockEvent::Locked);
    let granted = granted
        .iter()
        .map(|entry| LockEvent::Granted((*entry).clone()));
    ended
        .chain(queues.left())
        .chain(unlocked)
        .chain(locked)
        .chain(updated)
        .chain(granted)
        .chain(queues.queued())
        .collect()
}

/// Returns the holders of `one` that are not holders of `other`.
fn others<'a>(
    one: Option<&'a LockInfo>,
    other: Option<&'a LockInfo>,
) -> impl Iterator<Item = &'a QueueEntryInfo> {
    let known = by_token(other);
    one.into_iter()
        .flat_map(LockInfo::holders)
        .filter(move |entry| !known.contains_key(&entry.token))
}

fn by_token(lock: Option<&LockInfo>) -> BTreeMap<Option<Token>, &QueueEntryInfo> {
    let holders = lock.into_iter().flat_map(LockInfo::holders);
    holders.map(|holder| (holder.token, holder)).collect()
}

/// How many queue entries a session has, before and after. It can have several.
#[derive(Debug, Clone)]
struct Count {
    entry: QueueEntryInfo,
    before: usize,
    after: usize,
}

struct Queues(BTreeMap<(SessionId, LockMode), Count>);

impl Queues {
    fn new(before: Option<&LockInfo>, after: Option<&LockInfo>) -> Self {
        let mut queues = Self(BTreeMap::new());
        for entry in before.into_iter().flat_map(LockInfo::queue) {
            queues.count(entry).before += 1;
        }
        for entry in after.into_iter().flat_map(LockInfo::queue) {
            queues.count(entry).after += 1;
        }
        queues
    }

    fn count(&mut self, entry: &QueueEntryInfo) -> &mut Count {
        let key = (entry.session, entry.mode);
        self.0.entry(key).or_insert_with(|| Count {
            entry: QueueEntryInfo {
                token: None,
                since: None,
                retained_for: None,
                ..entry.clone()
            },
            before: 0,
            after: 0,
        })
    }

    /// Notes that the session was granted the lock, so one of its waiters is gone.
    fn granted(&mut self, entry: &QueueEntryInfo) {
        let count = self.count(entry);
        count.before = count.before.saturating_sub(1);
    }

    fn left(&self) -> impl Iterator<Item = LockEvent> {
        self.times(LockEvent::Left, |count| {
            count.before.saturating_sub(count.after)
        })
    }

    fn queued(&self) -> impl Iterator<Item = LockEvent> {
        self.times(LockEvent::Queued, |count| {
            count.after.saturating_sub(count.before)
        })
    }

    fn times(
        &self,
        event: impl Fn(QueueEntryInfo) -> LockEvent,
        times: impl Fn(&Count) -> usize,
    ) -> impl Iterator<Item = LockEvent> {
        let counts = self.0.values();
        counts.flat_map(move |count| repeat_n(event(count.entry.clone()), times(count)))
    }
}
