//! The entries of a lock's queue: its holders and waiters.

use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

use super::command::Touched;
use crate::service::{LockMode, Revision};
use crate::types::{IdentityHash, OpNumber, Seq, SessionId, Token, UnixTime};

/// The op number of the command that made a queue entry. A watch reports it as `Update::ticket`.
pub(super) type Ordinal = OpNumber;

/// A session's request for the lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct AcquireRequest {
    pub(super) session: SessionId,
    /// The call that requested it.
    pub(super) seq: Seq,
    pub(super) mode: LockMode,
    /// Whose quota it counts against.
    pub(super) identity: Option<IdentityHash>,
    /// The weight of the request. A chunk of a snapshot carries the weight separately.
    #[serde(skip, default = "default_weight")]
    pub(super) weight: NonZeroU32,
}

const fn default_weight() -> NonZeroU32 {
    NonZeroU32::MIN
}

/// A grant of the lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Grant {
    pub(super) token: Token,
    /// The revision at which the lock became contended.
    pub(super) contended: Option<Revision>,
    pub(super) since: UnixTime,
}

impl Grant {
    /// The revision of its last change.
    pub(super) fn changed(self) -> Revision {
        self.contended.unwrap_or(Revision(self.token.0))
    }
}

/// A queue entry: a holder or a waiter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct QueueEntry {
    pub(super) request: AcquireRequest,
    pub(super) grant: Option<Grant>,
}

impl QueueEntry {
    pub(super) const fn touched(&self, ordinal: Ordinal) -> Touched {
        match self.grant {
            Some(_) => Touched::Holder(ordinal),
            None => Touched::Waiter(ordinal),
        }
    }
}

/// A holder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Holder {
    pub(super) ordinal: Ordinal,
    pub(super) request: AcquireRequest,
    pub(super) grant: Grant,
}

impl Holder {
    pub(super) const fn entry(&self) -> QueueEntry {
        QueueEntry {
            request: self.request,
            grant: Some(self.grant),
        }
    }
}
