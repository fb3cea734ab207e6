//! Finds deadlocked sessions, which cannot continue whatever the others do.
//!
//! A waiter for a permit waits for any of the holders, not for a particular one. So a cycle is not
//! a deadlock while a holder outside it can release a permit. To find the deadlocked sessions,
//! start with all waiters. Then repeatedly remove those that would get their lock if all other
//! sessions released theirs.
//!
//! A session waits for those that run inside it, and keeps its own locks meanwhile. So a deadlocked
//! session makes its outer ones deadlocked too.

use std::collections::{BTreeMap, BTreeSet};

use crate::service::{LockInfo, QueueEntryInfo};
use crate::types::{LockName, SessionId};

/// The deadlocked sessions, and the locks that they will never get.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Deadlocked<'a> {
    sessions: BTreeSet<SessionId>,
    waits: BTreeSet<(SessionId, &'a LockName)>,
}

impl<'a> Deadlocked<'a> {
    /// Finds the deadlocked waiters. `locks` must have all locks that they wait for.
    pub(super) fn among(locks: &[&'a LockInfo]) -> Self {
        let waiters = locks.iter().flat_map(|lock| lock.queue());
        let outer: BTreeMap<_, _> = waiters.map(|it| (it.session, &it.inside)).collect();
        let with_outer = |session: &SessionId| {
            let outer = outer.get(session).into_iter();
            outer.flat_map(|it| it.iter().copied()).chain([*session])
        };
        let mut deadlocked = Self::default();
        // For each session, how many of the waits are its own or those of a session inside it.
        let mut causes: BTreeMap<SessionId, usize> = BTreeMap::new();
        let mut held: BTreeMap<SessionId, Vec<usize>> = BTreeMap::new();
        for (index, lock) in locks.iter().enumerate() {
            for waiter in lock.queue() {
                if deadlocked.waits.insert((waiter.session, &lock.name)) {
                    with_outer(&waiter.session).for_each(|it| *causes.entry(it).or_default() += 1);
                }
            }
            for holder in lock.holders() {
                held.entry(holder.session).or_default().push(index);
            }
        }
        deadlocked.sessions = causes.keys().copied().collect();
        // A lock is checked again only when one of its holders turns out to continue.
        let mut unchecked: BTreeSet<_> = (0..locks.len()).collect();
        while let Some(lock) = unchecked.pop_first().map(|index| locks[index]) {
            let kept_out: BTreeSet<_> = kept_out(lock, &deadlocked.sessions).collect();
            let admitted = lock.queue().map(|it| it.session);
            let admitted = admitted
                .filter(|it| !kept_out.contains(it) && deadlocked.waits.remove(&(*it, &lock.name)));
            for session in admitted.flat_map(|it| with_outer(&it)) {
                let left = causes.entry(session).and_modify(|it| *it -= 1).or_default();
                if *left == 0 {
                    deadlocked.sessions.remove(&session);
                    unchecked.extend(held.remove(&session).into_iter().flatten());
                }
            }
        }
        deadlocked
    }

    pub(super) fn has(&self, session: SessionId) -> bool {
        self.sessions.contains(&session)
    }

    /// Whether `session` waits for the lock `name` and will never get it.
    pub(super) fn keeps_out(&self, session: SessionId, name: &LockName) -> bool {
        self.waits.contains(&(session, name))
    }
}

/// Whether a holder blocks a waiter if it never releases the lock.
///
/// A session does not block itself, because it may have several tasks that take turns. The
/// exception is one that shares a lock and waits for it exclusively, which counts as a single task.
/// A lock that is only retained does not block, because the servers release it.
pub(super) fn is_in_the_way(holder: &QueueEntryInfo, waiter: &QueueEntryInfo) -> bool {
    let is_shared = holder.mode.most_holders() > 1;
    let is_upgrade = is_shared && waiter.mode.most_holders() == 1;
    !holder.is_left && (holder.session != waiter.session || is_upgrade)
}

/// The waiters that do not get the lock even if all holders except the `deadlocked` ones release
/// it.
fn kept_out<'a>(
    lock: &'a LockInfo,
    deadlocked: &'a BTreeSet<SessionId>,
) -> impl Iterator<Item = SessionId> + 'a {
    let remaining: Vec<_> = lock
        .holders()
        .filter(|holder| deadlocked.contains(&holder.session))
        .collect();
    // The waiters ahead in the queue get the lock first, so their limits and weights also apply to
    // the waiters behind them.
    let mut tolerated = u32::MAX;
    let mut heaviest = 0;
    lock.queue().filter_map(move |waiter| {
        tolerated = tolerated.min(waiter.mode.most_holders().saturating_sub(waiter.weight));
        heaviest = waiter.weight.max(heaviest);
        let others = remaining
            .iter()
            .filter(|holder| is_in_the_way(holder, waiter));
        let promised = others.clone().map(|holder| holder.mode.most_holders());
        let room = promised.min()?.saturating_sub(heaviest).min(tolerated);
        let used: u64 = others.map(|holder| u64::from(holder.weight)).sum();
        (used > u64::from(room)).then_some(waiter.session)
    })
}

#[cfg(test)]
mod tests {
    use super::super::samples::{inside, lock, permits, shared};
    use super::*;
    use crate::service::LockMode;

    fn deadlocked(locks: &[LockInfo]) -> Vec<u64> {
        let locks: Vec<_> = locks.iter().collect();
        let deadlocked = Deadlocked::among(&locks);
        deadlocked
            .sessions
            .iter()
            .map(|session| session.0)
            .collect()
    }

    #[test]
    fn a_pool_keeps_a_waiter_out_by_weights_also_of_those_ahead() {
        for (weights, expected) in [
            ([2, 3, 3], &[][..]),
            ([2, 1, 4], &[1, 2]),
            ([5, 1, 1], &[1, 2, 3]),
            ([2, 4, 1], &[1, 2, 3]),
        ] {
            let mut pool = permits("pool", 5, &[(1, 10)], &[3, 2]);
            for (entry, weight) in pool.entries.iter_mut().zip(weights) {
                entry.weight = weight;
            }
            let locks = [pool, lock("b", &[(2, 11)], &[1])];
            assert_eq!(deadlocked(&locks), expected, "{weights:?}");
        }
    }

    #[test]
    fn a_waiter_behind_a_holder_that_continues_is_not_deadlocked() {
        let locks = [
            lock("a", &[(1, 10)], &[2, 3]),
            shared("b", &[(2, 11), (3, 12)], &[4]),
        ];
        assert!(deadlocked(&locks).is_empty());
    }

    #[test]
    fn a_waiter_for_a_permit_is_not_deadlocked_while_a_holder_continues() {
        let other = lock("b", &[(3, 12)], &[1]);
        let locks = [permits("a", 2, &[(1, 10), (2, 11)], &[3]), other.clone()];
        assert!(deadlocked(&locks).is_empty());
        let both_wait = lock("c", &[(3, 13)], &[2]);
        let locks = [permits("a", 2, &[(1, 10), (2, 11)], &[3]), other, both_wait];
        assert_eq!(deadlocked(&locks), [1, 2, 3]);
    }

    #[test]
    fn a_waiter_with_a_smaller_limit_is_blocked_by_fewer_holders_and_blocks_those_behind_it() {
        let other = lock("b", &[(3, 12)], &[1]);
        let mut alone = permits("a", 2, &[(1, 10), (2, 11)], &[3, 4]);
        alone.entries[2].mode = LockMode::Exclusive;
        assert_eq!(deadlocked(&[alone, other.clone()]), [1, 3, 4]);
        let shares = shared("a", &[(1, 10), (2, 11)], &[3]);
        assert_eq!(deadlocked(&[shares, other]), [1, 3]);
    }

    #[test]
    fn the_limits_of_the_holders_block_waiters_too() {
        let mut shares = permits("a", 2, &[(1, 10), (2, 11)], &[3]);
        shares.entries[2].mode = LockMode::Shared;
        let locks = [
            shares,
            lock("b", &[(3, 12)], &[1]),
            lock("c", &[(3, 13)], &[2]),
        ];
        assert_eq!(deadlocked(&locks), [1, 2, 3]);
    }

    #[test]
    fn a_holder_of_a_shared_lock_that_waits_for_it_exclusively_is_deadlocked() {
        let upgrade = shared("a", &[(1, 10)], &[1]);
        assert_eq!(deadlocked(&[upgrade]), [1]);
        let mut more_permits = permits("a", 2, &[(1, 10), (2, 11)], &[1]);
        more_permits.entries[2].mode = LockMode::Shared;
        assert!(
            deadlocked(&[more_permits]).is_empty(),
            "it would share it again"
        );
    }

    #[test]
    fn a_session_that_waits_for_a_lock_of_its_outer_session_is_deadlocked_with_it() {
        let mut held_around = [lock("a", &[(1, 10)], &[3])];
        assert!(deadlocked(&held_around).is_empty());
        inside(&mut held_around, 3, &[2, 1]);
        assert_eq!(deadlocked(&held_around), [1, 2, 3]);
        held_around[0].entries[0].is_left = true;
        assert!(deadlocked(&held_around).is_empty(), "it ends by itself");
    }

    #[test]
    fn a_session_inside_one_that_does_not_wait_is_deadlocked_only_by_others() {
        let mut locks = [lock("a", &[(1, 10)], &[4]), lock("b", &[(3, 11)], &[2])];
        inside(&mut locks, 2, &[1]);
        assert!(deadlocked(&locks).is_empty(), "3 continues");
        inside(&mut locks, 4, &[3]);
        assert_eq!(deadlocked(&locks), [1, 2, 3, 4]);
    }

    #[test]
    fn a_session_does_not_block_itself() {
        assert!(deadlocked(&[lock("a", &[(1, 10)], &[1])]).is_empty());
        let locks = [
            permits("a", 2, &[(1, 10), (2, 11)], &[1]),
            lock("b", &[(1, 12)], &[2]),
        ];
        assert!(deadlocked(&locks).is_empty());
    }
}
