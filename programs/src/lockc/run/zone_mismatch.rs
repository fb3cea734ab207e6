//! Detects a cron that reads a schedule in another time zone than `lockc` does.
//!
//! Several of its starts can then fall into one period, and all but the first are skipped. Crons
//! differ in whether they obey `CRON_TZ` and `TZ`, so `lockc` cannot correct its zone, and warns.

use std::fmt;

use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

use super::at::At;
use super::options::RunOptions;
use crate::lockc::schedule::Schedule;
use crate::lockc::zone;

/// How late a start may be and still count as on the schedule. It allows for a slow wrapper, and is
/// below the 15 minutes by which zones differ at least.
const MAX_LATE: SignedDuration = SignedDuration::from_mins(5);

/// A start that is off its schedule in our zone, but on it in a zone that cron may use.
#[derive(Debug)]
pub(super) struct ZoneMismatch {
    /// What names that zone.
    source: &'static str,
}

impl ZoneMismatch {
    pub(super) fn find(
        options: &RunOptions,
        schedule: &Schedule,
        ours: &TimeZone,
        start: Timestamp,
    ) -> Option<Self> {
        let is_backfill = matches!(options.at, Some(At::Time(_) | At::Date(..)));
        if is_backfill || planned_time(schedule, ours, start).is_some() {
            return None;
        }
        let period = schedule.period_of_start(start, ours)?;
        zone::of_cron().find_map(|(source, theirs)| {
            let planned = planned_time(schedule, &theirs, start)?;
            let previous = schedule.period_at(planned - SignedDuration::from_secs(1), &theirs)?;
            // Different zones do no harm for as long as each start has a period of its own.
            let is_harmless = schedule.period_of_start(previous.start, ours)?.start < period.start;
            (!is_harmless).then_some(Self { source })
        })
    }
}

/// The scheduled time that explains a `start`, if there is one in `zone`.
fn planned_time(schedule: &Schedule, zone: &TimeZone, start: Timestamp) -> Option<Timestamp> {
    let planned = schedule.period_of_start(start, zone)?.start;
    (start.duration_since(planned) <= MAX_LATE).then_some(planned)
}

impl fmt::Display for ZoneMismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "this start fits the schedule in the time zone of {}, but not in that of lockc; \
             give --time-zone the zone that your scheduler uses",
            self.source
        )
    }
}
