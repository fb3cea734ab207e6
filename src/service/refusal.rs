//! Why a server refuses a request.

use serde::{Deserialize, Serialize};

use super::{Denial, Outdated, Quota};
use crate::types::NameError;

/// Why a server refused a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    /// The server has not met its peer yet, has no role, has just started empty, or may be cut off.
    /// This attempt was not executed; an earlier one may have been.
    #[error(
        "the server is not ready: it has no leader, waits for its peer, has just started, may be \
         cut off, or is stopping (its log says more)"
    )]
    NotReady,
    /// The server lost its role before it could answer. The call may have been executed.
    #[error("the server lost its role before it could answer")]
    Interrupted,
    /// The server has reached a limit. This attempt was not executed.
    #[error("the server is overloaded: too many {0}")]
    Overloaded(Resource),
    /// The client's session has expired, was closed, or belonged to a pair that is gone. This
    /// attempt was not executed.
    #[error("the client's session is not known")]
    UnknownSession,
    /// The call is below `first_incomplete`, so its outcome has been forgotten. This attempt was
    /// not executed.
    #[error("the call was given up by its client")]
    GivenUp,
    /// The call is too far ahead of `first_incomplete`. This attempt was not executed.
    #[error("too many calls of one client are unanswered")]
    WindowFull,
    /// The name is not a valid lock name. Nothing was changed.
    #[error(transparent)]
    InvalidName(#[from] NameError),
    /// The lock is owned by a session, and only that session can release it. Nothing was changed.
    #[error("the lock is owned: only its owner can release it")]
    Owned,
    /// The session has no lease, so it cannot own locks. Nothing was changed.
    #[error("the session has no lease")]
    NoLease,
    /// The server failed while it handled the call, which may have been executed.
    #[error("the server failed internally")]
    Internal,
    /// The server is a member of no cluster yet. This attempt was not executed.
    #[error(
        "the server belongs to no cluster yet: if the cluster exists, add the server with `lockc \
         members add`; if its data is lost, see `lockd restore --help`; only for a new cluster run \
         `lockc members init`"
    )]
    NoCluster,
    /// The access policy of the server denies the request. This attempt was not executed.
    #[error(transparent)]
    Denied(#[from] Denial),
    /// A server does not support the request. This attempt was not executed.
    #[error(transparent)]
    Outdated(#[from] Outdated),
    /// The request takes more permits than its mode has. Nothing was changed.
    #[error("the weight must not exceed the number of permits, {permits}, but is {weight}")]
    #[doc(alias = "InvalidWeight")]
    Overweight {
        /// The weight of the request.
        weight: u32,
        /// The permits of its mode; 1 for an exclusive lock.
        permits: u32,
    },
}

impl Refusal {
    /// Whether this attempt may have been executed in spite of the refusal.
    #[must_use]
    pub const fn may_have_executed(self) -> bool {
        matches!(self, Self::Interrupted | Self::Internal)
    }
}

/// A resource that a server limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Resource {
    /// Unanswered calls.
    Calls,
    /// Sessions.
    Clients,
    /// Held locks.
    Locks,
    /// Broken locks that a session has not released yet.
    Broken,
    /// Memory for locks and clients.
    Memory,
    /// What all clients of one identity may use together, by the access policy; or the locks of one
    /// session.
    Quota(Quota),
    /// Connections of clients. No refusal carries this: a clerk concludes it from rejected dials.
    Connections,
}

impl Resource {
    /// Whether waiting does not help.
    #[must_use]
    pub const fn is_lasting(self) -> bool {
        !matches!(self, Self::Calls | Self::Quota(Quota::CallsPerSecond(_)))
    }
}

impl std::fmt::Display for Resource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Calls => "calls in flight",
            Self::Clients => "clients",
            Self::Connections => "connections",
            Self::Locks => "held locks",
            Self::Broken => "broken locks of one session",
            Self::Memory => "locks and clients for their memory",
            Self::Quota(quota) => return quota.fmt(f),
        })
    }
}
