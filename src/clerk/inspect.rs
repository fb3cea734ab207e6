//! Inspects locks: who holds them and who waits, and whether sessions wait for each other.

mod history;
pub(super) mod observe;
pub(super) mod status;
pub(super) mod watch;

use super::call::driven::expect_runtime;
use super::call::{AskError, TimeLimit, typed};
use super::error::{CallError, InspectError};
use super::text::{sent_prefix, sent_reason};
use super::{Clerk, checked};
use crate::config::MAX_ENTRIES_LISTED;
use crate::inspect::WaitGraph;
use crate::service::{Answer, LockInfo, Page, QueueEntryInfo, Refusal, Request, find_locks};
use crate::types::SessionId;
use crate::types::{LockName, NameError, Token};

/// How often to list all locks until a deadlock is still there when its locks are inspected again.
const MAX_LISTINGS: usize = 3;

/// The result of [`Clerk::break_lock`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[must_use = "the lock may have another holder by now"]
pub enum BreakOutcome {
    /// The lock was taken from its holder.
    Broken,
    /// Nobody held the lock by that token. Nothing was changed.
    NotHeld,
}

impl BreakOutcome {
    /// Whether the lock was taken from its holder.
    #[must_use]
    pub const fn is_broken(self) -> bool {
        matches!(self, Self::Broken)
    }
}

impl Clerk {
    /// Returns the holders of the lock `name`, and its waiters.
    ///
    /// # Errors
    ///
    /// [`InspectError`]; nothing was changed.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub async fn show(
        &self,
        name: impl TryInto<LockName, Error: Into<NameError>>,
    ) -> Result<LockInfo, InspectError> {
        let name = checked(name)?;
        let lock: Box<LockInfo> = typed(self.inspect(&Request::Show { name }).await?);
        Ok(*lock)
    }

    /// Returns the held locks whose names begin with `prefix`, in the order of their names, each as
    /// [`show`](Self::show) does.
    ///
    /// It takes several requests, between which locks can change hands. A lock that is held
    /// throughout is in the list.
    ///
    /// # Errors
    ///
    /// [`InspectError`]; nothing was changed.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub async fn list(&self, prefix: &str) -> Result<Vec<LockInfo>, InspectError> {
        let mut locks = Vec::new();
        self.find(prefix, usize::MAX, &mut locks).await?;
        for lock in locks.iter_mut().filter(|lock| may_be_truncated(lock)) {
            *lock = self.show(&lock.name).await?;
        }
        locks.retain(LockInfo::is_held);
        locks.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(locks)
    }

    async fn find(
        &self,
        prefix: &str,
        most: usize,
        found: &mut Vec<LockInfo>,
    ) -> Result<(), InspectError> {
        let page = |request| async move {
            let page: Box<Page> = typed(self.inspect(&request).await?);
            Ok(*page)
        };
        find_locks(page, sent_prefix(prefix)?, most, found)
            .await
            .map(drop)
    }

    pub(super) async fn inspect(&self, request: &Request) -> Result<Answer, InspectError> {
        expect_runtime();
        if let Request::Watch(watch) = request {
            sent_prefix(watch.scope.prefix())?;
        }
        let after = self.shared.timeout;
        let failed = |error| -> InspectError {
            match error {
                AskError::Refused(Refusal::InvalidName(error), _) => error.into(),
                _ if self.is_closed() => InspectError::Closed,
                error => error.unavailable(after).into(),
            }
        };
        if self.is_closed() {
            return Err(InspectError::Closed);
        }
        let mut limit = TimeLimit::new(after);
        if let Request::Show { name } = request {
            let released = self.shared.released(name, &mut limit).await;
            released.map_err(failed)?;
        }
        self.shared.ask(request, &limit).await.map_err(failed)
    }

    /// Raises later tokens above a number, for `lockc raise-tokens`. It is safe to repeat.
    #[doc(hidden)]
    pub async fn raise_tokens(&self, above: Token) -> Result<(), CallError> {
        let limit = TimeLimit::new(self.shared.timeout);
        let raised = self
            .shared
            .ask(&Request::RaiseTokens { above }, &limit)
            .await;
        raised.map(drop).map_err(|error| CallError::Unavailable {
            may_have_happened: error.may_have_happened(),
            reason: error.unavailable(limit.after),
        })
    }

    /// Takes the lock `name` from the holder that has it by `token`.
    ///
    /// That holder is notified, and the lock is granted to the next waiter. The servers log
    /// `reason`, which may have up to 4,096 bytes. Its end is cut off if it has more than 3,984
    /// together with the name.
    ///
    /// This does not stop the holder's work. Only a resource that checks fencing tokens refuses its
    /// late writes.
    ///
    /// # Errors
    ///
    /// [`CallError`], which says whether the operation may have happened.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    ///
    /// # Cancel safety
    ///
    /// Safe: the operation happens entirely or not at all, perhaps a little later; the clerk stays
    /// usable.
    pub async fn break_lock(
        &self,
        name: impl TryInto<LockName, Error: Into<NameError>>,
        token: Token,
        reason: &str,
    ) -> Result<BreakOutcome, CallError> {
        let name = checked(name)?;
        let reason = sent_reason(&name, reason)?;
        let was_held = self.shared.break_lock(name, token, &reason).await?;
        Ok(if was_held {
            BreakOutcome::Broken
        } else {
            BreakOutcome::NotHeld
        })
    }

    /// Returns the holder of the lock `name` inside whose session this clerk runs, if there is one:
    /// see [`ClerkBuilder::inside`](super::ClerkBuilder::inside).
    ///
    /// If this clerk waits for that lock, the holder waits for itself, unless it releases the lock
    /// before this clerk has finished.
    ///
    /// Once the clerk has requested an owned lock, it knows all sessions that it runs inside;
    /// before that, only the nearest. Among [very many holders](LockInfo::may_omit_holders), it
    /// finds the outer one only after enough earlier ones have released the lock.
    ///
    /// # Errors
    ///
    /// [`InspectError`]; nothing was changed.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    #[doc(alias = "held_by_ancestor")]
    pub async fn held_around(
        &self,
        name: impl TryInto<LockName, Error: Into<NameError>>,
    ) -> Result<Option<QueueEntryInfo>, InspectError> {
        let nearest = || self.shared.terms.inside.into_iter().collect();
        let outer = self.sessions.outer().unwrap_or_else(nearest);
        if outer.is_empty() {
            return Ok(None);
        }
        let lock = self.show(name).await?;
        let mut holders = lock.holders().filter(|holder| !holder.is_left);
        Ok(holders
            .find(|holder| outer.contains(&holder.session))
            .cloned())
    }

    /// Whether the session is open, and this clerk runs inside it. Known once the clerk has
    /// requested an owned lock.
    #[doc(hidden)]
    #[must_use]
    pub fn is_inside(&self, session: SessionId) -> bool {
        let outer = self.sessions.outer();
        outer.is_some_and(|outer| outer.contains(&session))
    }

    /// Returns who waits for whom, from the holders of the lock `name` to the locks that their
    /// sessions wait for, and so on; and whether that forms a cycle.
    ///
    /// It lists all locks. A cycle is reported if two inspections find it, with the same tokens.
    /// That is only a *possible* deadlock, so do not break locks automatically: the servers know
    /// sessions, not the tasks in them, and a session that holds a lock in one task and waits in
    /// another may continue. A session that waits for a lock of its own is not reported.
    ///
    /// # Errors
    ///
    /// [`InspectError`]; nothing was changed.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use lockservice::Clerk;
    /// # async fn example(clerk: Clerk) -> Result<(), Box<dyn std::error::Error>> {
    /// let graph = clerk.wait_graph("account/7").await?;
    /// for link in graph.cycle() {
    ///     eprintln!("session {} waits for {:?}", link.who.session, link.waits_for);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn wait_graph(
        &self,
        name: impl TryInto<LockName, Error: Into<NameError>>,
    ) -> Result<WaitGraph, InspectError> {
        let name = checked(name)?;
        let mut listings = 1;
        loop {
            let locks = self.list("").await?;
            if locks.iter().all(|lock| lock.name != name) {
                // A lock that is not listed is free, or the client has no read access to it. In the
                // second case, `show` returns the error.
                self.show(&name).await?;
            }
            let graph = WaitGraph::new(&locks, &name);
            let mut later = Vec::new();
            for name in graph.deadlock_set() {
                later.push(self.show(name).await?);
            }
            if graph.stands(&later) {
                return Ok(graph);
            }
            if listings == MAX_LISTINGS {
                return Ok(graph.without_cycle());
            }
            listings += 1;
        }
    }
}

#[doc(hidden)]
impl Clerk {
    /// As [`list`](Self::list), for those who cannot wait for all locks: adds about `most` to
    /// `found`, in no order. After an error, those that were found before stay.
    ///
    /// # Errors
    ///
    /// As [`list`](Self::list).
    pub async fn find_locks(
        &self,
        prefix: &str,
        most: usize,
        found: &mut Vec<LockInfo>,
    ) -> Result<(), InspectError> {
        self.find(prefix, most, found).await
    }
}

/// Whether a page may have left out entries of this lock: a page counts all waiters, but not all
/// holders.
fn may_be_truncated(lock: &LockInfo) -> bool {
    lock.omitted_waiters() > 0 || lock.holders().count() >= MAX_ENTRIES_LISTED
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inspect::samples::{lock, shared, unowned};

    #[test]
    fn a_lock_is_shown_again_if_entries_may_be_missing() {
        let four = [(1, 10), (2, 11), (3, 12), (4, 13)];
        assert!(may_be_truncated(&shared("a", &four, &[])));
        assert!(!may_be_truncated(&shared("a", &four[..3], &[5])));
        assert!(!may_be_truncated(&unowned("a", &[1, 2, 3, 4])));
        let mut more_wait = lock("a", &[(1, 10)], &[2, 3, 4]);
        assert!(!may_be_truncated(&more_wait));
        more_wait.waiters = 4;
        assert!(may_be_truncated(&more_wait));
    }
}
