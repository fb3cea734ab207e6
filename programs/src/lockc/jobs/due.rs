//! The last run of a job that is due, and the successes that satisfy it.

use std::time::{Duration, SystemTime};

use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::options::CheckOptions;
use crate::lockc::once_per::{OccurrenceError, OncePer};
use crate::lockc::schedule::{Period, Schedule};
use crate::lockc::zone;
use lockservice::internals::clerk::{Occasion, Remember};
use lockservice::internals::record::KeyOrPeriod;
use lockservice::types::{LockName, UnixTime};

/// The last run whose grace has ended.
#[derive(Debug)]
pub(super) struct DueRun {
    periods: Periods,
    pub(super) start: SystemTime,
    now: SystemTime,
}

#[derive(Debug)]
enum Periods {
    Equal(Duration),
    Scheduled(Schedule, TimeZone),
}

impl DueRun {
    pub(super) fn new(
        job: &LockName,
        options: &CheckOptions,
        once_per: &OncePer,
        now: SystemTime,
    ) -> Result<Self, OccurrenceError> {
        let time = now.checked_sub(options.grace.unwrap_or_default());
        let time = time.ok_or(OccurrenceError::OutOfRange)?;
        let (periods, start) = match (once_per, options.time_zone.clone()) {
            (OncePer::Duration(_), Some(_)) => return Err(OccurrenceError::ZoneWithoutSchedule),
            (&OncePer::Duration(length), None) => {
                let occasion = Occasion::Period(length);
                let record = occasion.record(job, Remember::Default, time)?;
                let start = record.period.map(|start| UnixTime(start).time());
                (Periods::Equal(length), start)
            }
            (OncePer::Schedule(schedule), zone) => {
                let zone = zone.map_or_else(zone::of_machine, Ok)?;
                let time = Timestamp::try_from(time).ok();
                let period = time.and_then(|time| schedule.period_at(time, &zone));
                let start = period.and_then(|period| system_time(period.start));
                (Periods::Scheduled(schedule.clone(), zone), start)
            }
        };
        Ok(Self {
            periods,
            start: start.ok_or(OccurrenceError::OutOfRange)?,
            now,
        })
    }

    /// Whether a success for `occasion` is that of this run, or of a later one that has begun.
    pub(super) fn is_met_by(&self, occasion: &KeyOrPeriod) -> bool {
        let start = self.periods.start_of(occasion);
        start.is_some_and(|start| (self.start..=self.now).contains(&start))
    }
}

impl Periods {
    /// When the period of `occasion` starts, if it is one of these.
    fn start_of(&self, occasion: &KeyOrPeriod) -> Option<SystemTime> {
        match (self, occasion) {
            (
                Self::Equal(length),
                &KeyOrPeriod::Period {
                    period,
                    period_seconds,
                },
            ) => (period_seconds == length.as_secs()).then(|| UnixTime(period).time()),
            (Self::Scheduled(schedule, zone), KeyOrPeriod::Key { key }) => {
                let start = Period::start_of_key(key)?;
                let is_scheduled = schedule.period_at(start, zone)?.start == start;
                system_time(start).filter(|_| is_scheduled)
            }
            _ => None,
        }
    }
}

/// None before 1970.
fn system_time(time: Timestamp) -> Option<SystemTime> {
    Some(UnixTime(time.as_second().try_into().ok()?).time())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_weekday_job_is_due_after_its_grace_and_no_other_record_stands_in() {
        let once_per = OncePer::parse("0 3 * * MON-FRI").expect("a schedule");
        let job = "job".parse().expect("a name");
        let options = CheckOptions {
            job: None,
            failing: false,
            once_per: None,
            time_zone: zone::named("Europe/Berlin").ok(),
            grace: Some(Duration::from_hours(1)),
            within: None,
        };
        // The 9th is a Friday, and 03:00 in Berlin is 01:00 in UTC.
        for (now, recorded, is_met) in [
            ("12T01:59", "09T01:00", true),
            ("12T02:00", "09T01:00", false),
            ("12T02:00", "12T01:00", true),
            ("12T01:30", "12T01:00", true),
            ("12T02:00", "13T01:00", false),
            ("12T09:00", "12T03:00", false),
            ("11T09:00", "08T01:00", false),
        ] {
            let time = humantime::parse_rfc3339(&format!("2021-04-{now}:00Z")).expect("a time");
            let due = DueRun::new(&job, &options, &once_per, time).expect("a run");
            let key = format!("2021-04-{recorded}:00.000Z");
            assert_eq!(
                due.is_met_by(&KeyOrPeriod::Key { key }),
                is_met,
                "{now}, {recorded}"
            );
        }
    }
}
