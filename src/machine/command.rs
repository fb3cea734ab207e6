//! Commands of the lock machine, and their outcomes.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{BreakNote, CLOCK_TOKENS_VERSION, footprint};
use crate::config::MAX_BATCH_COMMANDS;
use crate::service::{
    AcquireAttributes, AcquireOptions, Acquired, CallId, Refusal, RunNote, RunNotes, SessionTerms,
    Verb,
};
use crate::types::{
    ClientId, LockName, LockValue, OpNumber, Retention, Seq, SessionId, Token, UnixTime,
};

/// A change of a [`Machine`](super::Machine). Commands are replicated in one total order.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Command {
    /// Opens a session for the calls of `client`.
    OpenSession {
        /// The client that opens it.
        client: ClientId,
        /// The terms of a session with a lease. The primary decides when the lease ends, and then
        /// issues `Expire`.
        terms: Option<Arc<SessionTerms>>,
    },
    /// Locks or unlocks an unowned lock.
    Call {
        /// The id of the call.
        id: CallId,
        /// Whether to lock or unlock.
        verb: Verb,
        /// The name of the lock.
        name: LockName,
    },
    /// Acquires a lock for a session, or queues for it.
    Acquire {
        /// The id of the call.
        id: CallId,
        /// The name of the lock.
        name: LockName,
        /// The mode, and whether to wait.
        options: AcquireOptions,
    },
    /// Releases what a call acquired, or leaves the queue. If that call has not arrived yet,
    /// prevents it from acquiring anything.
    Release {
        /// The id of the call.
        id: CallId,
        /// The call that acquired.
        acquired: Seq,
        /// How the run ended. [`TaggedNotes`](super::TaggedNotes) carry it separately.
        #[serde(skip)]
        note: Option<RunNote>,
    },
    /// Takes a lock from the session that holds it by this token.
    Break {
        /// The id of the call.
        id: CallId,
        /// The name of the lock.
        name: LockName,
        /// The token of the grant.
        token: Token,
        /// Who broke it and why. [`BreakNotes`](super::BreakNotes) carry it separately.
        #[serde(skip)]
        note: Option<Arc<BreakNote>>,
    },
    /// Closes a session for its client. The locks that it owns are released.
    CloseSession {
        /// The client that opened it.
        client: ClientId,
        /// The session to close.
        session: SessionId,
        /// How its runs ended. [`TaggedNotes`](super::TaggedNotes) carry them separately.
        #[serde(skip)]
        notes: Option<Arc<RunNotes>>,
    },
    /// Closes a session that has expired. Has no effect if the session has executed a call since
    /// the primary issued this.
    Expire {
        /// The session to close.
        session: SessionId,
        /// The session's [`next_seq`](super::SessionInfo::next_seq) when the primary issued this.
        seen: Seq,
    },
    /// Sets the wall clock of the primary. Later grants store it, for people to read. Issued before
    /// a command that may grant a lock, if the time has changed. Once `RaiseTokens` was applied, it
    /// acts as `Tick`.
    Clock {
        /// The time.
        time: UnixTime,
    },
    /// Retains a lock: it stays held for a time, even if its session releases it or ends.
    Retain {
        /// The id of the call.
        id: CallId,
        /// The call that acquired.
        acquired: Seq,
        /// How long from now on; zero ends an earlier retention.
        retention: Retention,
    },
    /// Sets the remaining time of a retention. At zero the lock is released, unless its session
    /// still holds it.
    Elapse {
        /// The token of the grant.
        token: Token,
        /// The remaining time.
        left: Retention,
    },
    /// `Acquire` with a weight or a value.
    AcquireWith {
        /// The id of the call.
        id: CallId,
        /// The name of the lock.
        name: LockName,
        /// The mode, and whether to wait.
        options: AcquireOptions,
        /// The weight and the value. The leader has [checked](AcquireAttributes::check) it.
        #[serde(rename = "claim")]
        attributes: Arc<AcquireAttributes>,
    },
    /// Replaces the value of a held lock.
    SetValue {
        /// The id of the call.
        id: CallId,
        /// The call that acquired.
        acquired: Seq,
        /// The new value.
        value: LockValue,
    },
    /// `Clock`, which also raises later tokens above the time. A pair's primary issues it.
    Tick {
        /// The time.
        time: UnixTime,
    },
    /// Raises later tokens above a number, and makes them follow the clock for good.
    RaiseTokens {
        /// The number, of which at most [`Token::MAX_RAISED`] counts.
        above: Token,
    },
}

impl Command {
    /// The protocol version that every server needs once it is applied; `None` if any will do.
    #[must_use]
    pub const fn required_version(&self) -> Option<u16> {
        match self {
            Self::AcquireWith { .. } | Self::SetValue { .. } => Some(13),
            Self::RaiseTokens { .. } => Some(CLOCK_TOKENS_VERSION),
            Self::Tick { .. }
            | Self::OpenSession { .. }
            | Self::Call { .. }
            | Self::Acquire { .. }
            | Self::Release { .. }
            | Self::Break { .. }
            | Self::CloseSession { .. }
            | Self::Expire { .. }
            | Self::Clock { .. }
            | Self::Retain { .. }
            | Self::Elapse { .. } => None,
        }
    }

    /// The id of the call, if the command is one.
    pub(crate) const fn call_id(&self) -> Option<&CallId> {
        match self {
            Self::Call { id, .. }
            | Self::Acquire { id, .. }
            | Self::AcquireWith { id, .. }
            | Self::SetValue { id, .. }
            | Self::Release { id, .. }
            | Self::Retain { id, .. }
            | Self::Break { id, .. } => Some(id),
            Self::OpenSession { .. }
            | Self::CloseSession { .. }
            | Self::Expire { .. }
            | Self::Clock { .. }
            | Self::Tick { .. }
            | Self::RaiseTokens { .. }
            | Self::Elapse { .. } => None,
        }
    }

    /// An upper estimate of the memory that the queued command takes, in bytes. It counts twice the
    /// size of an entry, because a queue may reserve twice what it uses.
    pub(crate) fn queued_bytes(&self) -> u64 {
        const ENTRY: u64 = 2 * size_of::<Command>() as u64;
        match self {
            Self::Call { name, .. } | Self::Acquire { name, .. } => {
                ENTRY + footprint::of_name(name)
            }
            Self::Break { name, note, .. } => {
                ENTRY + footprint::of_name(name) + note.as_deref().map_or(0, footprint::of_note)
            }
            Self::AcquireWith {
                name, attributes, ..
            } => {
                let value = attributes.value.as_ref().map_or(0, footprint::of_value);
                ENTRY + footprint::of_name(name) + 2 * size_of::<AcquireAttributes>() as u64 + value
            }
            Self::SetValue { value, .. } => ENTRY + footprint::of_value(value),
            Self::OpenSession { terms, .. } => {
                let text = terms.as_ref().map_or(0, |terms| terms.text_bytes());
                ENTRY + text as u64 * 2
            }
            Self::CloseSession { notes, .. } => {
                // In a tree that is half full, a note takes less than four times its encoded size.
                ENTRY + notes.as_deref().map_or(0, RunNotes::max_encoded_bytes) as u64 * 4
            }
            Self::Retain { .. }
            | Self::Elapse { .. }
            | Self::Release { .. }
            | Self::Expire { .. }
            | Self::Clock { .. }
            | Self::Tick { .. }
            | Self::RaiseTokens { .. } => ENTRY,
        }
    }

    /// Whether a leader proposes it because a timer is due.
    pub(crate) const fn is_upkeep(&self) -> bool {
        matches!(self, Self::Expire { .. } | Self::Elapse { .. })
    }

    /// How many of the first `commands` go into a batch of `limit` bytes. The first always does.
    pub(crate) fn batch_length<'a>(
        commands: impl Iterator<Item = &'a Self>,
        limit: usize,
    ) -> usize {
        let mut bytes = 0;
        let fits = |command: &&Self| {
            let is_first = bytes == 0;
            bytes += command.max_encoded_bytes();
            is_first || bytes <= limit
        };
        commands.take(MAX_BATCH_COMMANDS).take_while(fits).count()
    }

    /// An upper bound of its size on the wire, in bytes, that is cheap to compute.
    #[must_use]
    pub(crate) fn max_encoded_bytes(&self) -> usize {
        const NUMBERS: usize = 80;
        match self {
            Self::Call { name, .. } | Self::Acquire { name, .. } => NUMBERS + name.as_str().len(),
            Self::Break { name, note, .. } => {
                NUMBERS
                    + name.as_str().len()
                    + note.as_deref().map_or(0, BreakNote::max_encoded_bytes)
            }
            Self::AcquireWith {
                name, attributes, ..
            } => NUMBERS + name.as_str().len() + attributes.max_encoded_bytes(),
            Self::SetValue { value, .. } => NUMBERS + value.len(),
            Self::OpenSession { terms, .. } => {
                NUMBERS + terms.as_ref().map_or(0, |terms| terms.text_bytes())
            }
            Self::CloseSession { notes, .. } => {
                NUMBERS + notes.as_deref().map_or(0, RunNotes::max_encoded_bytes)
            }
            Self::Release { .. }
            | Self::Retain { .. }
            | Self::Expire { .. }
            | Self::Elapse { .. }
            | Self::Clock { .. }
            | Self::Tick { .. }
            | Self::RaiseTokens { .. } => NUMBERS,
        }
    }
}

/// The outcome of a [`Command`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Outcome {
    /// Of `OpenSession`: the new session, which calls must name.
    Opened(SessionId),
    /// Of `Call`: whether it locked or unlocked. Of `Release`, `Retain`, `SetValue` and `Break`:
    /// whether the lock was held.
    Call(bool),
    /// Of `Acquire` and `AcquireWith`.
    Acquired(Acquired),
    /// Of `CloseSession` and `Expire`: whether the session was open. Of `Elapse`: whether the lock
    /// was retained.
    Dropped(bool),
    /// Of `Clock`, `Tick` and `RaiseTokens`.
    Noted,
    /// Of a call: it was not executed. The reason depends on the state alone, so every replica
    /// finds the same.
    Refused(Refusal),
}

/// The part of a lock that a command has changed. A queue entry is named by its ordinal, the
/// op number of the command that made it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Touched {
    /// It was locked or unlocked as an unowned lock.
    Unowned,
    /// An entry that holds the lock before or after the change.
    Holder(OpNumber),
    /// An entry that has joined or left the queue.
    Waiter(OpNumber),
}
