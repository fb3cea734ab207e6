//! Which record a request for a job means, and how long that is kept.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::clerk::error::OnceError;
use crate::service::record::{KeyOrPeriod, Record};
use crate::types::{Lifetime, LockName};

/// A record outlasts its period by one more period, and at least by this: the clocks of the
/// candidates may differ by as much.
const LEAST_SKEW: Duration = Duration::from_mins(1);

/// A leap year.
const LONGEST_PERIOD: Duration = Duration::from_hours(366 * 24);

/// How long a request wants its success remembered.
#[derive(Debug, Clone, Copy)]
pub enum Remember {
    /// As long as suits its period. A key has no default: none suits both versions and event ids.
    Default,
    /// For this time.
    For(Duration),
    /// Until the record is broken.
    Forever,
}

/// What a job runs once for.
#[derive(Debug, Clone)]
pub enum Occasion {
    /// A key that the caller has chosen.
    Key(String),
    /// Each period of this length.
    Period(Duration),
}

impl Occasion {
    /// Returns the record for a candidate that starts at `now`.
    ///
    /// # Errors
    ///
    /// [`OnceError`] if no record can cover the key, the period or the time to remember, or if a
    /// key has no such time.
    pub fn record(
        &self,
        job: &LockName,
        remember: Remember,
        now: SystemTime,
    ) -> Result<Record, OnceError> {
        let (which, period) = match *self {
            Self::Key(ref key) if key.is_empty() => return Err(OnceError::EmptyKey),
            Self::Key(ref key) => (KeyOrPeriod::Key { key: key.clone() }, None),
            Self::Period(length) => {
                if length.is_zero() || length.subsec_nanos() != 0 || length > LONGEST_PERIOD {
                    return Err(OnceError::InvalidPeriod(length));
                }
                let now = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
                let period_seconds = length.as_secs();
                let period = now - now % period_seconds;
                let which = KeyOrPeriod::Period {
                    period,
                    period_seconds,
                };
                (which, Some(period))
            }
        };
        let name = which.name(job.as_str());
        let bytes = name.len();
        Ok(Record {
            name: LockName::new(name).map_err(|_| OnceError::TooLong { bytes })?,
            lifetime: self.lifetime(remember)?,
            period,
        })
    }

    fn lifetime(&self, remember: Remember) -> Result<Lifetime, OnceError> {
        let time = match (remember, self) {
            (Remember::Forever, _) => return Ok(Lifetime::FOREVER),
            // With a record that is shorter than the period, the job would run twice in a period.
            (Remember::For(time), Self::Period(length)) if time < *length => {
                return Err(OnceError::InvalidRemember(time));
            }
            (Remember::For(time), _) => time,
            (Remember::Default, Self::Key(_)) => return Err(OnceError::NoRemember),
            (Remember::Default, &Self::Period(length)) => length + length.max(LEAST_SKEW),
        };
        Lifetime::new(time).ok_or(OnceError::InvalidRemember(time))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(occasion: &Occasion, now: u64) -> Result<Record, OnceError> {
        let job = LockName::new("job").expect("a name");
        let now = UNIX_EPOCH + Duration::from_secs(now);
        occasion.record(&job, Remember::Default, now)
    }

    fn for_a_day(occasion: &Occasion) -> Result<Record, OnceError> {
        let job = LockName::new("job").expect("a name");
        occasion.record(&job, Remember::For(Lifetime::DAY.duration()), UNIX_EPOCH)
    }

    /// All releases must agree on the names of records, or a job would run once for each release.
    #[test]
    fn a_period_counts_from_the_epoch_and_is_remembered_beyond_its_end() {
        for (seconds, now, start, kept) in [
            (1, 7, 7, 61),
            (60, 119, 60, 120),
            (3_600, 7_200, 7_200, 7_200),
            (3_600, 10_799, 7_200, 7_200),
            (50_400, 60_000, 50_400, 100_800),
            (86_400, 90_000, 86_400, 172_800),
            (604_800, 700_000, 604_800, 1_209_600),
            (31_622_400, 7, 0, 63_244_800),
        ] {
            let period = Occasion::Period(Duration::from_secs(seconds));
            let record = record(&period, now).expect("a record");
            let name = format!("job/.once-per/{seconds}s/{start}");
            assert_eq!(record.name.as_str(), name);
            assert_eq!(record.period, Some(start));
            assert_eq!(record.lifetime.duration().as_secs(), kept);
        }
    }

    #[test]
    fn a_key_requires_a_time_to_remember() {
        let key = Occasion::Key("2031-04-05".into());
        assert_eq!(record(&key, 0), Err(OnceError::NoRemember));
        let record = for_a_day(&key).expect("a record");
        assert_eq!(record.name.as_str(), "job/.once/2031-04-05");
        assert_eq!((record.period, record.lifetime), (None, Lifetime::DAY));
    }

    #[test]
    fn a_success_is_remembered_for_whole_seconds_and_at_least_for_its_period() {
        let key = Occasion::Key("k".into());
        let minute = Duration::from_mins(1);
        for (occasion, millis, is_valid) in [
            (&key, 0, false),
            (&key, 1_000, true),
            (&key, 1_500, false),
            (&key, 3_660 * 86_400_000, true),
            (&key, 3_660 * 86_400_000 + 1_000, false),
            (&key, u64::MAX, false),
            (&Occasion::Period(minute), 59_000, false),
            (&Occasion::Period(minute), 60_000, true),
        ] {
            let time = Duration::from_millis(millis);
            let found = occasion.lifetime(Remember::For(time));
            let expected = is_valid.then_some(time);
            let expected = expected.ok_or(OnceError::InvalidRemember(time));
            assert_eq!(found.map(Lifetime::duration), expected);
        }
    }

    #[test]
    fn what_no_record_can_cover_is_refused() {
        for period in [0, 500, 1_500, 31_622_401_000, u64::MAX].map(Duration::from_millis) {
            let refused = record(&Occasion::Period(period), 0);
            assert_eq!(refused, Err(OnceError::InvalidPeriod(period)));
        }
        let key = |bytes| for_a_day(&Occasion::Key("k".repeat(bytes)));
        assert_eq!(key(0), Err(OnceError::EmptyKey));
        assert!(key(1_014).is_ok());
        assert_eq!(key(1_015), Err(OnceError::TooLong { bytes: 1_025 }));
    }
}
