//! Picks the rows of a page that a table of jobs needs.

use std::collections::BTreeMap;

use super::Row;
use crate::service::record::{Occasions, Recency, recency, series, split};
use crate::types::LockName;

/// The newest success of each series that a page has so far.
#[derive(Debug, Default)]
pub(super) struct JobRows(BTreeMap<(String, Occasions), (Recency, LockName)>);

impl JobRows {
    /// Whether a retention that has ended was a record, and the page has no newer one of its
    /// series.
    pub(super) fn admits(&mut self, row: &Row, name: &LockName) -> bool {
        let Some((job, occasions)) = series(name) else {
            return split(name).is_some();
        };
        let holder = row.terms.as_ref().and_then(|it| it.name.as_ref());
        let success = (recency(row.since, row.token, holder), name.clone());
        let series = (job.to_owned(), occasions);
        let is_newest = self.0.get(&series).is_none_or(|it| *it < success);
        if is_newest {
            self.0.insert(series, success);
        }
        is_newest
    }
}
