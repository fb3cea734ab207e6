//! Keeps fencing tokens above the clock.
//!
//! Within one state, tokens rise because they count. A state that is restored from a backup, or
//! that replaces another pair or cluster, does not know the tokens that were granted elsewhere. All
//! that the two share is the time. So tokens stay above the leader's clock in microseconds, which
//! advances faster than grants use numbers up. A clock that is behind lowers nothing.

use super::{Machine, Outcome};
use crate::service::Revision;
use crate::types::{Token, UnixTime};

/// The protocol version from which servers can let tokens follow the clock.
pub(crate) const CLOCK_TOKENS_VERSION: u16 = 16;

impl Machine {
    /// Makes the tokens of a new state follow the clock from its start.
    #[must_use]
    pub const fn following_clock(mut self) -> Self {
        self.required_version = Some(CLOCK_TOKENS_VERSION);
        self
    }

    /// Whether [`Command::Clock`](super::Command::Clock) raises tokens. The replay of a stored log
    /// must give the same tokens, so that begins only with the command that says so.
    #[must_use]
    pub fn tokens_follow_clock(&self) -> bool {
        self.required_version >= Some(CLOCK_TOKENS_VERSION)
    }

    /// No token so far is above this number.
    #[must_use]
    pub fn highest_token(&self) -> Token {
        Token(self.highest().0)
    }

    pub(super) fn tick(&mut self, time: UnixTime) -> Outcome {
        self.clock = time;
        self.raise_tokens(Token(0))
    }

    /// Raises later tokens above a number, and above the clock.
    pub(super) fn raise_tokens(&mut self, above: Token) -> Outcome {
        let by_clock = Token::floor_at(self.clock.time());
        let floor = above.clamp(by_clock, Token::MAX_RAISED);
        self.revision = self.revision.max(Revision(floor.0));
        Outcome::Noted
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::Command;
    use crate::types::ServerId;

    fn highest_after(machine: &mut Machine, command: &Command) -> u64 {
        machine.apply(command, ServerId::A);
        machine.highest().0
    }

    #[test]
    fn only_raise_tokens_changes_the_meaning_of_the_clock() {
        let machine = &mut Machine::default();
        let clock = |seconds| Command::Clock {
            time: UnixTime(seconds),
        };
        let tick = Command::Tick { time: UnixTime(2) };
        assert_eq!(highest_after(machine, &tick), 2_000_000);
        assert_eq!(highest_after(machine, &clock(3)), 2_000_000);
        assert_eq!(machine.required_version(), None);

        let raise = Command::RaiseTokens { above: Token(0) };
        assert_eq!(highest_after(machine, &raise), 3_000_000);
        assert_eq!(highest_after(machine, &clock(5)), 5_000_000);
        assert_eq!(highest_after(machine, &clock(4)), 5_000_000);
        assert_eq!(machine.required_version(), Some(16));
    }

    #[test]
    fn no_clock_and_no_operator_makes_tokens_inexact_in_json() {
        const ROOM: u64 = 1_000_000_000_000_000;
        let machine = &mut Machine::default();
        let time = UnixTime(u64::MAX);
        let by_clock = highest_after(machine, &Command::Tick { time });
        let above = Token(u64::MAX);
        let by_operator = highest_after(machine, &Command::RaiseTokens { above });
        assert!(by_clock + ROOM <= by_operator);
        assert!(by_operator + ROOM < 1 << 53);
    }
}
