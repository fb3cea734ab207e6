//! `lockc jobs`: lists, checks and pauses the jobs that run once, and saves their records.
//!
//! The timeout applies to each request, not to the command: many records take many requests.

pub(super) mod check;
mod due;
pub(super) mod import;
mod options;
mod pause;
mod resume;
mod table;

use std::collections::BTreeSet;
use std::time::SystemTime;

use serde_json::to_string_pretty;

use self::options::JobsCommand;
pub(super) use self::options::JobsOptions;
use super::lazy_client::{Failure, LazyClient};
use super::listing::list_all;
use super::schedule::Period;
use super::survey::{Wait, survey};
use super::{exit_after, print, print_either};
use crate::exit::{Exit, complain};
use crate::records::Success;
use crate::saved;
use crate::view::jobs::{Jobs, JobsView};
use crate::view::table::terminal_width;
use lockservice::clerk::{Clerk, InspectError};
use lockservice::internals::record::{KeyOrPeriod, split};
use lockservice::internals::service::{HistoryFilter, RUNS_VERSION, Records};

/// `has_timeout`: the user has set `--timeout`.
pub(super) async fn run(client: LazyClient, options: JobsOptions, has_timeout: bool) -> Exit {
    if options.command.is_some() && (options.json || !options.prefix.is_empty()) {
        let problem = "--prefix and --json apply only to `lockc jobs` without a command; to export \
                       some records, write `export --prefix`";
        complain("lockc", &problem);
        return Exit::Usage;
    }
    let mut client = client.reader();
    let exit = execute(&mut client, options, has_timeout).await;
    client.close().await;
    exit.unwrap_or_else(|failure| failure.report())
}

async fn execute(
    client: &mut LazyClient,
    options: JobsOptions,
    has_timeout: bool,
) -> Result<Exit, Failure> {
    let clerk = client.clerk().await?;
    Ok(match options.command {
        None => list(&clerk, &options.prefix, options.json).await?,
        Some(JobsCommand::Check(options)) => match &options.job {
            Some(name) => check::check(&clerk, name, &options).await?,
            None => check::check_all(client, &clerk).await?,
        },
        Some(JobsCommand::Pause(options)) => pause::pause(client, &options, has_timeout).await,
        Some(JobsCommand::Resume { name }) => resume::resume(client, &name).await?,
        Some(JobsCommand::Export { prefix }) => export(client, &prefix).await?,
        Some(JobsCommand::Import(options)) => import::import(client, &clerk, &options).await,
    })
}

async fn list(clerk: &Clerk, prefix: &str, is_json: bool) -> Result<Exit, InspectError> {
    let view = read_jobs(clerk, prefix).await?;
    let text = || table::jobs_table(&view, SystemTime::now(), terminal_width());
    let printed = print_either(is_json, || to_string_pretty(&view), text);
    Ok(exit_after(printed.await, Exit::Yes))
}

pub(super) async fn read_jobs(clerk: &Clerk, prefix: &str) -> Result<JobsView, InspectError> {
    let mut jobs = Jobs::new(prefix, usize::MAX);
    let locks = clerk.filtered_list(prefix, Records::Newest).await?;
    let retained: Vec<_> = locks.iter().flat_map(Success::retained).collect();
    warn_of_mixed_forms(&retained);
    jobs.extend(retained);
    // The history is read last, so that a record or a run which ends in between is not missed.
    let history = clerk.filtered_history(prefix, HistoryFilter::Jobs).await?;
    Ok(jobs.view(&locks, Some(history)))
}

/// `ADDRESS has version 0.17.0`, if a server answers that knows neither outcomes nor pauses.
async fn old_server(client: &LazyClient) -> Option<String> {
    let reports = survey(&client.cluster, client.timeout, Wait::Briefly).await;
    let mut answered = reports.iter().filter_map(|it| it.status.as_ref().ok());
    let old = answered.find(|it| it.protocol < RUNS_VERSION)?;
    Some(format!("{} has version {}", old.address, old.version))
}

/// Warns of each job with records of both a schedule and a duration, as each form runs by itself.
fn warn_of_mixed_forms(retained: &[Success]) {
    let mut by_schedule = BTreeSet::new();
    let mut by_duration = BTreeSet::new();
    for (job, occasion) in retained.iter().filter_map(|it| split(&it.record)) {
        match occasion {
            KeyOrPeriod::Key { key } if Period::start_of_key(&key).is_none() => continue,
            KeyOrPeriod::Key { .. } => by_schedule.insert(job),
            KeyOrPeriod::Period { .. } => by_duration.insert(job),
        };
    }
    for job in by_schedule.intersection(&by_duration) {
        let warning = format!(
            "warning: {job} has records of both a schedule and a duration, so it may run twice in \
             a period; give all its starters the same form"
        );
        complain("lockc", &warning);
    }
}

/// Prints nothing until it has all records, so that a failure leaves no file that can be imported.
async fn export(client: &mut LazyClient, prefix: &str) -> Result<Exit, Failure> {
    let listing = list_all(client, prefix).await?;
    let records: Vec<_> = listing.locks.iter().flat_map(Success::retained).collect();
    if records.is_empty() {
        complain("lockc", &"warning: the servers have no record to export");
    }
    let text = saved::format(&records, None, listing.cluster, listing.date);
    Ok(exit_after(print(&text).await, Exit::Yes))
}
