//! The value of `--at`: the time that chooses the period of a job.

use std::time::{Duration, SystemTime};

use jiff::civil::Date;

use crate::jobs;
use crate::options::{self, DurationError};

/// A time, or an offset from the start of this program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum At {
    Time(SystemTime),
    /// A date, and its midnight in UTC.
    Date(Date, SystemTime),
    Later(Duration),
    Earlier(Duration),
}

/// Why a text is not a valid value for `--at`.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum AtError {
    #[error(transparent)]
    Offset(#[from] DurationError),
    #[error(
        "expected an offset (+5m, -1h), Unix time (@1933124400), a date (2031-04-05), or a time \
         with its zone (2031-04-05T03:00:00Z, 2031-04-05T05:00:00+02:00), up to the year 9999"
    )]
    Time,
}

impl At {
    pub(super) fn parse(text: &str) -> Result<Self, AtError> {
        let text = text.trim();
        match text.split_at_checked(1) {
            Some(("+", offset)) => Ok(Self::Later(options::duration(offset)?)),
            Some(("-", offset)) => Ok(Self::Earlier(options::duration(offset)?)),
            _ => {
                let time = jobs::time(text).ok_or(AtError::Time)?;
                let date = Date::strptime("%F", text);
                Ok(date.map_or(Self::Time(time), |date| Self::Date(date, time)))
            }
        }
    }

    pub(super) fn time(self, now: SystemTime) -> SystemTime {
        match self {
            Self::Time(time) | Self::Date(_, time) => time,
            Self::Later(offset) => now + offset,
            Self::Earlier(offset) => now - offset,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    #[test]
    fn a_time_is_an_offset_or_unix_time_or_has_a_zone() {
        let at = |seconds| UNIX_EPOCH + Duration::from_secs(seconds);
        for (text, seconds) in [
            ("+5m", 10_300),
            ("-1h", 6_400),
            ("1000000000", 1_000_000_000),
            ("@7200\n", 7_200),
            ("1970-01-02", 86_400),
            ("1970-01-02T01:00:00Z", 90_000),
            ("1970-01-02T01:00:00.999999999999Z", 90_000),
            ("1970-01-02T06:30:00+05:30", 90_000),
            ("1970-01-01T23:00:00-02:00", 90_000),
            ("9999-12-31T23:59:59Z", 253_402_300_799),
        ] {
            let parsed = At::parse(text).map(|it| it.time(at(10_000)));
            assert_eq!(parsed, Ok(at(seconds)), "{text}");
        }
    }

    #[test]
    fn a_time_without_a_zone_or_out_of_range_is_refused() {
        for text in [
            "",
            "é",
            "5m",
            "20310405",
            "999999999",
            "+",
            "+-5m",
            "+9999999d",
            "1933124400000",
            "2031-02-30",
            "2031-04-05[Europe/Berlin]",
            "2031-04-05T03:00:00",
            "2031-04-05T03:00:00+25:00",
            "1970-01-01T00:00:00+01:00",
            "9999-12-31T23:59:59-01:00",
        ] {
            assert!(At::parse(text).is_err(), "{text}");
        }
    }
}
