//! How sessions acquire and release locks, and are notified.
//!
//! A queue entry belongs to a call. A release names the call that acquired, so it cannot release
//! what another call has acquired since, and a repeated call finds its entry. Every command that
//! may free a lock then grants it to the next waiters.

use std::num::NonZeroU32;
use std::sync::Arc;

use super::command::{Command, Outcome, Touched};
use super::history::Ending;
use super::locks::Removed;
use super::owned::{Owner, RetainedLock};
use super::queue_entry::{AcquireRequest, Grant, Holder, Ordinal, QueueEntry};
use super::session::SessionInfo;
use super::session_index::EntryRef;
use super::{BreakNote, DuplicateLookup, Machine, Step};
use crate::service::{
    AcquireAttributes, AcquireOptions, Acquired, CallId, Change, FoundEntry, GrantEnd, Holding,
    HoldingState, Holdings, LockMode, Notifications, Pause, Refusal, Resource, Revision, RunNote,
    RunNotes, SessionEntry, Verb,
};
use crate::types::{
    ClientId, LockName, LockValue, OpNumber, Retention, Seq, ServerId, SessionId, Token,
};

impl Machine {
    pub(super) fn acquire(
        &mut self,
        id: &CallId,
        name: &LockName,
        options: AcquireOptions,
        attributes: &AcquireAttributes,
        step: &mut Step<'_>,
    ) -> Outcome {
        match self.clients.find_duplicate(id) {
            DuplicateLookup::Done(_) => return Outcome::Acquired(self.acquired(id)),
            DuplicateLookup::Refused(refusal) => return Outcome::Refused(refusal),
            DuplicateLookup::Fresh => {}
        }
        if !self.is_session(id.session) {
            return Outcome::Refused(Refusal::NoLease);
        }
        let request = AcquireRequest {
            session: id.session,
            seq: id.seq,
            mode: options.mode,
            identity: id.client.identity(),
            weight: attributes.weight,
        };
        let is_admitted = self.admits(name, options.mode, attributes.weight);
        let comes_in = is_admitted || options.waits;
        self.clients.store_outcome(id, comes_in);
        if !comes_in {
            return Outcome::Acquired(Acquired::Held);
        }
        let grant = is_admitted.then(|| self.new_grant(step.issuer));
        let ordinal = self.op;
        let queue_entry = QueueEntry { request, grant };
        self.locks.insert(name, ordinal, queue_entry);
        self.values.set(&request, attributes.value.clone());
        (step.touch)(name, queue_entry.touched(ordinal));
        let entry = (name.clone(), ordinal);
        self.sessions.insert(id.session, id.seq, entry, grant);
        let Some(Grant { token, .. }) = grant else {
            self.record_waiter();
            // No waiter can be granted the lock here, but the holders must learn that others wait.
            self.grant_and_notify(name, step);
            return Outcome::Acquired(Acquired::Queued);
        };
        Outcome::Acquired(Acquired::Granted(token))
    }

    /// Whether a new request would be granted at once.
    pub(crate) fn admits(&self, name: &LockName, mode: LockMode, weight: NonZeroU32) -> bool {
        self.locks.admits(name, mode, weight)
    }

    /// Makes a grant of the lock.
    pub(super) fn new_grant(&mut self, issuer: ServerId) -> Grant {
        Grant {
            token: Token(revision_after(&mut self.revision, self.op, issuer).0),
            contended: None,
            since: self.clock,
        }
    }

    pub(super) fn release(
        &mut self,
        id: &CallId,
        acquired: Seq,
        run: Option<RunNote>,
        step: &mut Step<'_>,
    ) -> Outcome {
        if let Some(known) = self.known(id) {
            return known;
        }
        let mut was_held = false;
        self.clients.forget_broken(id.session, acquired);
        if let Some(entry) = self.sessions.remove(id.session, acquired) {
            let owner = |machine: &Self| machine.owner(id.client, id.session);
            let ending = Ending {
                run,
                ..GrantEnd::Released.into()
            };
            let left = self.leave(&entry, owner, ending, step);
            was_held = left.was_held;
            if left.is_awaited {
                self.grant_and_notify(&entry.name, step);
            }
        } else {
            // The acquire call may still arrive. Its client has given it up, so storing an outcome
            // for that call keeps it from acquiring the lock.
            let first = CallId {
                seq: acquired,
                ..*id
            };
            if acquired < id.seq && self.clients.find_duplicate(&first) == DuplicateLookup::Fresh {
                self.clients.store_outcome(&first, false);
            }
        }
        self.clients.store_outcome(id, was_held);
        Outcome::Call(was_held)
    }

    /// The lock that a session holds by its call `acquired`.
    fn held_by(&self, session: SessionId, acquired: Seq) -> Option<(LockName, Holder)> {
        let EntryRef { name, ordinal, .. } = self.sessions.find(session, acquired)?.clone();
        let QueueEntry { request, grant } = self.locks.entry_at(&name, ordinal)?;
        let holder = Holder {
            ordinal,
            request,
            grant: grant?,
        };
        Some((name, holder))
    }

    /// The lock that a session holds or waits for by its call `acquired`.
    #[must_use]
    pub fn name_of(&self, session: SessionId, acquired: Seq) -> Option<&LockName> {
        Some(&self.sessions.find(session, acquired)?.name)
    }

    /// The value of the lock that a session holds by its call `acquired`.
    #[must_use]
    pub fn value(&self, session: SessionId, acquired: Seq) -> Option<&LockValue> {
        let (_, holder) = self.held_by(session, acquired)?;
        self.values.get(&holder.request)
    }

    pub(super) fn set_value(
        &mut self,
        id: &CallId,
        acquired: Seq,
        value: &LockValue,
        step: &mut Step<'_>,
    ) -> Outcome {
        if let Some(known) = self.known(id) {
            return known;
        }
        let held = self.held_by(id.session, acquired);
        if let Some((name, holder)) = &held {
            self.values.set(&holder.request, Some(value.clone()));
            (step.touch)(name, Touched::Holder(holder.ordinal));
        }
        self.clients.store_outcome(id, held.is_some());
        Outcome::Call(held.is_some())
    }

    /// Retains the lock that the call `acquired` holds, even if its session releases it or ends.
    pub(super) fn retain(
        &mut self,
        id: &CallId,
        acquired: Seq,
        retention: Retention,
        step: &mut Step<'_>,
    ) -> Outcome {
        if let Some(known) = self.known(id) {
            return known;
        }
        let held = self.held_by(id.session, acquired);
        let is_held = held.is_some();
        if let Some((name, Holder { ordinal, grant, .. })) = held {
            (step.touch)(&name, Touched::Holder(ordinal));
            self.retained.remove(grant.token);
            if !retention.is_zero() {
                let lock = RetainedLock {
                    name,
                    ordinal,
                    left: retention,
                    left_by: None,
                };
                self.retained.insert(grant.token, lock);
            }
        }
        self.clients.store_outcome(id, is_held);
        Outcome::Call(is_held)
    }

    /// Sets the remaining time of a retention.
    pub(super) fn elapse(&mut self, token: Token, left: Retention, step: &mut Step<'_>) -> Outcome {
        let is_retained = self.retained.get(token).is_some();
        if !left.is_zero() {
            self.retained.count_down(token, left);
        } else if let Some(lock) = self.retained.remove(token) {
            if lock.left_by.is_some() {
                let ending = GrantEnd::RetentionEnded.into();
                self.remove_entry(&lock.name, lock.ordinal, |_| lock.left_by, ending, step);
                self.grant_and_notify(&lock.name, step);
            } else {
                (step.touch)(&lock.name, Touched::Holder(lock.ordinal));
            }
        }
        Outcome::Dropped(is_retained)
    }

    pub(super) fn break_lock(
        &mut self,
        id: &CallId,
        name: &LockName,
        token: Token,
        note: Option<&Arc<BreakNote>>,
        step: &mut Step<'_>,
    ) -> Outcome {
        if let Some(known) = self.known(id) {
            return known;
        }
        let holder = self.locks.holder(name, token);
        if let Some(Holder {
            ordinal, request, ..
        }) = holder
        {
            let AcquireRequest { session, seq, .. } = request;
            let is_left = self.sessions.find(session, seq).is_none();
            if !is_left {
                let revision = revision_after(&mut self.revision, self.op, step.issuer);
                if !self.clients.note_broken(session, revision, seq) {
                    return Outcome::Refused(Refusal::Overloaded(Resource::Broken));
                }
                self.sessions.remove(session, seq);
                (step.notify)(session);
            }
            let left_by = self.retained.remove(token).and_then(|lock| lock.left_by);
            let open =
                |machine: &Self| Some(machine.owner(machine.session(session)?.client, session));
            let owner = |machine: &Self| left_by.or_else(|| open(machine));
            let ending = Ending {
                note,
                ..GrantEnd::Broken.into()
            };
            self.remove_entry(name, ordinal, owner, ending, step);
            self.grant_and_notify(name, step);
        }
        let was_held = holder.is_some();
        self.clients.store_outcome(id, was_held);
        Outcome::Call(was_held)
    }

    /// Removes a session's queue entry, unless it is retained.
    fn leave(
        &mut self,
        entry: &EntryRef,
        owner: impl Fn(&Self) -> Owner,
        ending: Ending<'_>,
        step: &mut Step<'_>,
    ) -> Left {
        let EntryRef { name, ordinal, .. } = entry;
        if self.retained.len() > 0
            && let Some(lock) = self.locks.owned(name)
            && let Some(QueueEntry { grant, .. }) = lock.entry(*ordinal)
            && let Some(Grant { token, .. }) = grant
            && self.retained.leave(token, owner(self))
        {
            (step.touch)(name, Touched::Holder(*ordinal));
            return Left {
                was_held: true,
                is_awaited: lock.waiters() > 0,
            };
        }
        self.remove_entry(name, *ordinal, |it| Some(owner(it)), ending, step)
    }

    /// Removes a queue entry with its value.
    fn remove_entry(
        &mut self,
        name: &LockName,
        ordinal: Ordinal,
        owner: impl FnOnce(&Self) -> Option<Owner>,
        ending: Ending<'_>,
        step: &mut Step<'_>,
    ) -> Left {
        let Some(Removed { entry, is_awaited }) = self.locks.remove(name, ordinal) else {
            return Left::default();
        };
        let value = self.values.remove(&entry.request);
        let pause = value.as_ref().and_then(Pause::parse);
        let ending = Ending { pause, ..ending };
        (step.touch)(name, entry.touched(ordinal));
        match entry.grant {
            Some(grant) => self.record_end(name, (ordinal, entry.request, grant), owner, ending),
            None => self.forget_waiter(ordinal),
        }
        Left {
            was_held: entry.grant.is_some(),
            is_awaited,
        }
    }

    fn owner(&self, client: ClientId, session: SessionId) -> Owner {
        let terms = self.clients.terms(session).cloned();
        Owner { client, terms }
    }

    /// Closes a session if `condition` holds, and releases its locks, except retained ones. It
    /// first removes all queue entries of the session, so that none of them is granted meanwhile.
    pub(super) fn close(
        &mut self,
        session: SessionId,
        condition: impl FnOnce(SessionInfo) -> bool,
        end: GrantEnd,
        notes: Option<&RunNotes>,
        step: &mut Step<'_>,
    ) -> Outcome {
        let Some(SessionInfo { client, .. }) = self.session(session) else {
            return Outcome::Dropped(false);
        };
        let owner = self.owner(client, session);
        let closed = self.clients.close(session, condition);
        if closed {
            let entries = self.sessions.close(session);
            self.locks.keep_room(entries.len());
            let mut awaited = Vec::new();
            for (acquired, entry) in entries {
                let run = notes.and_then(|it| it.of(acquired));
                let ending = Ending { run, ..end.into() };
                if self
                    .leave(&entry, |_| owner.clone(), ending, step)
                    .is_awaited
                {
                    awaited.push(entry.name);
                }
            }
            for name in awaited {
                self.grant_and_notify(&name, step);
            }
            self.locks.free_room();
        }
        Outcome::Dropped(closed)
    }

    /// Grants the lock to the waiters that its mode admits. Notifies their sessions, and those of
    /// holders whose lock has become contended.
    pub(super) fn grant_and_notify(&mut self, name: &LockName, step: &mut Step<'_>) {
        let issuer = step.issuer;
        let op = self.op;
        let revision = &mut self.revision;
        let sessions = &mut self.sessions;
        let new_revision = || revision_after(revision, op, issuer);
        let locks = &mut self.locks;
        locks.grant_waiters(name, self.clock, new_revision, |ordinal, request, grant| {
            sessions.note(request.session, request.seq, grant);
            (step.notify)(request.session);
            if grant.contended.is_none() {
                (step.touch)(name, Touched::Holder(ordinal));
            }
        });
    }

    /// Whether `command` may grant a lock, so that the time must be set first. An unowned call
    /// grants none, unless it unlocks a lock that sessions wait for.
    #[must_use]
    pub fn may_grant(&self, command: &Command) -> bool {
        match command {
            Command::Acquire { .. }
            | Command::AcquireWith { .. }
            | Command::Release { .. }
            | Command::Break { .. } => true,
            Command::Call { verb, .. } => *verb == Verb::Unlock && self.waiters() > 0,
            Command::CloseSession { session, .. } | Command::Expire { session, .. } => {
                self.is_session(*session)
            }
            Command::Elapse { left, .. } => left.is_zero(),
            Command::OpenSession { .. }
            | Command::Retain { .. }
            | Command::SetValue { .. }
            | Command::Clock { .. }
            | Command::Tick { .. }
            | Command::RaiseTokens { .. } => false,
        }
    }

    /// Returns the current outcome of an acquire call that was executed.
    #[must_use]
    pub fn acquired(&self, id: &CallId) -> Acquired {
        if self.find_duplicate(id) == DuplicateLookup::Done(false) {
            return Acquired::Held;
        }
        let entry = self.sessions.find(id.session, id.seq);
        let queue_entry = entry.and_then(|it| self.locks.entry_at(&it.name, it.ordinal));
        match queue_entry {
            None => Acquired::Ended,
            Some(QueueEntry { grant: None, .. }) => Acquired::Queued,
            Some(QueueEntry {
                grant: Some(grant), ..
            }) => Acquired::Granted(grant.token),
        }
    }

    /// Returns a session's notifications after `since`, at most `most` of them.
    #[must_use]
    pub fn notifications(&self, session: SessionId, since: Revision, most: usize) -> Notifications {
        let mut notifications = Notifications {
            through: since,
            ..Notifications::default()
        };
        for (revision, acquired, entry) in self.sessions.notifications(session, since).take(most) {
            let queue_entry = self.locks.entry_at(&entry.name, entry.ordinal);
            if let Some(grant) = queue_entry.and_then(|queue_entry| queue_entry.grant) {
                notifications.changes.push(Change {
                    acquired,
                    token: grant.token,
                    contended: grant.contended.is_some(),
                });
            }
            notifications.through = revision;
        }
        let is_all = notifications.changes.len() < most;
        for (revision, acquired) in self.clients.broken(session) {
            if *revision > since {
                notifications.broken.push(*acquired);
            }
            if is_all {
                notifications.through = notifications.through.max(*revision);
            }
        }
        notifications
    }

    /// Whether a session has notifications after `since`.
    pub(crate) fn has_notifications(&self, session: SessionId, since: Revision) -> bool {
        let mut broken = self.clients.broken(session).iter();
        self.sessions.notifications(session, since).next().is_some()
            || broken.any(|(revision, _)| *revision > since)
    }

    /// Returns what a session holds and waits for, and which of its locks were broken, by its calls
    /// from `from` on, with at most `most` holders and waiters.
    #[must_use]
    pub fn holdings(&self, session: SessionId, from: Seq, most: usize) -> Holdings {
        let mut entries = self.sessions.entries_from(session, from);
        let page = entries.by_ref().take(most);
        let mut holdings: Vec<_> = page
            .map(|(acquired, entry)| {
                let queue_entry = self.locks.entry_at(&entry.name, entry.ordinal);
                let grant = queue_entry.and_then(|queue_entry| queue_entry.grant);
                let state = grant.map_or(HoldingState::Queued, |grant| HoldingState::Held {
                    token: grant.token,
                    contended: grant.contended.is_some(),
                });
                Holding { acquired, state }
            })
            .collect();
        let next = entries.next().map(|(acquired, _)| acquired);
        let broken = self.clients.broken(session).iter();
        let broken = broken.map(|(_, acquired)| *acquired);
        let is_on_page = |acquired: &Seq| *acquired >= from && next.is_none_or(|it| *acquired < it);
        holdings.extend(broken.filter(is_on_page).map(|acquired| Holding {
            acquired,
            state: HoldingState::Broken,
        }));
        holdings.sort_unstable_by_key(|holding| holding.acquired);
        Holdings {
            through: self.revision,
            holdings,
            next,
        }
    }

    /// Whether the lock of the call `acquired` has an entry behind that call's.
    pub(crate) fn has_successor(&self, session: SessionId, acquired: Seq) -> bool {
        self.sessions.find(session, acquired).is_some_and(|own| {
            let lock = self.locks.owned(&own.name);
            lock.is_some_and(|lock| lock.entries(own.ordinal.next()).next().is_some())
        })
    }

    /// Whether a session waits for a lock, and holds none.
    pub(crate) fn only_waits(&self, session: SessionId) -> bool {
        self.sessions.only_waits(session)
    }

    /// Returns what a session has of the lock `name`; `None` if it is not open.
    #[must_use]
    pub fn find_entry(&self, session: SessionId, name: &LockName) -> Option<FoundEntry> {
        let SessionInfo { next_seq, .. } = self.session(session)?;
        let entry = self.first_entry(session, name);
        Some(FoundEntry {
            entry: entry.map(|QueueEntry { request, grant }| SessionEntry {
                acquired: request.seq,
                mode: request.mode,
                token: grant.map(|grant| grant.token),
            }),
            attributes: entry.map_or_else(AcquireAttributes::default, |it| {
                self.values.attributes(&it.request)
            }),
            next_call: next_seq,
            through: self.revision,
        })
    }

    /// The first entry of a session for a lock. The session or the lock may have thousands of
    /// entries, so this searches the one that has fewer.
    fn first_entry(&self, session: SessionId, name: &LockName) -> Option<QueueEntry> {
        let lock = self.locks.owned(name)?;
        let entries_of_lock = lock.holders().len() as u64 + lock.waiters();
        if entries_of_lock < self.sessions.entries_of(session) as u64 {
            return lock
                .entries(OpNumber(0))
                .map(|(_, entry)| entry)
                .filter(|entry| entry.request.session == session)
                // A retained lock keeps its queue entry after the session has released it. Such an
                // entry is not in the session's index.
                .filter(|entry| self.sessions.find(session, entry.request.seq).is_some())
                .min_by_key(|entry| entry.request.seq);
        }
        let mut entries = self.sessions.entries_from(session, Seq(0));
        let (_, entry) = entries.find(|(_, entry)| entry.name == *name)?;
        lock.entry(entry.ordinal)
    }

    fn is_session(&self, session: SessionId) -> bool {
        self.clients.terms(session).is_some()
    }
}

/// The result of leaving a lock.
#[derive(Default)]
struct Left {
    was_held: bool,
    /// Whether sessions wait for the lock. Only then is it worth another lookup.
    is_awaited: bool,
}

/// Returns the next revision that `issuer` may make. Each server's revisions have their own
/// remainder, so two servers that both act as primary never make the same one.
fn revision_after(revision: &mut Revision, op: OpNumber, issuer: ServerId) -> Revision {
    const ISSUERS: u64 = ServerId::BOTH.len() as u64;
    let least = op.0.max(revision.0 + 1);
    let ahead = (u64::from(u8::from(issuer)) + ISSUERS - least % ISSUERS) % ISSUERS;
    *revision = Revision(least + ahead);
    *revision
}
