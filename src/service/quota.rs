//! Quotas: the limits that an access policy sets for all clients of one identity together.

use std::fmt;
use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

/// A quota that is used up, and its size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Quota {
    /// Open sessions.
    Sessions(NonZeroU32),
    /// Locks that are held or waited for.
    Locks(NonZeroU32),
    /// Calls in a second, to each server.
    CallsPerSecond(NonZeroU32),
}

impl fmt::Display for Quota {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (what, quota) = match self {
            Self::Sessions(quota) => ("sessions", quota),
            Self::Locks(quota) => ("held and awaited locks", quota),
            Self::CallsPerSecond(quota) => ("calls per second", quota),
        };
        write!(f, "{what} of this identity, whose quota is {quota}")
    }
}
