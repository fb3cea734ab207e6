//! The lock machine, a pure and deterministic function from commands to outcomes.
//!
//! Two equal machines that apply the same commands in the same order return the same outcomes and
//! stay equal, on every server. So nothing here uses a clock, a socket, a task or a random number.
//! The time comes as a command, and only dates grants and raises tokens. (The tables hash with a
//! random seed, against clients that choose colliding names. No order, outcome or digest depends on
//! it.)
//!
//! **Exactly once**, as in RIFL (Lee et al. 2015): the outcome of a call is stored in the same step
//! as its effect, in the client's session, and is part of every [`Snapshot`]. A repeated call gets
//! the stored outcome and changes nothing. [`CallId`] identifies a call.
//!
//! **Bounded memory**: a free lock takes none, and a session keeps at most
//! [`CALL_WINDOW`](crate::config::CALL_WINDOW) outcomes.

#![cfg_attr(not(test), warn(clippy::wildcard_enum_match_arm))]

mod break_note;
mod client_table;
mod command;
#[cfg(feature = "quorum")]
mod departures;
mod digest;
pub(crate) mod footprint;
mod history;
mod holders;
mod listing;
mod locks;
mod outcomes;
mod owned;
mod ownership;
mod queue_entry;
mod retained;
#[cfg(feature = "quorum")]
mod saved;
mod scan;
mod session;
mod session_index;
mod shards;
mod snapshot;
mod tagged_notes;
#[cfg(test)]
mod tests;
mod tokens;
mod usage;
mod values;

use std::fmt;
use std::time::Duration;

use crate::service::record::stated_lifetime;
use crate::service::{AcquireAttributes, CallId, GrantEnd, Refusal, Revision, SessionTerms, Verb};
use crate::types::{
    ClusterId, Digest, IdentityHash, Lifetime, LockName, OpNumber, Retention, ServerId, SessionId,
    Token, UnixTime,
};
use client_table::ClientTable;
use history::LocalHistory;
use locks::{Locks, Unlocked};
use retained::Retained;
use session_index::SessionIndex;
use values::Values;

pub use break_note::{BreakNote, BreakNotes};
pub use command::{Command, Outcome, Touched};
#[cfg(feature = "quorum")]
pub(crate) use departures::Departures;
pub use history::{HistorySettings, Unlogged};
#[cfg(test)]
pub(crate) use locks::Queue;
#[cfg(feature = "quorum")]
pub(crate) use saved::Countdowns;
#[cfg(feature = "quorum")]
pub use saved::{HolderConflict, SavedContents, SavedHolder, SavedState, saved_time_left};
pub use session::{DuplicateLookup, SessionInfo};
pub use snapshot::{Chunk, Snapshot, SnapshotError, SnapshotReceiver};
pub use tagged_notes::TaggedNotes;
pub(crate) use tokens::CLOCK_TOKENS_VERSION;

/// The lock table and the client table, at one point in the order of commands.
///
/// Cloning copies a few thousand pointers, however many locks are held. Clones share all parts that
/// neither has changed since.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Machine {
    /// The cluster whose state this is.
    cluster: ClusterId,
    op: OpNumber,
    /// The highest revision so far: of a grant, or of a lock that was contended or broken.
    revision: Revision,
    /// The time of the last [`Command::Clock`].
    clock: UnixTime,
    locks: Locks,
    clients: ClientTable,
    sessions: SessionIndex,
    retained: Retained,
    values: Values,
    required_version: Option<u16>,
    /// No part of the state: see `history.rs`.
    history: LocalHistory,
}

impl Machine {
    /// Creates a machine without locks and sessions, whose last command was `base`.
    #[must_use]
    pub fn new(base: OpNumber) -> Self {
        Self {
            op: base,
            ..Self::default()
        }
    }

    /// Sets the cluster whose state this is.
    #[must_use]
    pub const fn of_cluster(mut self, cluster: ClusterId) -> Self {
        self.cluster = cluster;
        self
    }

    /// The cluster whose state this is.
    #[must_use]
    pub const fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// The number of the last command that was applied.
    #[must_use]
    pub const fn op(&self) -> OpNumber {
        self.op
    }

    /// The highest number so far, of a command or a revision.
    #[must_use]
    pub fn highest(&self) -> OpNumber {
        self.op.max(OpNumber(self.revision.0))
    }

    /// Makes only revisions above `number` from now on. This is not a command, so the machine must
    /// not be replicated yet.
    pub fn give_tokens_above(&mut self, number: OpNumber) {
        self.revision = self.revision.max(Revision(number.0));
    }

    /// The time of the last [`Command::Clock`].
    #[must_use]
    pub const fn clock(&self) -> UnixTime {
        self.clock
    }

    /// The protocol version that a server needs to keep this state; `None` if it has no mark.
    /// It is the highest that any applied command has required, so it never falls.
    #[must_use]
    pub const fn required_version(&self) -> Option<u16> {
        self.required_version
    }

    /// The digest of the whole state. It is kept up to date, so its cost does not depend on the
    /// size of the state.
    #[must_use]
    pub fn digest(&self) -> Digest {
        digest::combine(&[
            digest::of_cluster(self.cluster).into(),
            digest::of_op(self.op).into(),
            digest::of_revision(self.revision).into(),
            digest::of_clock(self.clock).into(),
            self.locks.sum(),
            self.clients.sum(),
            self.retained.sum(),
            self.values.sum(),
            digest::of_version(self.required_version),
        ])
    }

    /// Executes `command` and gives it the next op number, whatever its outcome. `issuer` is the
    /// primary that ordered the command; its index determines the remainder of the tokens.
    pub fn apply(&mut self, command: &Command, issuer: ServerId) -> Outcome {
        self.apply_and_notify(command, issuer, |_| {})
    }

    /// Executes a command as [`apply`](Self::apply) does, and calls `notify` with each session that
    /// has new [`notifications`](Self::notifications).
    ///
    /// A session whose own call is granted a lock at once is not notified of that grant, because
    /// the call's outcome reports it.
    pub fn apply_and_notify(
        &mut self,
        command: &Command,
        issuer: ServerId,
        notified: impl FnMut(SessionId),
    ) -> Outcome {
        self.apply_and_report(command, issuer, notified, |_, _| {})
    }

    /// Executes a command as [`apply_and_notify`](Self::apply_and_notify) does, and calls `touched`
    /// for each change of a lock, in order. That a lock has become contended, or that a retention
    /// counts down, is not reported.
    pub fn apply_and_report(
        &mut self,
        command: &Command,
        issuer: ServerId,
        mut notified: impl FnMut(SessionId),
        mut touched: impl FnMut(&LockName, Touched),
    ) -> Outcome {
        self.op = self.op.next();
        self.required_version = self.required_version.max(command.required_version());
        self.merge_some();
        let step = &mut Step {
            issuer,
            notify: &mut notified,
            touch: &mut touched,
        };
        match command {
            Command::OpenSession { client, terms } => {
                // [M6]
                let number = SessionId(self.op.0);
                self.clients.open(number, *client, terms.clone());
                Outcome::Opened(number)
            }
            Command::Call { id, verb, name } => self.call(id, *verb, name, step),
            Command::Acquire { id, name, options } => {
                self.acquire(id, name, *options, &AcquireAttributes::default(), step)
            }
            Command::AcquireWith {
                id,
                name,
                options,
                attributes,
            } => self.acquire(id, name, *options, attributes, step),
            Command::SetValue {
                id,
                acquired,
                value,
            } => self.set_value(id, *acquired, value, step),
            Command::Release { id, acquired, note } => self.release(id, *acquired, *note, step),
            Command::Retain {
                id,
                acquired,
                retention,
            } => self.retain(id, *acquired, *retention, step),
            Command::Break {
                id,
                name,
                token,
                note,
            } => self.break_lock(id, name, *token, note.as_ref(), step),
            Command::CloseSession {
                client,
                session,
                notes,
            } => {
                let is_own = |info: SessionInfo| info.client.is_same(*client);
                self.close(*session, is_own, GrantEnd::Released, notes.as_deref(), step)
            }
            Command::Expire { session, seen } => {
                let is_silent = |info: SessionInfo| info.next_seq == *seen;
                self.close(*session, is_silent, GrantEnd::Expired, None, step)
            }
            Command::Elapse { token, left } => self.elapse(*token, *left, step),
            Command::Clock { time } if !self.tokens_follow_clock() => {
                self.clock = *time;
                Outcome::Noted
            }
            Command::Clock { time } | Command::Tick { time } => self.tick(*time),
            Command::RaiseTokens { above } => self.raise_tokens(*above),
        }
    }

    /// Merges a few of the writes that were kept beside a snapshot. The state stays the same.
    fn merge_some(&mut self) {
        self.locks.merge_some();
        self.clients.merge_some();
        self.sessions.merge_some();
        self.retained.merge_some();
        self.values.merge_some();
    }

    fn call(&mut self, id: &CallId, verb: Verb, name: &LockName, step: &mut Step<'_>) -> Outcome {
        if let Some(known) = self.known(id) {
            return known;
        }
        let (outcome, is_awaited) = match verb {
            Verb::Lock => (self.locks.lock(name, id.client.identity()), false),
            Verb::Unlock => match self.locks.unlock(name) {
                Unlocked::Owned => return Outcome::Refused(Refusal::Owned),
                Unlocked::WasFree => (false, false),
                Unlocked::Freed => (true, false),
                Unlocked::Awaited => (true, true),
            },
        };
        if outcome {
            (step.touch)(name, Touched::Unowned);
        }
        if is_awaited {
            self.grant_and_notify(name, step);
        }
        self.clients.store_outcome(id, outcome);
        Outcome::Call(outcome)
    }

    /// Returns the stored outcome of a call, or its refusal; `None` if the call must be executed.
    fn known(&self, id: &CallId) -> Option<Outcome> {
        match self.clients.find_duplicate(id) {
            DuplicateLookup::Done(outcome) => Some(Outcome::Call(outcome)),
            DuplicateLookup::Refused(refusal) => Some(Outcome::Refused(refusal)),
            DuplicateLookup::Fresh => None,
        }
    }

    /// Returns whether [`apply`](Self::apply) would execute the call `id`.
    #[must_use]
    pub fn find_duplicate(&self, id: &CallId) -> DuplicateLookup {
        self.clients.find_duplicate(id)
    }

    /// Whether the lock `name` is held.
    #[must_use]
    pub fn is_held(&self, name: &LockName) -> bool {
        self.locks.is_held(name)
    }

    /// The number of held locks.
    #[must_use]
    pub fn locks(&self) -> u64 {
        self.locks.held()
    }

    /// The number of held locks that no session owns.
    #[must_use]
    pub fn unowned_locks(&self) -> u64 {
        self.locks.unowned()
    }

    /// Whether a session owns the lock `name`.
    #[must_use]
    pub fn is_owned(&self, name: &LockName) -> bool {
        self.locks.is_owned(name)
    }

    /// Whether anybody waits for the lock.
    #[must_use]
    pub fn has_waiters(&self, name: &LockName) -> bool {
        self.locks.has_waiters(name)
    }

    /// The number of holders and waiters of all locks.
    #[must_use]
    pub fn queue_entries(&self) -> u64 {
        self.locks.entries()
    }

    /// The number of waiters of all locks.
    #[must_use]
    pub fn waiters(&self) -> u64 {
        self.locks.waiters()
    }

    /// The holders and waiters of the lock `name`.
    #[cfg(test)]
    pub(crate) fn queue_of(&self, name: &LockName) -> Queue {
        self.locks.queue_of(name)
    }

    /// An upper estimate of the memory that locks and sessions take, in bytes: see
    /// `machine/footprint.rs`.
    #[must_use]
    pub fn footprint(&self) -> u64 {
        let sessions = self.clients() * footprint::SESSION_BYTES + self.text_bytes() / 4 * 5;
        let locks = self.locks.bytes() + self.values.bytes();
        locks + sessions + self.retained() * footprint::RETAINED_BYTES
    }

    /// The number of open sessions.
    #[must_use]
    pub fn clients(&self) -> u64 {
        self.clients.open_sessions()
    }

    /// The number of open sessions of an identity.
    #[must_use]
    pub fn sessions_of(&self, identity: IdentityHash) -> u64 {
        self.clients.sessions_of(identity)
    }

    /// The number of locks that the clients of an identity hold and wait for.
    #[must_use]
    pub fn locks_of(&self, identity: IdentityHash) -> u64 {
        self.locks.locks_of(identity)
    }

    /// The session `number`; `None` if it is not open.
    #[must_use]
    pub fn session(&self, number: SessionId) -> Option<SessionInfo> {
        self.clients.session(number)
    }

    /// The terms of a session; `None` if it is not open or has no lease.
    #[must_use]
    pub fn terms(&self, number: SessionId) -> Option<&SessionTerms> {
        self.clients.terms(number).map(AsRef::as_ref)
    }

    /// The number of a session's queue entries: the locks that it holds or waits for.
    #[must_use]
    pub fn queue_entries_of(&self, session: SessionId) -> usize {
        self.sessions.entries_of(session)
    }

    /// The length of the names and addresses of all sessions, in bytes.
    #[must_use]
    pub fn text_bytes(&self) -> u64 {
        self.clients.text_bytes()
    }

    /// The number of retained locks.
    #[must_use]
    pub fn retained(&self) -> u64 {
        self.retained.len()
    }

    /// The remaining time of a lock's retention, as the last command set it; `None` without one.
    #[must_use]
    pub fn retention(&self, token: Token) -> Option<Retention> {
        self.retained.get(token).map(|lock| lock.left)
    }

    /// The time that a retained lock had left when that was last replicated, and its lifetime if it
    /// is the record of a job's success, or a pause without an end.
    pub(crate) fn time_left(&self, token: Token) -> Option<(Duration, Option<Lifetime>)> {
        let lock = self.retained.get(token)?;
        let entry = self.locks.entry_at(&lock.name, lock.ordinal)?;
        let record = stated_lifetime(&lock.name, self.values.get(&entry.request));
        let left = record.map_or_else(|| lock.left.duration(), |it| it.time_left(lock.left));
        Some((left, record))
    }

    /// All retained locks, in no particular order. Costs a step for each.
    pub fn retentions(&self) -> impl Iterator<Item = (Token, Retention)> + '_ {
        self.retained.iter().map(|(token, lock)| (token, lock.left))
    }

    /// All open sessions, in no particular order. Costs a step for each.
    pub fn sessions(&self) -> impl Iterator<Item = (SessionId, SessionInfo)> + '_ {
        self.clients.sessions()
    }

    /// Returns a snapshot of the current state, to be sent to another server in chunks.
    ///
    /// This costs as little as a clone. Afterwards, the first change to an entry copies that
    /// entry, while the snapshot still holds it.
    pub fn snapshot(&self) -> Snapshot {
        Snapshot::new(self)
    }
}

/// The context in which a command is executed.
struct Step<'a> {
    /// The primary that ordered the command.
    issuer: ServerId,
    /// Called with each session that has new notifications.
    notify: &'a mut dyn FnMut(SessionId),
    /// Called with each change of a lock.
    touch: &'a mut dyn FnMut(&LockName, Touched),
}

impl fmt::Debug for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Machine")
            .field("op", &self.op)
            .field("locks", &self.locks())
            .field("clients", &self.clients())
            .field("digest", &self.digest())
            .finish_non_exhaustive()
    }
}
