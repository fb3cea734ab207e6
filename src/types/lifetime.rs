//! How long the record of a job's success lasts, and how the state stores that.
//!
//! A record is a retained lock, and a [`Retention`] is at most a day. A longer record states its
//! lifetime in its value, and its retention runs slower by the number of days in that lifetime: two
//! weeks are a retention of a day, of which each second stands for fourteen. So records need no
//! command and no state of their own.

use std::time::Duration;

#[cfg(feature = "server")]
use super::LockValue;
use super::Retention;

const DAY: u32 = 86_400;

/// How long a success is remembered, in whole seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lifetime(u32);

impl Lifetime {
    /// The longest one that a retention can express by itself.
    pub const DAY: Self = Self(DAY);
    /// The longest one that ends: ten leap years.
    pub const LONGEST: Self = Self(3_660 * DAY);
    /// It never ends. Listings show it as a hundred years, which every client can format.
    pub const FOREVER: Self = Self(36_500 * DAY);

    /// None unless `time` is whole seconds, from a second to [`Self::LONGEST`].
    #[must_use]
    pub fn new(time: Duration) -> Option<Self> {
        let seconds = u32::try_from(time.as_secs()).ok()?;
        let is_valid = time.subsec_nanos() == 0 && (1..=Self::LONGEST.0).contains(&seconds);
        is_valid.then_some(Self(seconds))
    }

    /// Reads what [`Self::value`] has written.
    #[cfg(feature = "server")]
    pub(crate) fn parse(value: &LockValue) -> Option<Self> {
        match value.as_str().strip_prefix("remember=")? {
            "forever" => Some(Self::FOREVER),
            time => Self::new(Duration::from_secs(time.strip_suffix('s')?.parse().ok()?)),
        }
    }

    /// The value of the record. None up to a day, which the retention can state alone.
    pub(crate) fn value(self) -> Option<String> {
        match self {
            Self::FOREVER => Some("remember=forever".to_owned()),
            Self(seconds) => (seconds > DAY).then(|| format!("remember={seconds}s")),
        }
    }

    /// The lifetime as a span of time.
    #[must_use]
    pub const fn duration(self) -> Duration {
        Duration::from_secs(self.0 as u64)
    }

    /// The time that the record has left, if its retention has `left`.
    #[cfg(any(test, feature = "server"))]
    pub(crate) fn time_left(self, left: Retention) -> Duration {
        match self {
            Self::FOREVER => self.duration(),
            _ => left.duration() * self.days(),
        }
    }

    /// The retention that stands for the time `left`, rounded up.
    pub(crate) fn retention(self, left: Duration) -> Duration {
        let almost_a_unit = Duration::from_nanos(u64::from(self.days() - 1));
        Retention::MAX.min((left + almost_a_unit) / self.days())
    }

    const fn days(self) -> u32 {
        self.0.div_ceil(DAY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retention_never_stands_for_less_than_the_time_left() {
        for lifetime in [1, DAY, DAY + 1, 14 * DAY, Lifetime::LONGEST.0 - 1].map(Lifetime) {
            for left in [Duration::from_nanos(1), lifetime.duration()] {
                let stored = Retention::new(lifetime.retention(left)).expect("at most a day");
                let excess = lifetime.time_left(stored).checked_sub(left);
                assert!(excess.is_some_and(|it| it.as_secs() < 4), "{lifetime:?}");
            }
        }
    }
}
