//! Formats the table of jobs for people.

use std::time::SystemTime;

use crate::escape::escaped;
use crate::phrases::{HolderName, ago, pause, run_end, stamp};
use crate::view::jobs::{Job, JobsView};
use crate::view::table::{Column, table};
use lockservice::inspect::QueueEntryInfo;
use lockservice::internals::record::KeyOrPeriod;
use lockservice::types::UnixTime;

/// Returns a table with a row for each job, for a terminal with `width` columns.
pub(super) fn jobs_table(view: &JobsView, now: SystemTime, width: Option<usize>) -> String {
    let jobs = &view.jobs;
    let or_dash = |cell: Option<String>| cell.unwrap_or_else(|| "-".to_owned());
    let row = |job: &Job| {
        let last = job.last_success.as_ref();
        [
            escaped(&job.name).to_string(),
            or_dash(last.map(|it| ago(UnixTime(it.success.at), now))),
            or_dash(last.and_then(|it| Some(escaped(it.success.by()?).to_string()))),
            or_dash(last.map(|it| occasion(&it.occasion))),
            match (job.failed_run(), &job.last_run) {
                (Some(run), _) => format!("{}, {}", run_end(run), ago(run.until, now)),
                (None, run) => or_dash(run.as_ref().map(|_| "ok".to_owned())),
            },
            sessions(&job.running, job.running.len() as u64),
            sessions(&job.queue, job.waiters),
            paused_by(job, now).unwrap_or_default(),
        ]
    };
    let columns = [
        Column::Shrinks("JOB"),
        Column::Whole("LAST SUCCESS"),
        Column::Shrinks("BY"),
        Column::Shrinks("FOR"),
        Column::Shrinks("LAST RUN"),
        Column::Shrinks("RUNNING"),
        Column::Shrinks("WAITING"),
        Column::Optional("PAUSED"),
    ];
    let mut text = table(&columns, jobs.iter().map(row).collect(), width);
    if jobs.iter().any(|it| it.paused) {
        text.push_str("\n\nA paused job does not run until `lockc jobs resume JOB`.");
    }
    if let Some(since) = view.runs_since
        && jobs.iter().any(|it| it.last_run.is_none())
    {
        text.extend(["\n\n", &runs_since(since)]);
    }
    text
}

/// Who has paused the job, when and why; none if it is not paused.
pub(super) fn paused_by(job: &Job, now: SystemTime) -> Option<String> {
    let author = job.paused_by.as_ref().and_then(|it| pause(it, now));
    author.or_else(|| job.paused.then(|| "an unowned lock".to_owned()))
}

pub(super) fn runs_since(since: UnixTime) -> String {
    let since = stamp(since.time());
    format!("Runs before {since} may be missing: the servers keep them only in memory.")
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
