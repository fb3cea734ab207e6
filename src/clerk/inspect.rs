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
use crate::inspect::WaitGraph;
use crate::service::{
    Answer, LockInfo, QueueEntryInfo, Records, Refusal, Request, Search, collect_locks,
};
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
        self.filtered_list(prefix, Records::All).await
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
    /// Unless the lock is free, it lists all locks but the records of jobs. A cycle is reported if
    /// two inspections find it, with the same tokens.
    ///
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
        let own = self.show(&name).await?;
        if !own.is_held() {
            return Ok(WaitGraph::new(&[], &name));
        }
        let mut listings = 1;
        loop {
            // Nobody waits for a record that is left out, so only `name` itself can be missing.
            let mut locks = self.filtered_list("", Records::Without).await?;
            if own.is_record() && locks.iter().all(|lock| lock.name != name) {
                locks.push(own.clone());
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
    /// As [`list`](Self::list), with only some `records`.
    ///
    /// # Errors
    ///
    /// As [`list`](Self::list).
    pub async fn filtered_list(
        &self,
        prefix: &str,
        records: Records,
    ) -> Result<Vec<LockInfo>, InspectError> {
        let search = Search {
            is_whole: true,
            ..Search::new(prefix, records)
        };
        let mut locks = Vec::new();
        self.find_locks(search, usize::MAX, &mut locks).await?;
        Ok(locks)
    }

    /// As [`list`](Self::list), for those who cannot wait for all locks: adds about `most` to
    /// `found`, and returns whether there may be more. After an error or a cancellation, those that
    /// were found before stay, in no order, and some perhaps twice.
    ///
    /// # Errors
    ///
    /// As [`list`](Self::list).
    pub async fn find_locks(
        &self,
        mut search: Search,
        most: usize,
        found: &mut Vec<LockInfo>,
    ) -> Result<bool, InspectError> {
        search.prefix = sent_prefix(&search.prefix)?.to_owned();
        let ask = |request| async move { self.inspect(&request).await };
        collect_locks(ask, search, most, found).await
    }
}
