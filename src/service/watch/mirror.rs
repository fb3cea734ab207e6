//! A client's copy of the queue entries that it follows.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use xxhash_rust::xxh3::xxh3_64;

use super::{EntryState, Position, Scope, Update, Updates, WatchCursor, WatchRequest};
use crate::service::{LockInfo, QueueEntryInfo, Request};
use crate::types::{LockName, OpNumber};

/// Makes the requests for a scope, and assembles their answers. It changes in whole commands, so
/// it never shows a lock as free between a release and the grant that follows from it.
#[derive(Debug)]
pub(crate) struct Mirror {
    scope: Scope,
    cursor: Option<WatchCursor>,
    table: Table,
    /// The [`WatchCursor::scope`] under which `table` was scanned.
    table_scope: Option<u64>,
    /// The scan that will replace `table`, and the end of the journal at its last page.
    scan: Option<(Table, Position)>,
    /// Updates from the journal that do not lead to a consistent state yet.
    pending: Vec<Update>,
}

/// How a mirror has reached a new state.
#[derive(Debug)]
pub(crate) enum Progress {
    /// By these steps, which are all that happened. There may be none.
    Followed(Vec<Transition>),
    /// By a scan.
    Scanned {
        before: Vec<LockInfo>,
        /// Whether the client's rights have changed, so that a missing lock may still be held.
        is_rescoped: bool,
    },
}

/// A change of one queue entry.
#[derive(Debug)]
pub(crate) struct Transition {
    pub(crate) name: LockName,
    pub(crate) before: EntryState,
    pub(crate) after: EntryState,
}

#[derive(Debug, Default)]
struct Table(BTreeMap<(LockName, OpNumber), EntryState>);

impl Mirror {
    pub(crate) fn new(scope: Scope) -> Self {
        Self {
            scope,
            cursor: None,
            table: Table::default(),
            table_scope: None,
            scan: None,
            pending: Vec::new(),
        }
    }

    pub(crate) const fn scope(&self) -> &Scope {
        &self.scope
    }

    /// The next request. It waits up to `hold` for a change, unless a state is incomplete.
    pub(crate) fn request(&self, hold: Duration) -> Request {
        let is_complete = self.cursor.is_some() && self.scan.is_none() && self.pending.is_empty();
        Request::Watch(Box::new(WatchRequest {
            scope: self.scope.clone(),
            from: self.cursor.clone(),
            hold: if is_complete { hold } else { Duration::ZERO },
        }))
    }

    /// Takes the answer to the last request. Returns `None` if the next state needs more answers.
    pub(crate) fn apply(&mut self, updates: Updates) -> Option<Progress> {
        let next = updates.cursor.next;
        let is_scanning = updates.cursor.scan.is_some();
        let scope = updates.cursor.scope;
        let before = self.cursor.replace(updates.cursor);
        let scope_before = before.as_ref().map_or(scope, |cursor| cursor.scope);
        let was_scanning = before.is_some_and(|cursor| cursor.scan.is_some());
        let mut overtaken = None;
        if updates.is_reset {
            self.pending.clear();
            overtaken = self.scan.take().filter(|_| !was_scanning);
        }
        let page = updates.page.into_iter().map(Arc::unwrap_or_clone);
        if updates.is_reset || was_scanning {
            let (table, end) = self.scan.get_or_insert_default();
            table.extend(page);
            *end = updates.end;
        } else {
            self.pending.extend(page);
        }
        let is_behind = self.scan.as_ref().is_some_and(|(_, end)| next < *end);
        if is_scanning || is_behind || next.index > 0 {
            // With many busy locks, the journal may overflow during every scan, so that no scan
            // ever becomes consistent. A finished scan is still as accurate as a listing. That is
            // enough for a watch of a prefix, but not for an observer of one lock's holders.
            let (table, _) = overtaken.filter(|_| matches!(self.scope, Scope::Prefix { .. }))?;
            return Some(self.replace(table, scope_before));
        }
        let pending = mem::take(&mut self.pending).into_iter();
        if let Some((mut table, _)) = self.scan.take() {
            table.extend(pending);
            return Some(self.replace(table, scope));
        }
        let transitions = pending.map(|update| Transition {
            name: update.name.clone(),
            after: update.state.clone(),
            before: self.table.set(update),
        });
        Some(Progress::Followed(transitions.collect()))
    }

    fn replace(&mut self, table: Table, scope: u64) -> Progress {
        let before = self.locks();
        self.table = table;
        let is_rescoped = self
            .table_scope
            .replace(scope)
            .is_some_and(|it| it != scope);
        Progress::Scanned {
            before,
            is_rescoped,
        }
    }

    /// The held locks, in the order of their names, with all their entries in the scope.
    pub(crate) fn locks(&self) -> Vec<LockInfo> {
        let mut locks: Vec<LockInfo> = Vec::new();
        for ((name, _), state) in &self.table.0 {
            let lock = locks.pop_if(|lock| lock.name == *name);
            let mut lock = lock.unwrap_or_else(|| LockInfo {
                name: name.clone(),
                is_unowned: *state == EntryState::Unowned,
                entries: Vec::with_capacity(state.entry().iter().len()),
                waiters: 0,
            });
            lock.waiters += u64::from(state.entry().is_some_and(|it| it.token.is_none()));
            lock.entries.extend(state.entry().cloned());
            locks.push(lock);
        }
        locks
    }

    /// The holders in a [`Scope::Holders`], the oldest first.
    pub(crate) fn holders(&self) -> Vec<QueueEntryInfo> {
        let entries = self.table.0.values().filter_map(EntryState::entry);
        entries.cloned().collect()
    }

    /// Whether the lock of a [`Scope::Holders`] is held as an unowned lock.
    pub(crate) fn is_unowned(&self) -> bool {
        self.table.0.values().next() == Some(&EntryState::Unowned)
    }

    /// A hash of who holds the lock of a [`Scope::Holders`] with which value. It does not depend on
    /// the server or the time.
    pub(crate) fn version(&self) -> u64 {
        let entries = self.table.0.values().filter_map(EntryState::entry);
        let holders: Vec<_> = entries
            .map(|it| (it.token, &it.value, it.is_left))
            .collect();
        let bytes = postcard::to_vec(&(self.is_unowned(), holders));
        xxh3_64(&bytes.expect("text and numbers can be encoded"))
    }
}

impl Table {
    /// Returns the state that the update replaces.
    fn set(&mut self, update: Update) -> EntryState {
        let key = (update.name, update.ticket);
        let before = if update.state == EntryState::Absent {
            self.0.remove(&key)
        } else {
            self.0.insert(key, update.state)
        };
        before.unwrap_or(EntryState::Absent)
    }

    fn extend(&mut self, updates: impl Iterator<Item = Update>) {
        for update in updates {
            self.set(update);
        }
    }
}
