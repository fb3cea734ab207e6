//! A bounded search for contended locks and deadlocks, for `lockc top` and the status page.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use futures::future::try_join_all;
use tokio::task::spawn_blocking;

use lockservice::inspect::{CycleEdge, LockInfo, deadlocks};
use lockservice::internals::config::MAX_ENTRIES_LISTED;
use lockservice::internals::server::SomeLocks;
use lockservice::types::LockName;

/// How many long queues to fetch. Each takes a request, and up to 32 KiB.
const MAX_QUEUES_SEARCHED: usize = 64;

/// The result of a search.
#[derive(Debug, Clone)]
pub(crate) struct Contention {
    /// The locks, sorted so that those with the most waiters come first.
    pub(crate) locks: Vec<LockInfo>,
    /// The cycle of each possible deadlock.
    pub(crate) cycles: Vec<Vec<CycleEdge>>,
    /// Whether some locks or waiters were not searched.
    pub(crate) is_truncated: bool,
}

impl Contention {
    /// Searches the locks that `list` returns. A listing has only the first few queue entries of
    /// each lock, and `show` returns more. A listing is not atomic, so a cycle counts only if it
    /// appears in two listings.
    pub(crate) async fn search<E, L, S>(
        list: impl Fn() -> L,
        show: impl Fn(LockName) -> S,
    ) -> Result<Self, E>
    where
        L: Future<Output = Result<SomeLocks, E>>,
        S: Future<Output = Result<LockInfo, E>>,
    {
        let earlier = Self::among(list().await?, &show).await?;
        if earlier.cycles.is_empty() {
            return Ok(earlier);
        }
        let mut later = Self::among(list().await?, &show).await?;
        let key = |edge: &CycleEdge| (edge.who.session, edge.held_by.token);
        let seen: BTreeSet<_> = earlier.cycles.iter().flatten().map(key).collect();
        let was_seen = |edge: &CycleEdge| seen.contains(&key(edge));
        later.cycles.retain(|cycle| cycle.iter().all(was_seen));
        later.is_truncated |= earlier.is_truncated;
        Ok(later)
    }

    async fn among<E, S>(found: SomeLocks, show: impl Fn(LockName) -> S) -> Result<Self, E>
    where
        S: Future<Output = Result<LockInfo, E>>,
    {
        let mut locks = found.locks;
        locks.sort_by_cached_key(|lock| (Reverse(lock.waiters), lock.name.clone()));
        let omits_waiters = |lock: &LockInfo| lock.omitted_waiters() > 0;
        let partial: Vec<_> = locks
            .iter_mut()
            .filter(|lock| omits_waiters(lock) || lock.holders().count() >= MAX_ENTRIES_LISTED)
            .take(MAX_QUEUES_SEARCHED)
            .collect();
        let shown: Vec<_> = partial.iter().map(|it| show(it.name.clone())).collect();
        let shown = try_join_all(shown).await?;
        for (lock, shown) in partial.into_iter().zip(shown) {
            *lock = shown;
        }
        locks.retain(LockInfo::is_held);
        // The caller's thread also answers health checks.
        let searching = spawn_blocking(move || Self {
            cycles: deadlocks(&locks),
            is_truncated: found.is_truncated || locks.iter().any(omits_waiters),
            locks,
        });
        Ok(searching.await.expect("the search does not panic"))
    }
}
