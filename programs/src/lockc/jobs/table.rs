//! Formats the table of jobs for people.

use std::time::SystemTime;

use crate::escape::escaped;
use crate::phrases::{HolderName, ago, former_holder, pause, stamp};
use crate::view::jobs::{Job, JobsView};
use crate::view::table::{Column, table};
use lockservice::inspect::{EndedGrant, QueueEntryInfo, RunOutcome};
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
                (Some(run), _) => run_end(run),
                (None, run) => or_dash(run.as_ref().map(|_| "ok".to_owned())),
            },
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
        Column::Whole("LAST RUN"),
        Column::Shrinks("RUNNING"),
        Column::Shrinks("WAITING"),
    ];
    // Authors and reasons would lose their middle in a cell, so they follow the table.
    let failures = jobs.iter().filter_map(|it| Some((it, failure(it, now)?)));
    let pauses = jobs.iter().filter_map(|it| Some((it, paused(it, now)?)));
    let line = |(job, text): (&Job, String)| format!("{}: {text}", escaped(&job.name));
    let mut notes: Vec<_> = failures.chain(pauses).map(line).collect();
    if jobs.iter().any(|it| it.paused) {
        notes.push("A paused job does not run until `lockc jobs resume JOB`.".to_owned());
    }
    if jobs.iter().any(|it| it.last_run.is_none()) {
        notes.extend(view.runs_since.map(runs_since));
    }
    let text = table(&columns, jobs.iter().map(row).collect(), width);
    if notes.is_empty() {
        return text;
    }
    format!("{text}\n\n{}", notes.join("\n"))
}

/// `its last run failed (exit 3) 5 minutes ago, by app@web-1`; none unless it has.
pub(super) fn failure(job: &Job, now: SystemTime) -> Option<String> {
    let run = job.failed_run()?;
    let has_cause = run.outcome != Some(RunOutcome::Failed);
    let cause = has_cause.then(|| format!(" ({})", run_end(run)));
    let cause = cause.unwrap_or_default();
    let when = ago(run.until, now);
    let by = former_holder(run);
    Some(format!("its last run failed{cause} {when}, by {by}"))
}

/// `it was paused by ops@ws 2 days ago: new schema`; none unless it is paused.
pub(super) fn paused(job: &Job, now: SystemTime) -> Option<String> {
    let author = job.paused_by.as_ref().and_then(|it| pause(it, now));
    let author = author.unwrap_or_else(|| "an unowned lock".to_owned());
    job.paused.then(|| format!("it was paused by {author}"))
}

/// The outcome of a run, such as `exit 3`. One that has reported nothing shows how its grant ended.
fn run_end(run: &EndedGrant) -> String {
    let outcome = run.outcome.map(|it| it.to_string());
    outcome.unwrap_or_else(|| run.end.to_string())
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
