//! The recent updates of one scope, which all its watchers read.

use std::collections::VecDeque;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

use crate::config::MAX_SHOWN_BYTES;
use crate::machine::Machine;
use crate::service::{Position, ScanCursor, Scope, Update, Updates, WatchCursor, WatchRequest};
use crate::types::{ClusterId, OpNumber, View};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Journal {
    /// The view in which the journal began. Later views of the same leader continue that history.
    history: (ClusterId, View),
    /// A hash of the journal's scope.
    scope: u64,
    /// The journal has every update from this position on.
    start: Position,
    records: VecDeque<(Position, Arc<Update>)>,
}

impl Journal {
    pub(super) fn new(machine: &Machine, view: View, scope: &Scope) -> Self {
        let scope = postcard::to_vec(scope).expect("text can be encoded");
        Self {
            history: (machine.cluster(), view),
            scope: xxh3_64(&scope),
            start: end(machine),
            records: VecDeque::new(),
        }
    }

    pub(super) fn push(&mut self, op: OpNumber, update: Arc<Update>) {
        let last = self.records.back();
        let next = last.map_or(self.start, |(last, _)| after(*last));
        let position = next.max(Position { op, index: 0 });
        self.records.push_back((position, update));
    }

    pub(super) fn drop_oldest(&mut self) {
        if let Some((position, _)) = self.records.pop_front() {
            self.start = after(position);
        }
        if self.records.len() < self.records.capacity() / 4 {
            self.records.shrink_to_fit();
        }
    }

    /// Answers a request with the updates that are available, without waiting.
    pub(super) fn read(&self, machine: &Machine, request: &WatchRequest) -> Updates {
        let history = self.history;
        let end = end(machine);
        let from = request.from.as_ref();
        let from = from.filter(|from| self.continues(machine, request, from));
        let mut cursor = from.cloned().unwrap_or_else(|| WatchCursor {
            history,
            scope: self.scope,
            next: end,
            scan: Some(ScanCursor::default()),
        });
        let mut page = Vec::new();
        if cursor.scan.is_none() {
            cursor.next = self.page_end(cursor.next).unwrap_or(end);
            let unread = self.since(from.map_or(end, |from| from.next));
            let unread = unread.take_while(|(position, _)| *position < cursor.next);
            page.extend(unread.map(|(_, update)| update.clone()));
        } else if let Some(scan) = cursor.scan.take_if(|_| request.hold.is_zero()) {
            let (entries, next) = machine.scan(&request.scope, scan, cursor.next.op);
            page.extend(entries.into_iter().map(Update::frozen));
            cursor.scan = next;
        }
        Updates {
            is_reset: from.is_none(),
            page,
            cursor,
            end,
        }
    }

    /// Whether a client goes on from its cursor. Otherwise it begins a new scan.
    fn continues(&self, machine: &Machine, request: &WatchRequest, from: &WatchCursor) -> bool {
        if (from.history, from.scope) != (self.history, self.scope) || from.next > end(machine) {
            return false;
        }
        // A lagging observer of a lock's holders starts a new scan if that is less to read than the
        // updates it has missed, and those do not fit into one page. A request that does not wait
        // (`hold` is zero) never skips: its client is completing a state, and must not be made to
        // start over forever.
        let skips = match &request.scope {
            Scope::Holders(name) if !request.hold.is_zero() => {
                self.since(from.next).len() > machine.holders_of(name)
                    && self.page_end(from.next).is_some()
            }
            Scope::Holders(_) | Scope::Prefix { .. } => false,
        };
        from.scan.is_some() || (from.next >= self.start && !skips)
    }

    /// The end of the page that begins at `from`; `None` if all remaining updates fit. A page ends
    /// between two commands, unless a single command fills it.
    fn page_end(&self, from: Position) -> Option<Position> {
        let (first, _) = self.since(from).next()?;
        let mut bytes = 0;
        let (excess, _) = self.since(from).find(|(_, update)| {
            bytes += update.max_encoded_bytes();
            bytes > MAX_SHOWN_BYTES
        })?;
        let index = if excess.op == first.op {
            excess.index
        } else {
            0
        };
        Some(Position { index, ..*excess })
    }

    fn since(&self, from: Position) -> impl ExactSizeIterator<Item = &(Position, Arc<Update>)> {
        let first = self.records.partition_point(|(at, _)| *at < from);
        self.records.range(first..)
    }
}

/// The position after all commands so far.
fn end(machine: &Machine) -> Position {
    let op = machine.op().next();
    Position { op, index: 0 }
}

const fn after(position: Position) -> Position {
    let index = position.index + 1;
    Position { index, ..position }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::Touched;
    use crate::types::{LockName, ServerId};

    #[test]
    fn a_journal_frees_the_memory_of_the_updates_that_it_drops() {
        let machine = Machine::default();
        let name = LockName::new("job").expect("a good name");
        let update = machine.update(name.clone(), Touched::Unowned).frozen();
        let mut journal = Journal::new(&machine, View::first(ServerId::A), &Scope::Holders(name));
        (0..100).for_each(|op| journal.push(OpNumber(op), update.clone()));
        (0..98).for_each(|_| journal.drop_oldest());
        assert!(journal.records.capacity() < 12);
    }
}
