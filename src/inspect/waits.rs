//! The wait-for graph: from the holders of a lock to the locks that their sessions wait for, and so
//! on.
//!
//! The servers know sessions, but not their tasks. A session that holds one lock and waits for
//! another may do so in two tasks, and one of them may continue. So a reported deadlock is certain
//! only if each session holds and waits in a single task. A session that waits for a lock which it
//! holds itself counts as several tasks that take turns, not as a deadlock. The exception is a
//! session that shares the lock and waits for it exclusively.
//!
//! A session waits for those that run inside it, as the holder of a lock waits for its command. So
//! the outer session waits for everything that the inner one waits for. If the inner one waits for
//! a lock of the outer one, the outer one waits for itself.
//!
//! A listing is not atomic, so a deadlock in it may never have existed. But a lock with the same
//! token in two inspections was held all the time between them. So a second inspection of the same
//! locks confirms a cycle.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::cycle::{CycleEdge, WaitMap};
use super::deadlocked::Deadlocked;
use crate::service::{LockInfo, QueueEntryInfo};
use crate::types::{LockName, SessionId};

/// Explains why a lock is unavailable: the part of the wait-for graph that starts at the lock.
///
/// [`Clerk::wait_graph`](crate::Clerk::wait_graph) creates it, and repeats its inspection until a
/// cycle is confirmed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WaitGraph {
    locks: Vec<LockInfo>,
    waits: Vec<Wait>,
    cycle: Vec<CycleEdge>,
    /// The locks whose holders and waiters make the cycle a deadlock.
    deadlock_set: BTreeSet<LockName>,
    is_truncated: bool,
}

/// A holder of a lock that waits for another lock, itself or through a session inside it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Wait {
    /// Its queue entry at the lock that it waits for.
    pub who: QueueEntryInfo,
    /// The lock that it holds, or that its outer session holds.
    pub holds: LockName,
    /// The outer session that holds the lock; `None` if it holds the lock itself.
    pub inside: Option<SessionId>,
    /// The lock that it waits for.
    pub waits_for: LockName,
    /// Its position in the queue, from 1.
    pub position: usize,
}

impl WaitGraph {
    /// Builds the wait-for graph of `name` from all held locks.
    #[must_use]
    pub fn new(locks: &[LockInfo], name: &LockName) -> Self {
        let map = WaitMap::new(locks);
        let mut graph = Self {
            locks: Vec::new(),
            waits: Vec::new(),
            cycle: Vec::new(),
            deadlock_set: BTreeSet::new(),
            is_truncated: false,
        };
        graph.follow(name, &map);
        // An omitted waiter of any lock may be a holder in the graph.
        let has_holder = graph.locks.iter().any(|it| it.holders().next().is_some());
        graph.is_truncated = graph.locks.iter().any(LockInfo::may_omit_holders)
            || has_holder && locks.iter().any(|lock| lock.omitted_waiters() > 0);
        let seen: Vec<_> = graph.locks.iter().collect();
        let deadlocked = Deadlocked::among(&seen);
        let cycles = map.cycles(map.lock(name), &deadlocked);
        graph.cycle = cycles.into_iter().next().unwrap_or_default();
        graph.deadlock_set = map.deadlock_set(&graph.cycle, &deadlocked);
        graph
    }

    fn follow(&mut self, name: &LockName, map: &WaitMap<'_>) {
        let mut next = VecDeque::from([name]);
        let mut locks_seen = BTreeSet::from([name]);
        let mut sessions_seen = BTreeSet::new();
        let mut waits_seen = BTreeSet::new();
        while let Some(name) = next.pop_front() {
            let Some(lock) = map.lock(name) else {
                self.locks.push(free(name));
                continue;
            };
            self.locks.push(lock.clone());
            let holders = lock.holders().filter(|holder| !holder.is_left);
            let sessions = holders.map(|holder| holder.session);
            for session in sessions.filter(|it| sessions_seen.insert(*it)) {
                for (waits_for, position, who) in map.waits(session) {
                    if !waits_seen.insert((*waits_for, *position)) {
                        continue;
                    }
                    self.waits.push(Wait {
                        who: (*who).clone(),
                        holds: name.clone(),
                        inside: (who.session != session).then_some(session),
                        waits_for: (*waits_for).clone(),
                        position: *position,
                    });
                    if locks_seen.insert(waits_for) {
                        next.push_back(waits_for);
                    }
                }
            }
        }
    }

    /// The lock, those that its holders wait for, and so on.
    #[must_use]
    pub fn locks(&self) -> &[LockInfo] {
        &self.locks
    }

    /// The waits of these locks' holders, and of sessions that run inside them. Each is listed
    /// once, at the first of these locks.
    #[must_use]
    pub fn waits(&self) -> &[Wait] {
        &self.waits
    }

    /// The cycle of the deadlock; empty without one. Each session waits for a lock that the next
    /// one holds, or whose holder the next one runs inside. The last session waits for the first.
    #[must_use]
    pub fn cycle(&self) -> &[CycleEdge] {
        &self.cycle
    }

    /// Whether the lock is unavailable because of a possible deadlock.
    ///
    /// It is certain only if each session of the cycle holds and waits in the same task. Tasks that
    /// share a clerk can form a cycle although every holder is making progress.
    #[must_use]
    pub const fn is_deadlock(&self) -> bool {
        !self.cycle.is_empty()
    }

    /// Whether a lock has too many holders or waiters to list, so that a cycle may have been
    /// missed.
    #[must_use]
    pub const fn is_truncated(&self) -> bool {
        self.is_truncated
    }

    /// The locks to inspect again for [`stands`](Self::stands). Empty without a deadlock.
    pub fn deadlock_set(&self) -> impl Iterator<Item = &LockName> {
        self.deadlock_set.iter()
    }

    /// Whether a later inspection of the [deadlock set](Self::deadlock_set) confirms the deadlock.
    /// True if there is none.
    #[must_use]
    #[doc(alias = "is_confirmed_by")]
    pub fn stands(&self, later: &[LockInfo]) -> bool {
        let before: BTreeMap<_, _> = self.locks.iter().map(|it| (&it.name, it)).collect();
        let as_before =
            |lock: &LockInfo| without_new_entries(lock, before.get(&lock.name).copied());
        let both: BTreeMap<_, _> = later.iter().map(|it| (&it.name, as_before(it))).collect();
        let deadlocked = Deadlocked::among(&both.values().collect::<Vec<_>>());
        self.cycle.iter().all(|edge| {
            let lock = both.get(&edge.waits_for);
            let mut holders = lock.into_iter().flat_map(LockInfo::holders);
            deadlocked.keeps_out(edge.who.session, &edge.waits_for)
                && holders.any(|holder| holder.token == edge.held_by.token)
        })
    }

    /// Removes a cycle that a later inspection did not confirm.
    #[must_use]
    pub fn without_cycle(self) -> Self {
        Self {
            cycle: Vec::new(),
            deadlock_set: BTreeSet::new(),
            ..self
        }
    }
}

/// Finds the possible deadlocks among `locks`, and returns the cycle of each. No session is in two
/// of the cycles.
///
/// As a listing is not atomic, a cycle counts only if a later listing has the same one.
#[must_use]
pub fn deadlocks(locks: &[LockInfo]) -> Vec<Vec<CycleEdge>> {
    let map = WaitMap::new(locks);
    let deadlocked = Deadlocked::among(&locks.iter().collect::<Vec<_>>());
    map.cycles(locks, &deadlocked)
}

fn without_new_entries(lock: &LockInfo, before: Option<&LockInfo>) -> LockInfo {
    let before = before.map_or(&[][..], |before| &before.entries);
    let mut lock = lock.clone();
    lock.entries.retain(|entry| {
        let mut before = before.iter();
        before.any(|it| (it.session, it.token) == (entry.session, entry.token))
    });
    lock
}

fn free(name: &LockName) -> LockInfo {
    LockInfo {
        name: name.clone(),
        is_unowned: false,
        entries: Vec::new(),
        waiters: 0,
    }
}
