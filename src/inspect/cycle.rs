//! Finds the cycles in a wait-for graph.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use super::deadlocked::{Deadlocked, is_in_the_way};
use crate::service::{LockInfo, QueueEntryInfo};
use crate::types::{LockName, SessionId};

/// An edge of a cycle: a waiting session, and a holder that blocks it. The session is the holder of
/// the previous edge, or runs inside that holder.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct CycleEdge {
    /// Its queue entry at the lock that it waits for.
    pub who: QueueEntryInfo,
    /// The lock that it waits for.
    pub waits_for: LockName,
    /// The holder that blocks it. On the next edge this holder waits, or a session inside it does.
    pub held_by: QueueEntryInfo,
}

/// A lock that a session waits for, its position in the queue, and its queue entry.
type Waiting<'a> = (&'a LockName, usize, &'a QueueEntryInfo);

/// All locks, and what each session waits for, itself or through sessions that run inside it.
pub(super) struct WaitMap<'a> {
    locks: BTreeMap<&'a LockName, &'a LockInfo>,
    waits: BTreeMap<SessionId, Vec<Waiting<'a>>>,
}

/// A session on the path, and the edges still to follow from it.
struct Step<'a> {
    session: SessionId,
    edges: Vec<Edge<'a>>,
    /// The edge that the path follows.
    taken: Option<Edge<'a>>,
}

#[derive(Clone, Copy)]
struct Edge<'a> {
    who: &'a QueueEntryInfo,
    waits_for: &'a LockName,
    held_by: &'a QueueEntryInfo,
}

impl<'a> WaitMap<'a> {
    pub(super) fn new(locks: &'a [LockInfo]) -> Self {
        let mut waits: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for lock in locks {
            for (position, who) in (1..).zip(lock.queue()) {
                for session in [who.session].iter().chain(&who.inside) {
                    let of_session = waits.entry(*session).or_default();
                    of_session.push((&lock.name, position, who));
                }
            }
        }
        Self {
            locks: locks.iter().map(|lock| (&lock.name, lock)).collect(),
            waits,
        }
    }

    /// Returns the lock, if it is held.
    pub(super) fn lock(&self, name: &LockName) -> Option<&'a LockInfo> {
        self.locks.get(name).copied()
    }

    /// Returns what a session waits for, itself or through sessions that run inside it.
    pub(super) fn waits(&self, session: SessionId) -> &[Waiting<'a>] {
        self.waits.get(&session).map_or(&[], Vec::as_slice)
    }

    /// Returns disjoint cycles of deadlocked sessions that the holders of `locks` lead to. It
    /// follows the edges of each session only once.
    ///
    /// A waiter also waits for the waiters ahead of it, but these wait for the same holders, so
    /// their edges are not needed.
    pub(super) fn cycles<'l>(
        &self,
        locks: impl IntoIterator<Item = &'l LockInfo>,
        deadlocked: &Deadlocked<'_>,
    ) -> Vec<Vec<CycleEdge>> {
        let mut cycles = Vec::new();
        // Each session that was visited, and its position when it joined the path.
        let mut visited = BTreeMap::new();
        for holder in locks.into_iter().flat_map(LockInfo::holders) {
            let mut path: Vec<Step<'_>> = Vec::new();
            let mut next = Some(holder.session);
            while let Some(session) = next {
                match visited.entry(session) {
                    Entry::Vacant(new) => {
                        new.insert(path.len());
                        path.push(self.step(session, deadlocked));
                    }
                    Entry::Occupied(known) => {
                        let at = *known.get();
                        if path.get(at).is_some_and(|step| step.session == session) {
                            let edges = path.drain(at..).filter_map(|step| step.taken);
                            cycles.push(edges.map(Edge::to_cycle_edge).collect());
                        }
                    }
                }
                next = advance(&mut path);
            }
        }
        cycles
    }

    fn step(&self, session: SessionId, deadlocked: &Deadlocked<'_>) -> Step<'a> {
        Step {
            session,
            edges: self.edges(session, deadlocked),
            taken: None,
        }
    }

    /// Returns the edges from a session to the deadlocked holders that block it.
    fn edges(&self, session: SessionId, deadlocked: &Deadlocked<'_>) -> Vec<Edge<'a>> {
        let mut edges = Vec::new();
        for (waits_for, _, who) in self.waits(session) {
            if !deadlocked.keeps_out(who.session, waits_for) {
                continue;
            }
            let lock = self.lock(waits_for);
            let others = lock.into_iter().flat_map(LockInfo::holders);
            let others = others.filter(|other| is_in_the_way(other, who));
            edges.extend(
                others
                    .filter(|other| deadlocked.has(other.session))
                    .map(|held_by| Edge {
                        who,
                        waits_for,
                        held_by,
                    }),
            );
        }
        edges
    }

    /// Returns the locks that the sessions of a cycle wait for, those that the blocking sessions
    /// wait for, and so on.
    pub(super) fn deadlock_set(
        &self,
        cycle: &[CycleEdge],
        deadlocked: &Deadlocked<'_>,
    ) -> BTreeSet<LockName> {
        let mut names = BTreeSet::new();
        let mut next: Vec<_> = cycle.iter().map(|edge| edge.who.session).collect();
        let mut seen: BTreeSet<_> = next.iter().copied().collect();
        while let Some(session) = next.pop() {
            for edge in self.edges(session, deadlocked) {
                names.insert(edge.waits_for.clone());
                let to = edge.held_by.session;
                if seen.insert(to) {
                    next.push(to);
                }
            }
        }
        names
    }
}

/// Takes the next edge of the last session on `path` that has one, and returns where it leads.
fn advance(path: &mut Vec<Step<'_>>) -> Option<SessionId> {
    loop {
        let step = path.last_mut()?;
        step.taken = step.edges.pop();
        if let Some(edge) = step.taken {
            return Some(edge.held_by.session);
        }
        path.pop();
    }
}

impl Edge<'_> {
    fn to_cycle_edge(self) -> CycleEdge {
        CycleEdge {
            who: self.who.clone(),
            waits_for: self.waits_for.clone(),
            held_by: self.held_by.clone(),
        }
    }
}
