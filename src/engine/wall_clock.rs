//! The wall clock of a server. It dates grants and raises tokens, and no timeout depends on it.

use std::time::SystemTime;

use crate::types::{OpNumber, Token, UnixTime};

/// Where a server reads the time of day. A simulation replaces the system's clock.
#[derive(Debug, Clone, Copy)]
pub struct WallClock(pub fn() -> SystemTime);

impl WallClock {
    pub(super) fn seconds(self) -> UnixTime {
        self.0().into()
    }

    /// The op number from which a state that begins now counts.
    pub(super) fn first_op(self) -> OpNumber {
        OpNumber(Token::floor_at(self.0()).0)
    }
}

impl Default for WallClock {
    fn default() -> Self {
        Self(SystemTime::now)
    }
}
