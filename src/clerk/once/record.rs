//! The name of the record of a success, and how long it is kept.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::clerk::error::OnceError;
use crate::types::{LockName, Retention};

/// A record outlasts its period by one more period, and at least by this: the clocks of the
/// candidates may differ by as much.
const LEAST_SKEW: Duration = Duration::from_mins(1);

/// What a job runs once for.
#[derive(Debug, Clone)]
pub(super) enum Occasion {
    Key(String),
    Period(Duration),
}

/// The lock whose retention says that a job has succeeded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Record {
    /// It begins with the job's name, so that a prefix in an access policy covers both.
    pub(super) name: LockName,
    pub(super) retention: Duration,
    /// The first second of the period, as Unix time.
    pub(super) period: Option<u64>,
}

impl Record {
    /// The record for a candidate that starts at `now`.
    pub(super) fn of(
        job: &LockName,
        occasion: &Occasion,
        now: SystemTime,
    ) -> Result<Self, OnceError> {
        let job = job.as_str();
        let (name, retention, period) = match *occasion {
            Occasion::Key(ref key) if key.is_empty() => return Err(OnceError::EmptyKey),
            Occasion::Key(ref key) => (format!("{job}/.once/{key}"), Retention::MAX, None),
            Occasion::Period(length) => {
                if length.is_zero() || length.subsec_nanos() != 0 || length > Retention::MAX {
                    return Err(OnceError::InvalidPeriod(length));
                }
                let now = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
                let seconds = length.as_secs();
                let start = now - now % seconds;
                let retention = Retention::MAX.min(length + length.max(LEAST_SKEW));
                let name = format!("{job}/.once-per/{seconds}s/{start}");
                (name, retention, Some(start))
            }
        };
        let bytes = name.len();
        Ok(Self {
            name: LockName::new(name).map_err(|_| OnceError::TooLong { bytes })?,
            retention,
            period,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(occasion: &Occasion, now: u64) -> Result<Record, OnceError> {
        let job = LockName::new("job").expect("a name");
        Record::of(&job, occasion, UNIX_EPOCH + Duration::from_secs(now))
    }

    /// Releases must agree on these names, or a job would run once for each.
    #[test]
    fn a_period_counts_from_the_epoch_and_is_remembered_beyond_its_end() {
        for (seconds, now, start, kept) in [
            (1, 7, 7, 61),
            (60, 119, 60, 120),
            (3_600, 7_200, 7_200, 7_200),
            (3_600, 10_799, 7_200, 7_200),
            (86_400, 90_000, 86_400, 86_400),
        ] {
            let period = Occasion::Period(Duration::from_secs(seconds));
            let record = record(&period, now).expect("a record");
            let name = format!("job/.once-per/{seconds}s/{start}");
            assert_eq!(record.name.as_str(), name);
            assert_eq!(record.period, Some(start));
            assert_eq!(record.retention.as_secs(), kept);
        }
    }

    #[test]
    fn a_key_is_remembered_for_a_day() {
        let record = record(&Occasion::Key("2031-04-05".into()), 0).expect("a record");
        assert_eq!(record.name.as_str(), "job/.once/2031-04-05");
        assert_eq!((record.period, record.retention), (None, Retention::MAX));
    }

    #[test]
    fn what_no_record_can_cover_is_refused() {
        for period in [0, 500, 1_500, 86_401_000, u64::MAX].map(Duration::from_millis) {
            let refused = record(&Occasion::Period(period), 0);
            assert_eq!(refused, Err(OnceError::InvalidPeriod(period)));
        }
        let key = |bytes| record(&Occasion::Key("k".repeat(bytes)), 0);
        assert_eq!(key(0), Err(OnceError::EmptyKey));
        assert!(key(1_014).is_ok());
        assert_eq!(key(1_015), Err(OnceError::TooLong { bytes: 1_025 }));
    }
}
