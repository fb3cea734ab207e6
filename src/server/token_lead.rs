//! Reports fencing tokens that are ahead of the clock.
//!
//! A restored or new state takes its tokens from the clock. So once a wrong clock or an operator
//! has raised tokens beyond the clock, a restore repeats them unless they are raised again.

use std::convert::Infallible;
use std::fmt;
use std::time::{Duration, SystemTime};

use tokio::time::sleep;

use super::Shared;
use crate::types::Token;

/// A lead up to this is not reported. A minute: clocks differ a little, and a restore takes longer.
const TOLERANCE: Duration = Duration::from_mins(1);

/// How often a server compares its tokens with its clock, which can be corrected at any time.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// With a `peer_timeout` above a minute, which only tests set, there are this many checks in it. A
/// simulated week would otherwise consist of little else.
const CHECKS_IN_PEER_TIMEOUT: u32 = 30;

/// How far tokens are ahead of a clock. It displays as a warning, without the final period.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TokenLead {
    /// No token so far is above this number.
    pub highest: Token,
    /// How long the clock needs to reach that number.
    pub ahead: Duration,
}

impl TokenLead {
    /// Returns the lead of `highest` over the time `now`, if it is worth a warning.
    #[must_use]
    pub fn of(highest: Token, now: SystemTime) -> Option<Self> {
        let micros = highest.get().saturating_sub(Token::floor_at(now).get());
        let ahead = Duration::from_micros(micros);
        (ahead > TOLERANCE).then_some(Self { highest, ahead })
    }

    /// Whether the operator has to hear of this lead, after the one of the `previous` check.
    fn is_news(self, previous: Option<Self>) -> bool {
        previous.is_none_or(|previous| self.ahead > previous.ahead + TOLERANCE)
    }
}

impl fmt::Display for TokenLead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ahead = humantime::format_duration(Duration::from_secs(self.ahead.as_secs()));
        write!(
            f,
            "tokens have reached {}, which is {ahead} ahead of the clock. Until the clock has \
             caught up, a restore or a loss of the state repeats tokens, unless you then run \
             `lockc raise-tokens` with the highest token that a resource has seen",
            self.highest
        )
    }
}

impl Shared {
    pub(super) fn token_lead(&self, highest: Option<Token>) -> Option<TokenLead> {
        TokenLead::of(highest?, self.wall_clock.0())
    }

    /// Logs whenever tokens get ahead of the clock, or further ahead.
    pub(super) async fn report_token_lead(&self) -> Infallible {
        let mut previous = None;
        let interval = CHECK_INTERVAL.max(self.timing.peer_timeout / CHECKS_IN_PEER_TIMEOUT);
        loop {
            sleep(interval).await;
            let lead = self.token_lead(self.engine.highest_token().await);
            if let Some(lead) = lead.filter(|lead| lead.is_news(previous)) {
                tracing::warn!("{lead}");
            }
            previous = lead;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lead_is_reported_beyond_a_minute_and_again_when_it_grows_by_as_much() {
        let lead = |seconds: u64| TokenLead::of(Token(seconds * 1_000_000), SystemTime::UNIX_EPOCH);
        assert_eq!(lead(60), None);
        let is_news = |seconds, previous| lead(seconds).unwrap().is_news(lead(previous));
        assert!(is_news(61, 0));
        assert!(!is_news(160, 100));
        assert!(is_news(161, 100));
    }
}
