//! Applies the log of a stopped member to its snapshot, for a restore.
//!
//! All entries count, also those that the member did not know to be committed: a client may have
//! been told of them.

use super::{ISSUER, begin, set_clock};
use crate::engine::leader::grant;
use crate::engine::quorum::entry::{Batch, Entry};
use crate::machine::{Command, Countdowns, Machine, SavedState};
use crate::types::{ClusterId, UnixTime};

/// The state after some entries, and when each retention has last counted down.
#[derive(Debug)]
pub(in crate::engine::quorum) struct Replay {
    machine: Machine,
    countdowns: Countdowns,
    /// The time of the last batch; none before the first.
    date: Option<UnixTime>,
}

impl Replay {
    /// Begins with the state of a snapshot, whose file was last written at `written`.
    pub(in crate::engine::quorum) fn new(machine: Machine, written: UnixTime) -> Self {
        let countdowns = Countdowns {
            others: written.max(machine.clock()),
            ..Countdowns::default()
        };
        Self {
            machine,
            countdowns,
            date: None,
        }
    }

    pub(in crate::engine::quorum) fn apply(&mut self, entry: &Entry) {
        match entry {
            Entry::Batch(batch) => self.apply_batch(batch),
            other => begin(&mut self.machine, other),
        }
    }

    fn apply_batch(&mut self, batch: &Batch) {
        // The first batch is later than the snapshot too, and copying a file does not change it.
        if self.date.replace(batch.time).is_none() {
            self.countdowns.others = batch.time;
        }
        for command in &batch.commands {
            let counted = match command {
                Command::Elapse { token, .. } => Some(*token),
                Command::Retain { id, acquired, .. } => grant(&self.machine, id, *acquired),
                _ => None,
            };
            let dated = counted.map(|token| (token, batch.time));
            self.countdowns.by_token.extend(dated);
            set_clock(&mut self.machine, batch.time, command);
            self.machine.apply(command, ISSUER);
        }
    }

    /// Returns the state; none if the log ends before the genesis.
    pub(in crate::engine::quorum) fn finish(self) -> Option<SavedState> {
        let date = self.date.unwrap_or(self.countdowns.others);
        let has_begun = self.machine.cluster() != ClusterId::default();
        has_begun.then(|| SavedState::of(self.machine, date, self.countdowns))
    }
}
