//! A pause: a retained grant whose value has a mark, and a reason.
//!
//! The mark is stored, so all releases must agree on it. Every client and server builds and reads
//! it here. A server of 0.17.0 sees an ordinary retention, which ends within a day.

use super::{LockInfo, QueueEntryInfo};
use crate::types::{LockValue, UnixTime};

/// How the value of a pause begins: without an end, and with one.
const ENDLESS: &str = "lockservice pause until resumed, of ";
const TIMED: &str = "lockservice pause for a time, of ";
/// What stands between the time and the reason.
const BEFORE_REASON: &str = ": ";

/// What the value of a pause says. Its author is the name of the grant's session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pause<'a> {
    /// When its author asked for it. An import makes a new grant, so the grant cannot tell that.
    pub since: UnixTime,
    /// Whether only a break ends it. The leader then starts no timer for its retention.
    pub is_endless: bool,
    /// Why the lock is paused.
    pub reason: &'a str,
}

impl<'a> Pause<'a> {
    /// The longest reason, in bytes. With the mark, it fits into a value.
    pub const MAX_REASON_BYTES: usize = 900;

    /// Returns the pause that holds `lock`, with its grant.
    #[must_use]
    pub fn of_lock(lock: &'a LockInfo) -> Option<(Self, &'a QueueEntryInfo)> {
        lock.holders().find_map(|it| Some((Self::of(it)?, it)))
    }

    /// Returns the pause that `holder` is. Until it is retained, it may still end with its session.
    #[must_use]
    pub fn of(holder: &'a QueueEntryInfo) -> Option<Self> {
        holder.retained_for?;
        Self::parse(holder.value.as_ref()?)
    }

    /// Reads what [`Self::value`] has written.
    pub(crate) fn parse(value: &'a LockValue) -> Option<Self> {
        let value = value.as_str();
        let endless = value.strip_prefix(ENDLESS);
        let rest = endless.or_else(|| value.strip_prefix(TIMED))?;
        let (since, reason) = rest.split_once(BEFORE_REASON)?;
        Some(Self {
            since: humantime::parse_rfc3339(since).ok()?.into(),
            is_endless: endless.is_some(),
            reason,
        })
    }

    /// The value of its grant.
    #[must_use]
    pub fn value(&self) -> String {
        let mark = if self.is_endless { ENDLESS } else { TIMED };
        let since = humantime::format_rfc3339_seconds(self.since.time());
        format!("{mark}{since}{BEFORE_REASON}{}", self.reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Releases must agree on these values, as they are stored.
    #[test]
    fn a_pause_states_its_time_its_reason_and_whether_it_ends() {
        for (is_endless, mark) in [(true, "until resumed"), (false, "for a time")] {
            let pause = Pause {
                since: UnixTime(60),
                is_endless,
                reason: "step 2: new schema",
            };
            let text = format!(
                "lockservice pause {mark}, of 1970-01-01T00:01:00Z: {}",
                pause.reason
            );
            assert_eq!(pause.value(), text);
            assert_eq!(Pause::parse(&text.parse().expect("a value")), Some(pause));
            let reason = &"x".repeat(Pause::MAX_REASON_BYTES);
            assert!(LockValue::new(Pause { reason, ..pause }.value()).is_ok());
        }
        for text in ["paused: why", "lockservice pause for a time, of today: why"] {
            assert_eq!(Pause::parse(&text.parse().expect("a value")), None);
        }
    }
}
