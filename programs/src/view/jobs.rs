//! The table of jobs. The servers know no jobs, so it has the names of which they remember a
//! record or a reported run, and those that are paused.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde::{Serialize, Serializer};

use super::history::GrantView;
use super::locks::{QueueEntryView, is_false};
use crate::records::Success;
use lockservice::inspect::{EndedGrant, History, LockInfo, QueueEntryInfo, RunOutcome};
use lockservice::internals::record::{KeyOrPeriod, split};
use lockservice::internals::service::Pause;
use lockservice::types::UnixTime;

/// The first jobs, by name, of those with a prefix.
#[derive(Debug)]
pub(crate) struct Jobs<'a> {
    prefix: &'a str,
    most: usize,
    by_name: BTreeMap<String, Job>,
    is_truncated: bool,
}

/// The jobs, by name. It serializes to the JSON of `lockc jobs`.
#[derive(Debug)]
pub(crate) struct JobsView {
    pub(crate) jobs: Vec<Job>,
    /// Runs that ended earlier may be missing. `None` if the history could not be read.
    pub(crate) runs_since: Option<UnixTime>,
    /// Whether jobs, their last successes or their last runs may be missing.
    pub(crate) truncated: bool,
}

#[derive(Debug, Default, Serialize)]
pub(crate) struct Job {
    pub(crate) name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) last_success: Option<LastSuccess>,
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "grant")]
    pub(crate) last_run: Option<EndedGrant>,
    /// Whether a pause holds its lock, or nobody does, as after `lockc lock`.
    #[serde(skip_serializing_if = "is_false")]
    pub(crate) paused: bool,
    /// The grant of a pause.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "entry")]
    pub(crate) paused_by: Option<QueueEntryInfo>,
    #[serde(serialize_with = "entries")]
    pub(crate) running: Vec<QueueEntryInfo>,
    pub(crate) waiters: u64,
    /// The first waiters.
    #[serde(serialize_with = "entries")]
    pub(crate) queue: Vec<QueueEntryInfo>,
}

#[derive(Debug, Serialize)]
pub(crate) struct LastSuccess {
    #[serde(flatten)]
    pub(crate) success: Success,
    #[serde(flatten)]
    pub(crate) occasion: KeyOrPeriod,
}

impl Job {
    /// Its last run, unless that has succeeded.
    pub(crate) fn failed_run(&self) -> Option<&EndedGrant> {
        let run = self.last_run.as_ref();
        run.filter(|it| it.outcome != Some(RunOutcome::Succeeded))
    }

    fn add_lock(&mut self, lock: &LockInfo) {
        self.paused_by = Pause::of_lock(lock).map(|(_, grant)| grant.clone());
        self.paused = lock.is_unowned || self.paused_by.is_some();
        let is_running = |it: &&QueueEntryInfo| !it.is_left && Pause::of(it).is_none();
        self.running = lock.holders().filter(is_running).cloned().collect();
        self.waiters = lock.waiters;
        self.queue = lock.queue().cloned().collect();
    }

    /// Whether a success was recorded after the grant of `run`. Its client has then not reported
    /// it, as one of 0.17.0 does not, or has died before its release.
    fn has_succeeded_since(&self, run: &EndedGrant) -> bool {
        self.last_success.as_ref().is_some_and(|last| {
            let Success { token, at, .. } = last.success;
            token.map_or(at > run.until.0, |token| token > run.token)
        })
    }
}

impl<'a> Jobs<'a> {
    pub(crate) const fn new(prefix: &'a str, most: usize) -> Self {
        Self {
            prefix,
            most,
            by_name: BTreeMap::new(),
            is_truncated: false,
        }
    }

    /// Lists the job `name`, even if the servers remember nothing of it. Returns its row, unless
    /// the table has no room for that.
    pub(crate) fn include(&mut self, name: &str) -> Option<&mut Job> {
        if name.starts_with(self.prefix) && !self.by_name.contains_key(name) {
            let job = Job {
                name: name.to_owned(),
                ..Job::default()
            };
            self.by_name.insert(name.to_owned(), job);
            if self.by_name.len() > self.most {
                self.by_name.pop_last();
                self.is_truncated = true;
            }
        }
        self.by_name.get_mut(name)
    }

    /// Adds the runs and the ended records of `history`, and then the state of each job's lock, as
    /// far as `locks` has it.
    pub(crate) fn view(mut self, locks: &[LockInfo], history: Option<History>) -> JobsView {
        let runs_since = history.as_ref().map(|it| it.complete_since);
        self.is_truncated |= history.as_ref().is_none_or(|it| it.is_truncated);
        let grants = history.map_or_default(|it| it.grants);
        let (of_records, mut runs): (Vec<_>, Vec<_>) =
            grants.into_iter().partition(|it| split(&it.name).is_some());
        self.extend(of_records.into_iter().filter_map(Success::ended));
        runs.retain(|it| it.is_job || it.may_be_lost_run());
        let reported = runs.iter().filter(|it| it.is_job).map(|it| &it.name);
        let paused = locks.iter().filter(|it| Pause::of_lock(it).is_some());
        for name in reported.chain(paused.map(|it| &it.name)) {
            self.include(name.as_str());
        }
        for run in runs {
            if let Some(job) = self.by_name.get_mut(run.name.as_str()) {
                let is_current =
                    run.outcome == Some(RunOutcome::Succeeded) || !job.has_succeeded_since(&run);
                job.last_run = is_current.then_some(run);
            }
        }
        for lock in locks {
            if let Some(job) = self.by_name.get_mut(lock.name.as_str()) {
                job.add_lock(lock);
            }
        }
        JobsView {
            jobs: self.by_name.into_values().collect(),
            runs_since,
            truncated: self.is_truncated,
        }
    }

    fn add(&mut self, success: Success) {
        let Some((name, occasion)) = split(&success.record) else {
            return;
        };
        let is_newer = |last: &LastSuccess| last.success.recency() > success.recency();
        if let Some(job) = self.include(name)
            && !job.last_success.as_ref().is_some_and(is_newer)
        {
            job.last_success = Some(LastSuccess { success, occasion });
        }
    }
}

impl Extend<Success> for Jobs<'_> {
    fn extend<I: IntoIterator<Item = Success>>(&mut self, successes: I) {
        for success in successes {
            self.add(success);
        }
    }
}

/// The JSON has two lists, because scripts may rely on a `last_success` in each of `jobs`.
impl Serialize for JobsView {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Json<'a> {
            jobs: Vec<&'a Job>,
            without_success: Vec<&'a Job>,
            #[serde(skip_serializing_if = "Option::is_none")]
            runs_since: Option<u64>,
            #[serde(skip_serializing_if = "is_false")]
            truncated: bool,
        }
        let (jobs, without_success) = self.jobs.iter().partition(|it| it.last_success.is_some());
        let json = Json {
            jobs,
            without_success,
            runs_since: self.runs_since.map(|it| it.0),
            truncated: self.truncated,
        };
        json.serialize(to)
    }
}

#[expect(clippy::ref_option, reason = "serde calls it so")]
fn grant<S: Serializer>(grant: &Option<EndedGrant>, to: S) -> Result<S::Ok, S::Error> {
    grant.as_ref().map(GrantView::new).serialize(to)
}

#[expect(clippy::ref_option, reason = "serde calls it so")]
fn entry<S: Serializer>(entry: &Option<QueueEntryInfo>, to: S) -> Result<S::Ok, S::Error> {
    entry.as_ref().map(QueueEntryView::new).serialize(to)
}

fn entries<S: Serializer>(entries: &[QueueEntryInfo], to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(entries.iter().map(QueueEntryView::new))
}
