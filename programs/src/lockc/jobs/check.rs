//! `lockc jobs check`. In doubt it raises the alarm: only a success that it has seen passes.

use std::time::{Duration, SystemTime};

use super::due::DueRun;
use super::options::CheckOptions;
use super::table::{failure, paused, runs_since};
use super::{old_server, read_jobs};
use crate::escape::escaped;
use crate::exit::{Exit, complain};
use crate::lockc::lazy_client::LazyClient;
use crate::lockc::successes::{ended_successes, retained_successes, when_and_by};
use crate::lockc::{exit_after, print};
use crate::phrases::{HolderName, ago, stamp};
use crate::records::Success;
use crate::view::jobs::{Job, Jobs};
use lockservice::clerk::{Clerk, InspectError};
use lockservice::internals::record::{prefix_of, prefixes_of};
use lockservice::internals::service::{HistoryFilter, Records};
use lockservice::types::{LockName, UnixTime};

/// An exit code, and what to say after the name of the job.
type Verdict = (Exit, String);

pub(super) async fn check(
    clerk: &Clerk,
    name: &LockName,
    options: &CheckOptions,
) -> Result<Exit, InspectError> {
    let job = name.as_str();
    let due = |once_per| DueRun::new(name, options, once_per, SystemTime::now());
    let ((exit, mut verdict), successes) = match options.once_per.as_ref().map(due) {
        None => check_age(clerk, job, options.within.unwrap_or_default()).await?,
        Some(Ok(due)) => check_run(clerk, job, &due).await?,
        Some(Err(error)) => {
            complain("lockc", &error);
            return Ok(Exit::Usage);
        }
    };
    // The verdict stands without its cause, which needs the right to look at the job's own lock.
    if exit == Exit::No
        && let Ok(cause) = cause(clerk, name, successes).await
    {
        verdict = format!("{verdict}; {cause}");
    }
    let line = format!("{} {verdict}", escaped(job));
    Ok(exit_after(print(&line).await, exit))
}

/// Names each job whose last run has failed.
pub(super) async fn check_all(client: &LazyClient, clerk: &Clerk) -> Result<Exit, InspectError> {
    let view = read_jobs(clerk, "").await?;
    let now = SystemTime::now();
    let line = |job: &Job| Some(format!("{}: {}", escaped(&job.name), failure(job, now)?));
    let failing: Vec<_> = view.jobs.iter().filter_map(line).collect();
    if !failing.is_empty() {
        return Ok(exit_after(print(&failing.join("\n")).await, Exit::No));
    }
    if let Some(server) = old_server(client).await {
        let problem = format!("cannot tell: {server}, which keeps no outcomes of runs");
        complain("lockc", &problem);
        return Ok(Exit::Unavailable);
    }
    let since = view.runs_since.map_or_default(runs_since);
    let verdict = format!("No job's last run has failed. {since}");
    Ok(exit_after(print(&verdict).await, Exit::Yes))
}

/// Says why a job with these `successes` has no newer one.
async fn cause(
    clerk: &Clerk,
    name: &LockName,
    successes: Vec<Success>,
) -> Result<String, InspectError> {
    let lock = clerk.show(name).await?;
    let history = clerk
        .filtered_history(name.as_str(), HistoryFilter::Jobs)
        .await?;
    let complete_since = history.complete_since;
    // Of all names with this prefix, the job's own is the first.
    let mut jobs = Jobs::new(name.as_str(), 1);
    jobs.include(name.as_str());
    jobs.extend(successes);
    let job = jobs.view(&[lock], Some(history)).jobs.remove(0);
    let now = SystemTime::now();
    let running = job.running.first().map(|it| {
        let since = it
            .since
            .map_or_default(|since| format!(", which began {}", ago(since, now)));
        format!("it is still running, by {}{since}", HolderName(it))
    });
    let causes = [paused(&job, now), running, failure(&job, now)];
    let causes: Vec<_> = causes.into_iter().flatten().collect();
    if causes.is_empty() {
        let last = job.last_success.map(|it| UnixTime(it.success.at));
        let since = last.unwrap_or_default().max(complete_since);
        return Ok(format!("no run was seen since {}", stamp(since.time())));
    }
    Ok(causes.join("; "))
}

async fn check_run(
    clerk: &Clerk,
    job: &str,
    due: &DueRun,
) -> Result<(Verdict, Vec<Success>), InspectError> {
    let passes = |it: &Success| it.occasion(job).is_some_and(|it| due.is_met_by(&it));
    let successes = successes(clerk, job, passes).await?;
    let now = SystemTime::now();
    let start = humantime::format_rfc3339_seconds(due.start);
    let overdue = format!("is overdue: its run of {start} has no success");
    let best = successes.iter().max_by_key(|it| (passes(it), it.recency()));
    let verdict = match best {
        Some(it) if passes(it) => (Exit::Yes, format!("succeeded {}", when_and_by(it, now))),
        // The name of the record shows a job that has another schedule or zone than this check.
        Some(it) => {
            let record = escaped(it.record.as_str());
            (Exit::No, format!("{overdue}; the last record is {record}"))
        }
        None => (Exit::No, overdue),
    };
    Ok((verdict, successes))
}

async fn check_age(
    clerk: &Clerk,
    job: &str,
    within: Duration,
) -> Result<(Verdict, Vec<Success>), InspectError> {
    // The distance counts in both directions, or a success that a wrong clock has dated next year
    // would silence the alarm until then.
    let distance = |it: &Success| UnixTime::from(SystemTime::now()).0.abs_diff(it.at);
    let is_recent = |it: &Success| distance(it) <= within.as_secs();
    let successes = successes(clerk, job, is_recent).await?;
    let now = SystemTime::now();
    let verdict = match successes.iter().min_by_key(|it| distance(it)) {
        Some(it) if is_recent(it) => (Exit::Yes, format!("succeeded {}", when_and_by(it, now))),
        Some(it) if UnixTime(it.at).time() > now => {
            let verdict = "has a success that is dated in the future: check the clocks";
            (Exit::No, verdict.to_owned())
        }
        Some(it) => {
            let last = when_and_by(it, now);
            (Exit::No, format!("is overdue: it last succeeded {last}"))
        }
        None => {
            let verdict = "has no success that the servers remember";
            (Exit::No, verdict.to_owned())
        }
    };
    Ok((verdict, successes))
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
