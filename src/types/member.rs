//! The members of a cluster of three or five servers.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// Identifies a member. Chosen at random when its data directory is created.
///
/// A server that has lost its disk becomes another member, because it no longer knows its promises.
/// Shown as eight hexadecimal digits.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct MemberId(pub u32);

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

impl FromStr for MemberId {
    type Err = MemberIdError;

    fn from_str(text: &str) -> Result<Self, MemberIdError> {
        let is_whole = text.len() == 8;
        let number = u32::from_str_radix(text, 16).ok().filter(|_| is_whole);
        number.map(Self).ok_or(MemberIdError)
    }
}

/// The text is not a [`MemberId`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
#[error("a member id must be eight hexadecimal digits, as `lockc members list` shows them")]
pub struct MemberIdError;

/// A term of consensus: at most one member leads in each.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Term(pub u64);

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
