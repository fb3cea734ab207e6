//! The table of jobs. The servers know no jobs, so it has those whose records they remember.

use std::collections::BTreeMap;

use serde::{Serialize, Serializer};

use super::locks::{QueueEntryView, is_false};
use crate::records::Success;
use lockservice::inspect::{LockInfo, QueueEntryInfo};
use lockservice::internals::record::{KeyOrPeriod, split};

/// The first jobs, by name, of those with a prefix.
#[derive(Debug)]
pub(crate) struct Jobs<'a> {
    prefix: &'a str,
    most: usize,
    by_name: BTreeMap<String, Job>,
    is_truncated: bool,
}

/// The JSON of `lockc jobs`.
#[derive(Debug, Serialize)]
pub(crate) struct JobsView {
    pub(crate) jobs: Vec<Job>,
    /// Whether jobs or their last successes may be missing.
    #[serde(skip_serializing_if = "is_false")]
    pub(crate) truncated: bool,
}

#[derive(Debug, Serialize)]
pub(crate) struct Job {
    pub(crate) name: String,
    pub(crate) last_success: LastSuccess,
    /// Whether its lock is held without an owner, as after `lockc lock`.
    #[serde(skip_serializing_if = "is_false")]
    pub(crate) paused: bool,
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

impl<'a> Jobs<'a> {
    pub(crate) const fn new(prefix: &'a str, most: usize) -> Self {
        Self {
            prefix,
            most,
            by_name: BTreeMap::new(),
            is_truncated: false,
        }
    }

    /// Adds who runs each job and who waits, as far as `locks` has the job's lock.
    pub(crate) fn view(mut self, locks: &[LockInfo]) -> JobsView {
        for lock in locks {
            if let Some(job) = self.by_name.get_mut(lock.name.as_str()) {
                job.paused = lock.is_unowned;
                job.running = lock.holders().filter(|it| !it.is_left).cloned().collect();
                job.waiters = lock.waiters;
                job.queue = lock.queue().cloned().collect();
            }
        }
        JobsView {
            jobs: self.by_name.into_values().collect(),
            truncated: self.is_truncated,
        }
    }

    fn add(&mut self, success: Success) {
        let Some((name, occasion)) = split(&success.record) else {
            return;
        };
        let is_newer = |job: &Job| job.last_success.success.recency() > success.recency();
        if !name.starts_with(self.prefix) || self.by_name.get(name).is_some_and(is_newer) {
            return;
        }
        let job = Job {
            name: name.to_owned(),
            last_success: LastSuccess { success, occasion },
            paused: false,
            running: Vec::new(),
            waiters: 0,
            queue: Vec::new(),
        };
        self.by_name.insert(job.name.clone(), job);
        if self.by_name.len() > self.most {
            self.by_name.pop_last();
            self.is_truncated = true;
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

fn entries<S: Serializer>(entries: &[QueueEntryInfo], to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(entries.iter().map(QueueEntryView::new))
}
