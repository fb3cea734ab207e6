//! How many commands clients may add to the queue of a sync.
//!
//! The commands after a snapshot cannot be sent before its last chunk, and a standalone primary
//! answers at once, so nothing else slows its clients down. Without a budget, a load that is fast
//! enough would fill the queue in every attempt, or keep the receiver from catching up.
//!
//! Half of the queue is free, which is enough for most syncs. A further quarter is given out as the
//! snapshot is sent, so that clients are never stopped altogether. After the snapshot, two
//! acknowledged commands make room for one, so the queue drains. The last quarter is for upkeep.

use crate::config::{Limits, MAX_UNACKED_COMMANDS};
use crate::machine::Command;

/// What clients have added to a queue, and what its receiver has acknowledged.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct SyncBudget {
    spent: Amount,
    acked: Amount,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Amount {
    commands: u64,
    bytes: u64,
}

impl Amount {
    fn add(&mut self, command: &Command) {
        self.commands += 1;
        self.bytes += command.queued_bytes();
    }
}

impl SyncBudget {
    pub(super) fn note_queued(&mut self, command: &Command) {
        if !command.is_upkeep() {
            self.spent.add(command);
        }
    }

    pub(super) fn note_acked(&mut self, command: &Command) {
        self.acked.add(command);
    }

    /// Whether a client may add a command. `sent` returns the part of a number that corresponds to
    /// the sent part of the snapshot.
    pub(super) fn has_room(&self, limits: &Limits, sent: impl Fn(u64) -> u64) -> bool {
        let fits = |spent, acked, limit: u64| spent < limit / 2 + sent(limit / 4) + acked / 2;
        let Self { spent, acked } = self;
        fits(spent.commands, acked.commands, MAX_UNACKED_COMMANDS as u64)
            && fits(spent.bytes, acked.bytes, limits.unacked_bytes())
    }
}
