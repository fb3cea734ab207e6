//! Shows one lock, or lists all of them page by page.
//!
//! The table has no order that a listing could follow, and sorting all of it would delay all calls.
//! So a listing goes through the shards, a few at a time, and in each by name.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::iter::{from_fn, successors};

use super::Machine;
use super::locks::{Entry, unowned};
use super::owned::{Owned, Owner};
use super::queue_entry::{Holder, QueueEntry};
use crate::config::{
    LOCKS_LISTED, MAX_ENTRIES_LISTED, MAX_ENTRIES_SHOWN, MAX_NESTING, MAX_PAGE_BYTES,
    MAX_SHOWN_BYTES,
};
use crate::service::record::{Occasions, Recency, recency, series, split};
use crate::service::{Cursor, LockInfo, Page, QueueEntryInfo, Records, Search, SessionTerms};
use crate::types::{ClientId, LockName, OpNumber, SessionId, Token};

/// An upper bound of a lock's size on the wire without its name and queue entries, in bytes.
const LOCK_BYTES: usize = 16;

/// A record that is examined and left out costs about as much time as this many visits to names.
const RECORD_VISITS: usize = 8;

/// A lock of the table.
type Listed<'a> = (&'a LockName, &'a Entry);

/// A page that is being filled.
#[derive(Default)]
struct Draft<'a> {
    locks: Vec<LockInfo>,
    bytes: usize,
    visited: usize,
    /// The newest record of each series that was visited.
    newest: BTreeMap<(&'a str, Occasions), (Option<Recency>, &'a LockName)>,
}

impl Draft<'_> {
    /// Adds a lock if it fits. The first one always does.
    fn add(&mut self, lock: LockInfo) -> bool {
        self.bytes += max_encoded_bytes(&lock);
        let fits = self.bytes <= MAX_PAGE_BYTES || self.locks.is_empty();
        self.locks.extend(fits.then_some(lock));
        fits
    }

    /// Ends the page, without the records that a newer one has superseded. That one is on this
    /// page, or after `next`.
    fn end(mut self, next: Option<Cursor>) -> Page {
        if !self.newest.is_empty() {
            let newest = |lock: &LockInfo| Some(self.newest.get(&series(&lock.name)?)?.1.clone());
            let is_kept = |lock: &LockInfo| newest(lock).is_none_or(|it| it == lock.name);
            self.locks.retain(|it| !it.is_record() || is_kept(it));
        }
        let locks = self.locks;
        Page { locks, next }
    }
}

impl Machine {
    /// Returns the holders of the lock `name`, and its waiters.
    #[must_use]
    pub fn show(&self, name: &LockName) -> LockInfo {
        Self::truncated(self.info(name, self.locks.entry(name), MAX_ENTRIES_SHOWN))
    }

    /// Like `show`, but without weights and values, which the method `show` cannot carry. So
    /// more entries fit.
    #[must_use]
    pub fn show_without_attributes(&self, name: &LockName) -> LockInfo {
        let mut lock = self.info(name, self.locks.entry(name), MAX_ENTRIES_SHOWN);
        for entry in &mut lock.entries {
            entry.weight = 1;
            entry.value = None;
        }
        Self::truncated(lock)
    }

    fn truncated(mut lock: LockInfo) -> LockInfo {
        let mut room = MAX_SHOWN_BYTES;
        let fitting = lock.entries.iter().take_while(|entry| {
            let rest = room.checked_sub(entry.max_encoded_bytes());
            room = rest.unwrap_or(0);
            rest.is_some()
        });
        let fitting = fitting.count();
        lock.entries.truncate(fitting);
        lock
    }

    /// Returns the first page of `search`. The page ends early after a visit to [`LOCKS_LISTED`]
    /// locks.
    #[must_use]
    pub fn list(&self, search: &Search) -> Page {
        let mut page = Draft::default();
        let mut next = search.from.clone();
        while page.visited < LOCKS_LISTED {
            let shard = self.locks.shard(next.shard as usize);
            let Some(shard) = shard.filter(|_| next.shard < search.until) else {
                return page.end(None);
            };
            page.visited += shard.len();
            let is_next = |name| next.after.as_ref().is_none_or(|after| name > after);
            let rest = shard
                .iter()
                .filter(|(name, _)| search.includes(name) && is_next(*name));
            for (name, entry) in by_name(self.without_spare_records(rest, search, &mut page)) {
                let lock = if search.is_whole {
                    Self::truncated(self.info(name, Some(entry), MAX_ENTRIES_SHOWN))
                } else {
                    self.info(name, Some(entry), MAX_ENTRIES_LISTED)
                };
                if !page.add(lock) {
                    return page.end(Some(next));
                }
                next.after = Some(name.clone());
            }
            next = Cursor {
                shard: next.shard + 1,
                after: None,
            };
        }
        page.end(Some(next))
    }

    /// Returns the `locks` of one shard without the records that `search` does not need.
    fn without_spare_records<'a>(
        &'a self,
        locks: impl Iterator<Item = Listed<'a>>,
        search: &Search,
        page: &mut Draft<'a>,
    ) -> Vec<Listed<'a>> {
        let mut kept = Vec::new();
        let mut records = Vec::new();
        for (name, entry) in locks {
            if search.records == Records::All || !self.is_record(name, entry) {
                kept.push((name, entry));
                continue;
            }
            page.visited += RECORD_VISITS;
            if search.records == Records::Without {
                continue;
            }
            let Some(series) = series(name) else {
                kept.push((name, entry));
                continue;
            };
            let success = (self.last_success(entry), name);
            let newest = page.newest.entry(series).or_insert(success);
            if *newest <= success {
                *newest = success;
                records.push((series, (name, entry)));
            }
        }
        records.retain(|(series, (name, _))| page.newest[series].1 == *name);
        kept.extend(records.into_iter().map(|(_, record)| record));
        kept
    }

    /// See [`LockInfo::is_record`].
    fn is_record(&self, name: &LockName, entry: &Entry) -> bool {
        let is_retained = |holder: &Holder| self.retained.get(holder.grant.token).is_some();
        split(name).is_some()
            && entry.as_deref().is_some_and(|owned| {
                owned.unowned.is_none()
                    && owned.waiters() == 0
                    && owned.holders().iter().all(is_retained)
            })
    }

    fn last_success(&self, record: &Entry) -> Option<Recency> {
        let holders = record.iter().flat_map(|owned| owned.holders().iter());
        let successes = holders.map(|holder| {
            let QueueEntry { request, .. } = holder.entry();
            let owner = self.origin(request.session, Some(holder.grant.token));
            let name = owner.and_then(|(_, terms)| terms?.name.as_ref());
            recency(holder.grant.since, holder.grant.token, name)
        });
        successes.max()
    }

    /// The client and the terms of a session, also if it has left a retained grant behind.
    fn origin(
        &self,
        session: SessionId,
        grant: Option<Token>,
    ) -> Option<(ClientId, Option<&SessionTerms>)> {
        Some(match self.left_by(grant) {
            Some(Owner { client, terms }) => (*client, terms.as_deref()),
            None => (self.session(session)?.client, self.terms(session)),
        })
    }

    fn left_by(&self, grant: Option<Token>) -> Option<&Owner> {
        self.retained.get(grant?)?.left_by.as_ref()
    }

    fn info(&self, name: &LockName, entry: Option<&Entry>, most: usize) -> LockInfo {
        let owned = entry.and_then(Option::as_deref);
        let entries = owned
            .into_iter()
            .flat_map(|owned| owned.entries(OpNumber(0)));
        let entries = entries.take(most);
        let entries = entries.filter_map(|(_, queue_entry)| self.entry_info(&queue_entry));
        LockInfo {
            name: name.clone(),
            is_unowned: entry.and_then(unowned).is_some(),
            entries: entries.collect(),
            waiters: owned.map_or(0, Owned::waiters),
        }
    }

    /// The holder of the lock `name` by `token`.
    #[must_use]
    pub fn holder(&self, name: &LockName, token: Token) -> Option<QueueEntryInfo> {
        let Holder { ordinal, .. } = self.locks.holder(name, token)?;
        self.entry_info(&self.locks.entry_at(name, ordinal)?)
    }

    pub(super) fn entry_info(&self, entry: &QueueEntry) -> Option<QueueEntryInfo> {
        let session = entry.request.session;
        let token = entry.grant.map(|grant| grant.token);
        let (client, terms) = self.origin(session, token)?;
        Some(QueueEntryInfo {
            client: client.prefix(),
            session,
            mode: entry.request.mode,
            token,
            since: entry.grant.map(|grant| grant.since),
            name: terms.and_then(|terms| terms.name.clone()),
            address: terms.and_then(|terms| terms.address.clone()),
            inside: terms.map_or_else(Vec::new, |terms| self.around(session, terms)),
            retained_for: entry.grant.and_then(|it| Some(self.time_left(it.token)?.0)),
            is_left: self.left_by(token).is_some(),
            weight: entry.request.weight.get(),
            value: self.values.get(&entry.request).cloned(),
        })
    }

    /// The open sessions that `session` runs inside, the nearest first.
    #[must_use]
    pub fn ancestors(&self, session: SessionId) -> Vec<SessionId> {
        let terms = self.terms(session);
        terms.map_or_else(Vec::new, |terms| self.around(session, terms))
    }

    fn around(&self, session: SessionId, terms: &SessionTerms) -> Vec<SessionId> {
        let outer = |session: SessionId, terms: &SessionTerms| {
            // An inner session is opened after its outer session, and so has a higher id. Following
            // only lower ids rules out a cycle.
            let outer = terms.inside.filter(|outer| *outer < session)?;
            self.terms(outer).map(|terms| (outer, terms))
        };
        let all = successors(outer(session, terms), |(session, terms)| {
            outer(*session, terms)
        });
        all.map(|(session, _)| session).take(MAX_NESTING).collect()
    }
}

fn max_encoded_bytes(lock: &LockInfo) -> usize {
    let entries = lock.entries.iter().map(QueueEntryInfo::max_encoded_bytes);
    LOCK_BYTES + lock.name.as_str().len() + entries.sum::<usize>()
}

/// Returns `locks` in the order of their names. It sorts only as far as it is read, because a page
/// may take a small part of a shard.
pub(super) fn by_name(locks: Vec<Listed<'_>>) -> impl Iterator<Item = Listed<'_>> {
    let names = locks.iter().map(|(name, _)| *name);
    let mut heap: BinaryHeap<_> = names.zip(0..).map(Reverse).collect();
    from_fn(move || {
        heap.pop()
            .map(|Reverse((_, at)): Reverse<(_, usize)>| locks[at])
    })
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;
    use std::time::Duration;

    use super::*;
    use crate::service::LockMode;
    use crate::types::{ClientAddress, SessionId, SessionName, Token, UnixTime};

    #[test]
    fn the_reckoned_size_of_a_lock_and_its_queue_is_an_upper_bound() {
        let text = |bytes: usize| "x".repeat(bytes);
        let entry = QueueEntryInfo {
            client: ClientId::from_u128(u128::MAX).prefix(),
            session: SessionId(u64::MAX),
            mode: LockMode::Permits(NonZeroU32::MAX),
            token: Some(Token(u64::MAX)),
            since: Some(UnixTime(u64::MAX)),
            name: SessionName::new(text(SessionName::MAX_BYTES)).ok(),
            address: Some(ClientAddress::new(&text(ClientAddress::MAX_BYTES))),
            inside: vec![SessionId(u64::MAX); MAX_NESTING],
            retained_for: Some(Duration::MAX),
            is_left: true,
            weight: 1,
            value: None,
        };
        let bytes = postcard::to_vec(&entry).expect("it encodes").len();
        let reckoned = entry.max_encoded_bytes();
        assert!(bytes <= reckoned, "{bytes} > {reckoned}");
        let lock = LockInfo {
            name: LockName::new("q".repeat(LockName::MAX_BYTES)).expect("the longest name"),
            is_unowned: true,
            entries: vec![entry; MAX_ENTRIES_LISTED],
            waiters: u64::MAX,
        };
        let bytes = postcard::to_vec(&lock).expect("it encodes").len();
        let reckoned = max_encoded_bytes(&lock);
        assert!(bytes <= reckoned, "{bytes} > {reckoned}");
    }
}
