use std::io::{Write as _, stderr};
use std::iter::successors;
use std::process::Command;

use jiff::civil::DateTime;

use super::*;

const ZONES: [&str; 7] = [
    "UTC",
    "Europe/Berlin",
    "America/Chicago",
    "America/Santiago",    // changes its clocks at midnight
    "Australia/Lord_Howe", // changes them by half an hour
    "Asia/Kathmandu",
    "Pacific/Auckland",
];

fn time(text: &str) -> Timestamp {
    text.parse().expect(text)
}

/// The starts of the periods after `from`. Checks that each instant between them has that period.
fn starts(schedule: &str, zone: &str, from: &str) -> impl Iterator<Item = Timestamp> {
    let schedule = Schedule::parse(schedule).expect(schedule);
    let zone = TimeZone::get(zone).expect(zone);
    let first = schedule.period_at(time(from), &zone);
    let periods = successors(first, move |last| {
        let period = schedule.period_at(last.end, &zone).expect("a period");
        assert_eq!((period.start, period.end), (last.end, last.next_end));
        let moment = Duration::from_millis(1);
        let soon = (0..6).map(|step| period.start + Duration::from_mins(20 * step) + moment);
        for inside in soon.map(|it| it.min(period.end - moment)) {
            assert_eq!(schedule.period_at(inside, &zone), Some(period), "{inside}");
        }
        assert_eq!(schedule.period_at(period.end - moment, &zone), Some(period));
        Some(period)
    });
    periods.map(|it| it.end)
}

/// The first times of a calendar event of systemd in 2031. None if systemd is not installed.
fn times_of_systemd(event: &str, count: usize) -> Option<Vec<Timestamp>> {
    let mut command = Command::new("systemd-analyze");
    command.args(["calendar", "--base-time=2031-01-01 00:00 UTC", event]);
    command.arg(format!("--iterations={count}"));
    let output = command.env("TZ", "UTC").output().ok()?;
    assert!(output.status.success(), "{output:?}");
    let printed = String::from_utf8(output.stdout).expect("text");
    let times = printed.lines().filter_map(|line| {
        let (_, text) = line.split_once(": ")?;
        let time = DateTime::strptime("%a %F %T UTC", text).ok()?;
        TimeZone::UTC.to_timestamp(time).ok()
    });
    Some(times.collect())
}

/// No time here is skipped or repeated, as systemd differs from cron in those.
#[test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
fn a_year_of_periods_begins_at_the_times_that_systemd_computes() {
    for (schedule, event, count) in [
        ("0 3 * * MON-FRI", "Mon..Fri 03:00", 262),
        ("0 18 * * *", "18:00", 366),
        ("5/30 6-18/12 * * 7", "Sun 06,18:05,35", 210),
        ("0 12 31 * *", "*-*-31 12:00", 8),
        ("@monthly", "monthly", 13),
    ] {
        for zone in ZONES {
            let Some(expected) = times_of_systemd(&format!("{event} {zone}"), count) else {
                let why = "SKIPPED: the oracle for schedules is systemd-analyze";
                // The harness would hide the output of `eprintln`.
                return writeln!(stderr().lock(), "{why}").expect("it is written");
            };
            let found = starts(schedule, zone, "2031-01-01T00:00Z").take(count);
            assert_eq!(found.collect::<Vec<_>>(), expected, "{schedule} in {zone}");
        }
    }
}

#[test]
fn a_fixed_time_has_one_period_when_the_clocks_change_and_a_wildcard_follows_them() {
    let skips = "2031-03-30T00:45+01";
    let repeats = "2031-10-26T00:45+02";
    for (schedule, from, expected) in [
        ("30 2 * * *", skips, "30 03:00, 31 02:30, 01 02:30"),
        ("30 2-14/12 * * *", skips, "30 03:00, 30 14:30, 31 02:30"),
        ("30 * * * *", skips, "30 01:30, 30 03:30, 30 04:30"),
        ("30 2 * * *", repeats, "26 02:30, 27 02:30, 28 02:30"),
        ("0,30 2 * * *", repeats, "26 02:00, 26 02:30, 27 02:00"),
        ("*/30 2 * * *", repeats, "26 02:00, 26 02:30, 26 02:00"),
        ("30 * * * *", repeats, "26 01:30, 26 02:30, 26 02:30"),
        ("@hourly", repeats, "26 01:00, 26 02:00, 26 02:00"),
    ] {
        let zone = "Europe/Berlin";
        let local = starts(schedule, zone, from).map(|it| it.in_tz(zone).expect(zone));
        let shown = local.map(|it| it.strftime("%d %R").to_string());
        let found: Vec<_> = shown.take(3).collect();
        assert_eq!(found.join(", "), expected, "{schedule}");
    }
}

#[test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
fn a_daily_job_has_a_period_for_each_day_of_a_year() {
    for schedule in ["@daily", "45 1 * * *", "15 2 * * *", "30 23 * * *"] {
        for zone in ZONES {
            let all = starts(schedule, zone, "2031-01-01T00:00Z");
            let year = all.take_while(|it| *it <= time("2032-01-01T00:00Z"));
            assert_eq!(year.count(), 365, "{schedule} in {zone}");
        }
    }
}

#[test]
fn only_a_start_that_is_a_little_early_counts_for_the_coming_time() {
    for (schedule, start, key) in [
        ("0 3 * * *", "00:30:00", "2031-04-04T03:00:00.000Z"),
        ("0 3 * * *", "02:58:59", "2031-04-04T03:00:00.000Z"),
        ("0 3 * * *", "02:59:00", "2031-04-05T03:00:00.000Z"),
        ("0 3 * * *", "03:00:00.5", "2031-04-05T03:00:00.000Z"),
        ("* * * * *", "03:00:53", "2031-04-05T03:00:00.000Z"),
        ("* * * * *", "03:00:54", "2031-04-05T03:01:00.000Z"),
    ] {
        let schedule = Schedule::parse(schedule).expect(schedule);
        let start = time(&format!("2031-04-05T{start}Z"));
        let period = schedule.period_of_start(start, &TimeZone::UTC);
        assert_eq!(period.expect("a period").key(), key, "{start}");
    }
}

#[test]
fn a_record_outlasts_its_time_however_early_the_job_succeeds() {
    let schedule = Schedule::parse("@hourly").expect("a schedule");
    let period = schedule.period_at(time("2031-04-05T03:00Z"), &TimeZone::UTC);
    let period = period.expect("a period");
    for (now, minutes) in [
        ("2031-04-06T03:00Z", 121),
        ("2031-04-05T02:59Z", 122),
        ("2031-04-04T03:00Z", 27 * 60),
    ] {
        let lifetime = period.lifetime_beyond(period.next_end, time(now));
        assert_eq!(lifetime, Duration::from_mins(minutes), "{now}");
    }
}

#[test]
fn a_date_selects_the_first_run_of_that_local_day() {
    let zone = TimeZone::get("America/Chicago").expect("a zone");
    let saturday = "2031-04-05".parse().expect("a date");
    for (schedule, start) in [
        ("@hourly", "2031-04-05T00:00-05"),
        ("0 3,22 * * *", "2031-04-05T03:00-05"),
        ("0 3 * * MON-FRI", "2031-04-04T03:00-05"),
    ] {
        let schedule = Schedule::parse(schedule).expect(schedule);
        let period = schedule.period_of_day(saturday, &zone);
        assert_eq!(period.map(|it| it.start), Some(time(start)));
    }
}

/// The days of April 2031, which begins on a Tuesday, on which a period begins.
fn days_of_april(schedule: &str) -> Vec<i8> {
    let all = starts(schedule, "UTC", "2031-04-01T00:00Z");
    let april = all.take_while(|it| *it < time("2031-05-01T00:00Z"));
    april
        .map(|it| TimeZone::UTC.to_datetime(it).day())
        .collect()
}

#[test]
fn ambiguous_day_fields_are_refused_with_a_spelling_for_each_meaning() {
    for (schedule, both, either) in [
        (
            "0 3 1-7 * */7",
            &[6][..],
            &[1, 2, 3, 4, 5, 6, 7, 13, 20, 27][..],
        ),
        ("0 3 */10 * MON", &[21], &[1, 7, 11, 14, 21, 28]),
        ("0 3 */12 * */7", &[13], &[1, 6, 13, 20, 25, 27]),
    ] {
        let message = Schedule::parse(schedule).expect_err(schedule).to_string();
        let offered = message.split('\'').skip(1).step_by(2);
        let days: Vec<_> = offered.map(days_of_april).collect();
        assert_eq!(days, [both, either], "{message}");
    }
}

#[test]
fn day_fields_with_one_meaning_are_accepted() {
    for (schedule, days) in [
        ("0 3 */10 * *", &[1, 11, 21][..]),
        ("0 3 */10 * ?", &[1, 11, 21]),
        ("0 3 * * */7", &[6, 13, 20, 27]),
        ("0 3 1 */3 SUN", &[1, 6, 13, 20, 27]),
    ] {
        assert_eq!(days_of_april(schedule), days, "{schedule}");
    }
}

#[test]
fn a_step_of_weekdays_ends_with_the_week() {
    let days = starts("0 3 * * MON/2", "UTC", "2031-04-06T00:00Z");
    let days = days.map(|it| it.strftime("%a").to_string());
    assert_eq!(
        days.take(4).collect::<Vec<_>>(),
        ["Mon", "Wed", "Fri", "Mon"]
    );
}
