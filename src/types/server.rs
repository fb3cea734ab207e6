//! The id of a server: its index in the list of servers.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A server, by its index in the list of [`Servers`].
///
/// Displayed as a letter: `A` is the first.
///
/// [`Servers`]: crate::transport::Servers
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "u8", into = "u8")]
pub struct ServerId(u8);

impl ServerId {
    /// The first server of the list: the primary of a pair when both servers start empty.
    pub const A: Self = Self(0);
    /// The second server of the list.
    pub const B: Self = Self(1);
    /// The two servers of a pair, in order.
    pub const BOTH: [Self; 2] = [Self::A, Self::B];

    /// The maximum number of servers: one for each letter.
    pub(crate) const COUNT: u8 = 26;

    /// Returns the server with the given index in the list, from 0.
    ///
    /// # Errors
    ///
    /// [`ServerIdError`] from index 26 on.
    pub fn at(index: usize) -> Result<Self, ServerIdError> {
        u8::try_from(index).map_or(Err(ServerIdError), Self::try_from)
    }

    /// The first `count` servers, in order.
    pub(crate) fn first(
        count: usize,
    ) -> impl DoubleEndedIterator<Item = Self> + ExactSizeIterator + Clone {
        let count = u8::try_from(count).unwrap_or(Self::COUNT);
        (0..count.min(Self::COUNT)).map(Self)
    }

    /// The server's index in the list, from 0.
    #[must_use]
    pub const fn index(self) -> usize {
        self.0 as usize
    }

    /// The other server of a pair.
    #[must_use]
    pub const fn peer(self) -> Self {
        match self {
            Self::A => Self::B,
            _ => Self::A,
        }
    }
}

impl TryFrom<u8> for ServerId {
    type Error = ServerIdError;

    fn try_from(index: u8) -> Result<Self, ServerIdError> {
        match index {
            0..Self::COUNT => Ok(Self(index)),
            _ => Err(ServerIdError),
        }
    }
}

impl From<ServerId> for u8 {
    fn from(server: ServerId) -> Self {
        server.0
    }
}

impl fmt::Display for ServerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        char::from(b'A' + self.0).fmt(f)
    }
}

/// A number is not a valid [`ServerId`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
#[error("a server index must be less than 26")]
pub struct ServerIdError;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_shown_as_a_letter_and_its_index_is_checked_when_it_is_decoded() {
        let shown = |index: usize| ServerId::at(index).map(|server| server.to_string());
        assert_eq!(shown(0).as_deref(), Ok("A"));
        assert_eq!(shown(25).as_deref(), Ok("Z"));
        assert_eq!(shown(26), Err(ServerIdError));
        assert_eq!(shown(256), Err(ServerIdError));
        let decode = |index: u8| postcard::from_bytes::<ServerId>(&[index]);
        assert_eq!(decode(25), ServerId::at(25).map_err(|_| unreachable!()));
        assert!(decode(26).is_err());
    }

    #[test]
    fn a_server_of_a_pair_is_one_byte_and_has_one_peer() {
        for (index, server) in ServerId::BOTH.into_iter().enumerate() {
            assert_eq!(server.index(), index);
            assert_eq!(postcard::to_vec(&server), Ok(vec![u8::from(server)]));
            assert_ne!(server.peer(), server);
            assert_eq!(server.peer().peer(), server);
        }
    }
}
