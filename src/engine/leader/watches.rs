//! Watches: the scopes that clients follow, each with a journal of updates and its waiting
//! requests.
//!
//! Changes to a lock that nobody watches are not recorded. The leader keeps nothing for a client
//! between requests, so a slow client delays nobody: it finds that the journal has moved on.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::time::Duration;

use super::deadlines::Deadlines;
use super::journal::Journal;
use super::{Now, PendingRequest, PlanContext};
use crate::config::Limits;
use crate::machine::{Machine, Touched};
use crate::service::{Answer, Refusal, Request, Resource, Scope, Updates, WatchRequest};
use crate::types::{LockName, LockPatterns};

/// How long a journal outlives the last request for it. 30 s: a client may pause that long without
/// missing changes.
pub(super) const LINGER: Duration = Duration::from_secs(30);

/// The memory for all journals, and again for all scopes and waiting requests, in bytes. 16 MiB:
/// some 40,000 updates, and 30,000 observers of one lock.
const MAX_BYTES: usize = 16 * 1024 * 1024;

/// The memory of an update in a journal beyond its size on the wire, in bytes.
const RECORD_BYTES: usize = 288;

/// The memory of a scope or a waiting request beyond its text, in bytes.
const WATCH_BYTES: usize = 512;

/// All watches at a leader. `T` is where the answer to a request goes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Watches<T> {
    feeds: BTreeMap<FeedId, Feed<T>>,
    by_prefix: BTreeMap<Vec<u8>, Vec<FeedId>>,
    expiries: Deadlines<FeedId>,
    /// When each waiting request is due, with its feed and number.
    holds: Deadlines<(FeedId, u64)>,
    /// The feeds that have updates for waiting requests.
    woken: BTreeSet<FeedId>,
    /// The feed and the size of every record, the oldest first.
    records: VecDeque<(FeedId, usize)>,
    record_bytes: usize,
    watch_bytes: usize,
    max_bytes: usize,
    /// The number of the last feed or waiting request.
    last_number: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct FeedId(u64);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Feed<T> {
    scope: Scope,
    journal: Journal,
    expires: Now,
    waiting: BTreeMap<u64, (Now, PendingRequest<T>)>,
}

/// Where and until when a request is to wait.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Hold {
    feed: FeedId,
    due: Now,
}

/// What to do with a request.
pub(super) enum Watched {
    Answer(Updates),
    Hold(Hold),
}

impl<T> Watches<T> {
    pub(super) const fn new() -> Self {
        Self {
            feeds: BTreeMap::new(),
            by_prefix: BTreeMap::new(),
            expiries: Deadlines::new(),
            holds: Deadlines::new(),
            woken: BTreeSet::new(),
            records: VecDeque::new(),
            record_bytes: 0,
            watch_bytes: 0,
            max_bytes: MAX_BYTES,
            last_number: 0,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.feeds.is_empty()
    }

    pub(super) fn plan(
        &mut self,
        context: PlanContext<'_>,
        request: &WatchRequest,
    ) -> Result<Watched, Refusal> {
        self.max_bytes = max_bytes(context.limits);
        self.make_room(2 * watch_bytes(&request.scope))?;
        let feed = self.open(context, &request.scope);
        let updates = self.feeds[&feed].journal.read(context.machine, request);
        if request.hold.is_zero() || updates.cursor.scan.is_some() || !updates.page.is_empty() {
            return Ok(Watched::Answer(updates));
        }
        let due = context.now.after(request.hold.min(WatchRequest::MAX_HOLD));
        Ok(Watched::Hold(Hold { feed, due }))
    }

    /// Closes the least recently used feeds until `bytes` are free, but none with waiting requests.
    fn make_room(&mut self, bytes: usize) -> Result<(), Refusal> {
        while self.watch_bytes + bytes > self.max_bytes {
            let oldest = self.expiries.first();
            let idle = oldest.filter(|id| self.feeds[id].waiting.is_empty());
            self.close(idle.ok_or(Refusal::Overloaded(Resource::Calls))?);
        }
        Ok(())
    }

    /// Finds or creates the feed of a scope, and renews it.
    fn open(&mut self, context: PlanContext<'_>, scope: &Scope) -> FeedId {
        let ids = self.by_prefix.entry(scope.prefix().into()).or_default();
        let known = ids.iter().find(|id| self.feeds[id].scope == *scope);
        let id = known.copied().unwrap_or(FeedId(self.last_number + 1));
        let expires = context.now.after(LINGER);
        let feed = self.feeds.entry(id).or_insert_with(|| {
            ids.push(id);
            self.last_number += 1;
            self.watch_bytes += watch_bytes(scope);
            Feed {
                scope: scope.clone(),
                journal: Journal::new(context.machine, context.view, scope),
                expires,
                waiting: BTreeMap::new(),
            }
        });
        self.expiries.remove(feed.expires, id);
        self.expiries.insert(expires, id);
        feed.expires = expires;
        id
    }

    fn close(&mut self, id: FeedId) {
        let Some(feed) = self.feeds.remove(&id) else {
            return;
        };
        self.expiries.remove(feed.expires, id);
        self.watch_bytes -= watch_bytes(&feed.scope);
        let prefix = feed.scope.prefix().as_bytes();
        if let Some(ids) = self.by_prefix.get_mut(prefix) {
            ids.retain(|other| *other != id);
            if ids.is_empty() {
                self.by_prefix.remove(prefix);
            }
        }
    }

    pub(super) fn hold(&mut self, hold: Hold, pending: PendingRequest<T>) {
        let feed = self.feeds.get_mut(&hold.feed).expect("it was just planned");
        self.last_number += 1;
        self.watch_bytes += watch_bytes(&feed.scope);
        self.holds.insert(hold.due, (hold.feed, self.last_number));
        feed.waiting.insert(self.last_number, (hold.due, pending));
    }

    /// Records what the last command of `machine` has touched.
    pub(super) fn record(&mut self, machine: &Machine, name: &LockName, touched: Touched) {
        let mut update = None;
        for id in prefixes_of(&self.by_prefix, name.as_str().as_bytes()).flatten() {
            let feed = self.feeds.get_mut(id).expect("only open feeds are indexed");
            let is_waiter = matches!(touched, Touched::Waiter(_));
            if !feed.scope.includes(name) || (is_waiter && !feed.scope.has_waiters()) {
                continue;
            }
            let update =
                update.get_or_insert_with(|| machine.update(name.clone(), touched).frozen());
            let bytes = RECORD_BYTES + update.max_encoded_bytes();
            feed.journal.push(machine.op(), update.clone());
            self.records.push_back((*id, bytes));
            self.record_bytes += bytes;
            if !feed.waiting.is_empty() {
                self.woken.insert(*id);
            }
        }
        while self.record_bytes > self.max_bytes
            && let Some((id, bytes)) = self.records.pop_front()
        {
            self.record_bytes -= bytes;
            if let Some(feed) = self.feeds.get_mut(&id) {
                feed.journal.drop_oldest();
            }
        }
    }

    /// Removes a request for which there are updates, and returns it with its answer.
    pub(super) fn pop_woken(&mut self, machine: &Machine) -> Option<(PendingRequest<T>, Answer)> {
        loop {
            let id = *self.woken.first()?;
            let feed = self.feeds.get(&id);
            if let Some(number) = feed.and_then(|feed| feed.waiting.keys().next()) {
                return self.answer(machine, id, *number);
            }
            self.woken.remove(&id);
        }
    }

    /// Removes a request that has waited long enough, and returns it with its answer. After the
    /// last one, closes the feeds that have expired.
    pub(super) fn pop_due(
        &mut self,
        now: Now,
        machine: &Machine,
    ) -> Option<(PendingRequest<T>, Answer)> {
        if let Some((id, number)) = self.holds.pop(now) {
            return self.answer(machine, id, number);
        }
        while let Some(id) = self.expiries.pop(now) {
            self.close(id);
        }
        None
    }

    fn answer(
        &mut self,
        machine: &Machine,
        id: FeedId,
        number: u64,
    ) -> Option<(PendingRequest<T>, Answer)> {
        let feed = self.feeds.get_mut(&id)?;
        let (due, pending) = feed.waiting.remove(&number)?;
        self.holds.remove(due, (id, number));
        self.watch_bytes -= watch_bytes(&feed.scope);
        let Request::Watch(request) = &pending.request else {
            unreachable!("only a watch is planned as a hold");
        };
        let updates = feed.journal.read(machine, request);
        Some((pending, Answer::Updates(updates.into())))
    }

    pub(super) fn next_due(&self) -> Option<Now> {
        let due = [self.holds.next(), self.expiries.next()];
        due.into_iter().flatten().min()
    }

    pub(super) fn into_waiting(self) -> impl Iterator<Item = PendingRequest<T>> {
        let waiting = self.feeds.into_values().flat_map(|feed| feed.waiting);
        waiting.map(|(_, (_, pending))| pending)
    }
}

fn max_bytes(limits: &Limits) -> usize {
    let share = limits.memory.and_then(|all| usize::try_from(all / 64).ok());
    share.map_or(MAX_BYTES, |share| share.clamp(MAX_BYTES / 64, MAX_BYTES))
}

fn watch_bytes(scope: &Scope) -> usize {
    let visible = match scope {
        Scope::Prefix { visible, .. } => {
            visible.as_ref().map_or(0, LockPatterns::max_encoded_bytes)
        }
        Scope::Holders(_) => 0,
    };
    WATCH_BYTES + 2 * (scope.prefix().len() + visible)
}

/// The values whose keys are prefixes of `name`. Each step finds one or shortens the name to what
/// it shares with its predecessor, so unrelated keys are not visited.
fn prefixes_of<'a, V>(
    map: &'a BTreeMap<Vec<u8>, V>,
    name: &'a [u8],
) -> impl Iterator<Item = &'a V> {
    let mut upper = Bound::Included(name);
    std::iter::from_fn(move || {
        loop {
            let (key, value) = map
                .range::<[u8], _>((Bound::Unbounded, upper))
                .next_back()?;
            let shared = key.iter().zip(name).take_while(|(a, b)| a == b).count();
            if shared == key.len() {
                upper = Bound::Excluded(&name[..shared]);
                return Some(value);
            }
            upper = Bound::Included(&name[..shared]);
        }
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    impl<T> Watches<T> {
        /// Asserts that no table has an entry, except `records`, which has a limit of its own.
        pub(in crate::engine::leader) fn assert_idle(&self) {
            assert!(self.feeds.is_empty() && self.by_prefix.is_empty() && self.woken.is_empty());
            assert_eq!((self.next_due(), self.watch_bytes), (None, 0));
        }
    }

    proptest! {
        #[test]
        fn the_index_finds_exactly_the_prefixes_of_a_name(
            keys in prop::collection::btree_set("[aéè]{0,4}", 0..20),
            name in "[aéè]{1,5}",
        ) {
            let map = keys.iter().map(|key| (key.clone().into_bytes(), key)).collect();
            let found: Vec<_> = prefixes_of(&map, name.as_bytes()).copied().collect();
            let expected = keys.iter().rev().filter(|key| name.starts_with(*key));
            prop_assert_eq!(found, expected.collect::<Vec<_>>());
        }
    }
}
