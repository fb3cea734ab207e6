//! Reads queue entries for watches. Unlike a listing, a scan leaves out no entry of a long queue.

use super::listing::by_name;
use super::locks::{Entry, unowned};
use super::queue_entry::{Ordinal, QueueEntry};
use super::{Machine, Touched};
use crate::config::{LOCKS_LISTED, MAX_SHOWN_BYTES};
use crate::service::{Detailed, EntryState, ScanCursor, Scope, Update};
use crate::types::LockName;

impl Machine {
    /// The current state of what a command has touched.
    pub(crate) fn update(&self, name: LockName, touched: Touched) -> Update {
        let (ordinal, state) = match touched {
            Touched::Unowned => {
                let held = self.locks.entry(&name).and_then(unowned);
                (Update::UNOWNED, held.map(|_| EntryState::Unowned))
            }
            Touched::Holder(ordinal) | Touched::Waiter(ordinal) => {
                let entry = self.locks.entry_at(&name, ordinal);
                (ordinal, entry.and_then(|entry| self.entry_state(&entry)))
            }
        };
        Update {
            name,
            ticket: ordinal,
            state: state.unwrap_or(EntryState::Absent),
        }
    }

    /// The number of holders of the lock `name`.
    pub(crate) fn holders_of(&self, name: &LockName) -> usize {
        let owned = self.locks.entry(name).and_then(Option::as_deref);
        owned.map_or(0, |owned| owned.holders().len())
    }

    /// Returns a page of the entries in `scope`, and where the next one begins. The page ends early
    /// after a visit to [`LOCKS_LISTED`] locks.
    ///
    /// It omits the entries made since the scan has `begun`: the journal has them, and a scan that
    /// followed a growing queue would never end.
    pub(crate) fn scan(
        &self,
        scope: &Scope,
        from: ScanCursor,
        begun: Ordinal,
    ) -> (Vec<Update>, Option<ScanCursor>) {
        let ScanCursor {
            mut shard,
            mut entry,
        } = from;
        let mut page = Vec::new();
        let mut bytes = 0;
        let mut visited = 0;
        while visited < LOCKS_LISTED {
            let locks = match (scope, self.locks.shard(shard as usize)) {
                (Scope::Holders(name), _) if shard == 0 => {
                    Vec::from_iter(self.locks.entry(name).map(|lock| (name, lock)))
                }
                (Scope::Prefix { .. }, Some(locks)) => {
                    visited += locks.len();
                    let is_next = |name| entry.as_ref().is_none_or(|(next, _)| name >= next);
                    let rest = locks
                        .iter()
                        .filter(|(name, _)| scope.includes(name) && is_next(*name));
                    rest.collect()
                }
                _ => return (page, None),
            };
            for (name, lock) in by_name(locks) {
                let first = match &entry {
                    Some((next, _)) if name < next => continue,
                    Some((next, ordinal)) if name == next => *ordinal,
                    _ => Update::UNOWNED,
                };
                let entries = self.entries_from(scope, name, lock, first);
                for update in entries.take_while(|update| update.ticket < begun) {
                    bytes += update.max_encoded_bytes();
                    if bytes > MAX_SHOWN_BYTES {
                        let entry = Some((update.name, update.ticket));
                        return (page, Some(ScanCursor { shard, entry }));
                    }
                    page.push(update);
                }
            }
            shard += 1;
            entry = None;
        }
        (page, Some(ScanCursor { shard, entry }))
    }

    fn entries_from(
        &self,
        scope: &Scope,
        name: &LockName,
        lock: &Entry,
        first: Ordinal,
    ) -> impl Iterator<Item = Update> {
        let is_unowned = first == Update::UNOWNED && unowned(lock).is_some();
        let held = is_unowned.then_some((Update::UNOWNED, EntryState::Unowned));
        let entries = lock.iter().flat_map(move |owned| owned.entries(first));
        let entries = entries
            .take_while(|(_, entry)| scope.has_waiters() || entry.grant.is_some())
            .filter_map(|(ordinal, entry)| Some((ordinal, self.entry_state(&entry)?)));
        held.into_iter()
            .chain(entries)
            .map(|(ordinal, state)| Update {
                name: name.clone(),
                ticket: ordinal,
                state,
            })
    }

    fn entry_state(&self, entry: &QueueEntry) -> Option<EntryState> {
        let info = self.entry_info(entry)?;
        Some(EntryState::Owned(Box::new(Detailed(info))))
    }
}
