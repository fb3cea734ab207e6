//! Picks the rows of a page that a table of jobs needs.

use std::collections::{BTreeMap, BTreeSet};

use super::Row;
use crate::service::record::{Occasions, Recency, recency, series, split};
use crate::service::{GrantEnd, GrantKind};
use crate::types::LockName;

/// What a row may mean for a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Concern {
    Success,
    Run,
    LostRun,
}

impl Concern {
    pub(super) fn of(row: &Row) -> Option<Self> {
        match row.kind {
            GrantKind::Run(note) => note.is_job.then_some(Self::Run),
            GrantKind::Plain if row.end.is_loss() => Some(Self::LostRun),
            GrantKind::Plain => (row.end == GrantEnd::RetentionEnded).then_some(Self::Success),
            GrantKind::Pause => None,
        }
    }
}

/// What a page has so far. Its rows come the newest first.
#[derive(Debug, Default)]
pub(super) struct JobRows {
    /// The newest success of each series.
    successes: BTreeMap<(String, Occasions), (Recency, LockName)>,
    runs: BTreeSet<(LockName, Concern)>,
}

impl JobRows {
    /// Whether the page lacks a newer row of the same concern and job.
    pub(super) fn admits(&mut self, row: &Row, name: &LockName) -> bool {
        match Concern::of(row) {
            Some(Concern::Success) => self.admits_success(row, name),
            Some(run) => self.runs.insert((name.clone(), run)),
            None => false,
        }
    }

    /// Whether a retention that has ended was a record, and the newest of its series.
    fn admits_success(&mut self, row: &Row, name: &LockName) -> bool {
        let Some((job, occasions)) = series(name) else {
            return split(name).is_some();
        };
        let holder = row.terms.as_ref().and_then(|it| it.name.as_ref());
        let success = (recency(row.since, row.token, holder), name.clone());
        let series = (job.to_owned(), occasions);
        let is_newest = self.successes.get(&series).is_none_or(|it| *it < success);
        if is_newest {
            self.successes.insert(series, success);
        }
        is_newest
    }
}
