//! Formats the table of jobs for people.

use std::time::SystemTime;

use crate::escape::escaped;
use crate::phrases::{HolderName, roughly};
use crate::view::jobs::Job;
use crate::view::table::{Column, table};
use lockservice::inspect::QueueEntryInfo;
use lockservice::internals::record::KeyOrPeriod;
use lockservice::types::UnixTime;

/// Returns a table with a row for each job, for a terminal with `width` columns.
pub(super) fn jobs_table(jobs: &[Job], now: SystemTime, width: Option<usize>) -> String {
    let row = |job: &Job| {
        let success = &job.last_success.success;
        let age = now.duration_since(UnixTime(success.at).time());
        [
            escaped(&job.name).to_string(),
            format!("{} ago", roughly(age.unwrap_or_default())),
            escaped(success.by().unwrap_or("-")).to_string(),
            occasion(&job.last_success.occasion),
            if job.paused {
                "(paused)".to_owned()
            } else {
                sessions(&job.running, job.running.len() as u64)
            },
            sessions(&job.queue, job.waiters),
        ]
    };
    let columns = [
        Column::Shrinks("JOB"),
        Column::Whole("LAST SUCCESS"),
        Column::Shrinks("BY"),
        Column::Shrinks("FOR"),
        Column::Shrinks("RUNNING"),
        Column::Shrinks("WAITING"),
    ];
    let mut text = table(&columns, jobs.iter().map(row).collect(), width);
    if jobs.iter().any(|it| it.paused) {
        text.push_str("\n\nA paused job does not run until `lockc unlock JOB` resumes it.");
    }
    text
}

/// `v42`, or `1h from 2031-04-05T01:00:00Z`.
fn occasion(occasion: &KeyOrPeriod) -> String {
    match *occasion {
        KeyOrPeriod::Key { ref key } => escaped(key).to_string(),
        KeyOrPeriod::Period {
            period,
            period_seconds: seconds,
        } => {
            let start = humantime::format_rfc3339_seconds(UnixTime(period).time());
            let mut units = [(86_400, "d"), (3_600, "h"), (60, "m")].into_iter();
            let whole = units.find(|(size, _)| seconds.is_multiple_of(*size));
            let (size, unit) = whole.unwrap_or((1, "s"));
            format!("{}{unit} from {start}", seconds / size)
        }
    }
}

/// Names the first of `count` sessions, and counts the others.
fn sessions(listed: &[QueueEntryInfo], count: u64) -> String {
    match (listed.first().map(HolderName), count) {
        (_, 0) => "-".to_owned(),
        (None, _) => count.to_string(),
        (Some(first), 1) => first.to_string(),
        (Some(first), _) => format!("{first} +{}", count - 1),
    }
}
