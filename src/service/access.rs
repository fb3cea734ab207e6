//! The rights that an access policy grants, and its denials.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::types::Digest;

/// Something that a client may do with a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Right {
    /// Lock, unlock, acquire and release it.
    Lock,
    /// See who holds it, and who waits.
    #[doc(alias = "Read")]
    Look,
    /// Take it from its holder.
    Break,
}

impl Right {
    /// Every right.
    pub const ALL: [Self; 3] = [Self::Lock, Self::Look, Self::Break];
}

impl fmt::Display for Right {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Lock => "lock",
            Self::Look => "look",
            Self::Break => "break",
        })
    }
}

/// Why the access policy of a server denies a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum Denial {
    /// The policy does not know who the client is.
    #[error("the access policy of the server knows no such client")]
    Unknown,
    /// The client lacks a right.
    #[error("the access policy of the server gives this client no right to `{0}` here")]
    Lacks(Right),
    /// The request is only for administrators.
    #[error("the access policy of the server must give this client `admin = true` for that")]
    NotAdmin,
}

/// The access policy of a server, as a client sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AccessStatus {
    /// Who the client is to the server; `None` if the policy does not know it.
    pub identity: Option<String>,
    /// The digest of the policy. Servers with the same policy have the same one.
    pub policy: Digest,
}

impl AccessStatus {
    /// Creates the status.
    #[must_use]
    pub const fn new(identity: Option<String>, policy: Digest) -> Self {
        Self { identity, policy }
    }
}
