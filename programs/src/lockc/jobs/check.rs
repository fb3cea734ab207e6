//! `lockc jobs check`. In doubt it raises the alarm: only a success that it has seen passes.

use std::time::{Duration, SystemTime};

use super::due::DueRun;
use super::options::CheckOptions;
use crate::escape::escaped;
use crate::exit::{Exit, complain};
use crate::lockc::successes::{ended_successes, retained_successes, when_and_by};
use crate::lockc::{exit_after, print};
use crate::records::Success;
use lockservice::clerk::{Clerk, InspectError};
use lockservice::internals::record::{prefix_of, prefixes_of};
use lockservice::internals::service::{HistoryFilter, Records};
use lockservice::types::UnixTime;

/// An exit code, and what to say after the name of the job.
type Verdict = (Exit, String);

pub(super) async fn check(clerk: &Clerk, options: &CheckOptions) -> Result<Exit, InspectError> {
    let job = options.job.as_str();
    let due = |once_per| DueRun::new(options, once_per, SystemTime::now());
    let (exit, verdict) = match options.once_per.as_ref().map(due) {
        None => check_age(clerk, job, options.within.unwrap_or_default()).await?,
        Some(Ok(due)) => check_run(clerk, job, &due).await?,
        Some(Err(error)) => {
            complain("lockc", &error);
            return Ok(Exit::Usage);
        }
    };
    let line = format!("{} {verdict}", escaped(job));
    Ok(exit_after(print(&line).await, exit))
}

async fn check_run(clerk: &Clerk, job: &str, due: &DueRun) -> Result<Verdict, InspectError> {
    let passes = |it: &Success| it.occasion(job).is_some_and(|it| due.is_met_by(&it));
    let successes = successes(clerk, job, passes).await?;
    let now = SystemTime::now();
    let start = humantime::format_rfc3339_seconds(due.start);
    let overdue = format!("is overdue: its run of {start} has no success");
    let best = successes.iter().max_by_key(|it| (passes(it), it.recency()));
    Ok(match best {
        Some(it) if passes(it) => (Exit::Yes, format!("succeeded {}", when_and_by(it, now))),
        // The name of the record shows a job that has another schedule or zone than this check.
        Some(it) => {
            let record = escaped(it.record.as_str());
            (Exit::No, format!("{overdue}; the last record is {record}"))
        }
        None => (Exit::No, overdue),
    })
}

async fn check_age(clerk: &Clerk, job: &str, within: Duration) -> Result<Verdict, InspectError> {
    // The distance counts in both directions, or a success that a wrong clock has dated next year
    // would silence the alarm until then.
    let distance = |it: &Success| UnixTime::from(SystemTime::now()).0.abs_diff(it.at);
    let is_recent = |it: &Success| distance(it) <= within.as_secs();
    let successes = successes(clerk, job, is_recent).await?;
    let now = SystemTime::now();
    Ok(match successes.into_iter().min_by_key(distance) {
        Some(it) if is_recent(&it) => (Exit::Yes, format!("succeeded {}", when_and_by(&it, now))),
        Some(it) if UnixTime(it.at).time() > now => {
            let verdict = "has a success that is dated in the future: check the clocks";
            (Exit::No, verdict.to_owned())
        }
        Some(it) => {
            let last = when_and_by(&it, now);
            (Exit::No, format!("is overdue: it last succeeded {last}"))
        }
        None => {
            let verdict = "has no success that the servers remember";
            (Exit::No, verdict.to_owned())
        }
    })
}

/// The successes of `job`, as far as they matter. The newest record usually `passes`. Only if it
/// does not are the others read, and then the history.
pub(in crate::lockc) async fn successes(
    clerk: &Clerk,
    job: &str,
    passes: impl Fn(&Success) -> bool,
) -> Result<Vec<Success>, InspectError> {
    let prefix = prefix_of(job);
    let newest = retained_successes(clerk, &prefix, Records::Newest).await?;
    let newest = newest.into_iter().filter(|it| it.is_of(job));
    let newest = newest.max_by_key(Success::recency);
    let is_past = |it: &Success| UnixTime(it.at).time() <= SystemTime::now();
    let mut successes = match newest {
        Some(newest) if passes(&newest) && is_past(&newest) => return Ok(vec![newest]),
        Some(_) => retained_successes(clerk, &prefix, Records::All).await?,
        None => Vec::new(),
    };
    if !successes.iter().any(|it| it.is_of(job) && passes(it)) {
        successes.extend(ended_successes(clerk, &prefix, HistoryFilter::All).await?);
    }
    successes.retain(|it| it.is_of(job));
    if successes.is_empty() {
        check_right(clerk, job).await?;
    }
    Ok(successes)
}

/// Errors if the access policy hides both kinds of record, which a listing omits in silence.
async fn check_right(clerk: &Clerk, job: &str) -> Result<(), InspectError> {
    let show = async |prefix: String| clerk.show(&prefix).await.map(drop);
    let [keys, periods] = prefixes_of(job).map(show);
    let (keys, periods) = tokio::join!(keys, periods);
    keys.or(periods)
}
