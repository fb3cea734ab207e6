//! Limits the commands that a leader proposes for itself, so that they never delay a renewal.
//!
//! The answer to a renewal waits for all earlier commands. A new leader's timers come due together,
//! and it can propose their commands much faster than a distant peer acknowledges them. So the
//! timers of retentions wait while a frame's worth of upkeep is unacknowledged.
//!
//! Clients' commands do not count, or a busy server would never end a retention. Expiries count but
//! never wait: somebody waits for their locks, and there is only one for each session.

/// How much upkeep may be unacknowledged. 512: it fits into one frame, or one entry of a log.
pub(crate) const MAX_UPKEEP_COMMANDS: usize = 512;

/// How many commands the timers of each kind may propose now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct UpkeepRoom {
    pub(super) for_locks: usize,
    pub(super) for_records: usize,
}

impl UpkeepRoom {
    /// The room beside that many `unacknowledged` commands of upkeep.
    pub(crate) const fn beside(unacknowledged: usize) -> Self {
        let room = MAX_UPKEEP_COMMANDS.saturating_sub(unacknowledged);
        Self {
            for_locks: room,
            for_records: room,
        }
    }

    /// The same during the sync of a pair. Nothing is acknowledged until the whole snapshot has
    /// arrived, but no answer waits for that. So only records wait, to leave the queue to clients.
    pub(crate) const fn during_sync(unacknowledged: usize) -> Self {
        Self {
            for_locks: MAX_UPKEEP_COMMANDS,
            ..Self::beside(unacknowledged)
        }
    }

    /// What is left after that many `commands`.
    pub(super) const fn after(self, commands: usize) -> Self {
        Self {
            for_locks: self.for_locks.saturating_sub(commands),
            for_records: self.for_records.saturating_sub(commands),
        }
    }
}
