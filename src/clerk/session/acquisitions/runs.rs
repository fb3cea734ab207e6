//! The runs of a session whose outcomes no server has confirmed yet.
//!
//! A grant ends by its release, or with its session, and either may come first. So a run stays here
//! until its release is confirmed, and both requests carry its note.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Acquisition, Acquisitions};
use crate::service::{RunNote, RunNotes};
use crate::types::Seq;

impl Acquisitions {
    /// Sets what the release of `acquisition` reports, unless its lock is lost before.
    pub(in crate::clerk::session) fn set_run(&self, acquisition: &Arc<Acquisition>, note: RunNote) {
        acquisition.set_run(note);
        let mut table = self.table();
        // A hold limit may have released the lock already.
        if table.acquisitions.contains_key(&acquisition.acquired) {
            table.runs.insert(acquisition.acquired, acquisition.clone());
        }
    }

    /// The note for the release of the call `acquired`.
    pub(in crate::clerk::session) fn run_note(&self, acquired: Seq) -> Option<RunNote> {
        self.table().runs.get(&acquired)?.run_note()
    }

    /// The notes for the close of the session.
    pub(in crate::clerk::session) fn run_notes(&self) -> Option<RunNotes> {
        let table = self.table();
        let runs = table.runs.iter().take(RunNotes::MAX);
        let notes: BTreeMap<_, _> = runs
            .filter_map(|(acquired, it)| Some((*acquired, it.run_note()?)))
            .collect();
        (!notes.is_empty()).then_some(RunNotes::Each(notes))
    }
}
