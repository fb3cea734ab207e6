//! Parses what identifies a job that runs once, alike for `lockc run` and the HTTP gateway.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;
use jiff::{SignedDuration, Timestamp};

use crate::options::{self, DurationError};
use lockservice::internals::clerk::Remember;

/// The first second of the year 10000, which RFC 3339 cannot write. It also keeps milliseconds
/// from being taken for seconds.
const END: Duration = Duration::from_hours(2_932_897 * 24);

/// The least Unix time without `@`, in 2001. Smaller numbers are probably dates, such as 20310405.
const LEAST_BARE_SECONDS: u64 = 1_000_000_000;

/// Why a text is not a valid period.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(crate) enum PeriodError {
    #[error(transparent)]
    Duration(#[from] DurationError),
    #[error("months and years differ in length: use a schedule such as `@monthly`, or days")]
    Calendar,
}

/// Parses a period, whose range the clerk checks. Rejects months and years, because humantime would
/// take a month for 30.44 days.
pub(crate) fn period(text: &str) -> Result<Duration, PeriodError> {
    let period = options::span(text)?;
    let mut units = text.split(|it: char| !it.is_alphabetic());
    let is_calendar = units.any(|it| it.starts_with("mon") || it.starts_with('y'));
    (!is_calendar)
        .then_some(period)
        .ok_or(PeriodError::Calendar)
}

/// Why a text is not a valid time to remember a success.
#[derive(Debug, thiserror::Error)]
#[error("expected `forever` or a duration: {0}")]
pub(crate) struct RememberError(DurationError);

/// Parses how long a success is remembered. The clerk checks the range.
pub(crate) fn remember(text: &str) -> Result<Remember, RememberError> {
    if text.trim() == "forever" {
        return Ok(Remember::Forever);
    }
    options::span(text)
        .map(Remember::For)
        .map_err(RememberError)
}

/// Parses Unix time, a date, or a time with its zone.
pub(crate) fn time(text: &str) -> Option<SystemTime> {
    let since = since_epoch(text).filter(|it| *it < END)?;
    Some(UNIX_EPOCH + since)
}

fn since_epoch(text: &str) -> Option<Duration> {
    if let Ok(seconds) = text.strip_prefix('@').unwrap_or(text).parse::<u64>() {
        let is_unix_time = text.starts_with('@') || seconds >= LEAST_BARE_SECONDS;
        return is_unix_time.then(|| Duration::from_secs(seconds));
    }
    let text = without_fraction(text);
    // The pieces are combined here, because jiff's timestamps end a day before the year 9999 does.
    let pieces = Pieces::parse(&text).ok()?;
    let offset = match pieces.time() {
        Some(_) => pieces.to_numeric_offset()?.duration_since(Offset::UTC),
        None => SignedDuration::ZERO,
    };
    if offset.abs() >= SignedDuration::from_hours(24) || pieces.time_zone_annotation().is_some() {
        return None;
    }
    let local = pieces.date().to_datetime(pieces.time().unwrap_or_default());
    let epoch = Offset::UTC.to_datetime(Timestamp::UNIX_EPOCH);
    (local.duration_since(epoch) - offset).try_into().ok()
}

/// Drops the fraction of a second, which selects no period, and of which jiff takes only 9 digits.
fn without_fraction(text: &str) -> String {
    let Some((whole, rest)) = text.split_once('.').filter(|it| it.0.contains(':')) else {
        return text.to_owned();
    };
    let zone = rest.trim_start_matches(|it: char| it.is_ascii_digit());
    format!("{whole}{zone}")
}
