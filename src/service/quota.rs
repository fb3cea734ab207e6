//! Quotas: the limits that an access policy sets for all clients of one identity together.

use std::fmt;
use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

use crate::config::MAX_SESSION_ENTRIES;

/// A quota that is used up, and its size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Quota {
    /// Open sessions.
    Sessions(NonZeroU32),
    /// Locks that are held or waited for, by one identity or in one session.
    Locks(NonZeroU32),
    /// Calls in a second, to each server.
    CallsPerSecond(NonZeroU32),
}

impl fmt::Display for Quota {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (what, quota) = match *self {
            Self::Sessions(quota) => ("sessions", quota),
            // The refusal does not say which it is, and an identity's quota may be the same number.
            Self::Locks(MAX_SESSION_ENTRIES) => {
                return write!(
                    f,
                    "held and awaited locks of this session or identity, whose limit is \
                     {MAX_SESSION_ENTRIES}"
                );
            }
            Self::Locks(quota) => ("held and awaited locks", quota),
            Self::CallsPerSecond(quota) => ("calls per second", quota),
        };
        write!(f, "{what} of this identity, whose quota is {quota}")
    }
}
