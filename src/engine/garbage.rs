//! What a core has given up, and is too large to free within a step: see `disposal.rs`.

use std::collections::VecDeque;

use super::leader::Retentions;
use crate::machine::{Command, Machine, Snapshot};

/// About as much of a state as takes the same time to free as one timer, command or entry.
const ITEM_BYTES: u64 = 256;

/// A value that is only waiting to be freed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Garbage {
    /// A state, or the part of one that a sync has brought.
    State(Machine),
    /// The timers of a former leader.
    Timers(Retentions),
    /// What a pair's primary has not sent. The snapshot may be the last owner of much of a state.
    Unsent(VecDeque<Command>, Option<Snapshot>),
}

impl Garbage {
    /// An estimate of its size.
    pub(super) fn bytes(&self) -> u64 {
        match self {
            Self::State(machine) => machine.footprint(),
            Self::Timers(timers) => timers.len() as u64 * ITEM_BYTES,
            Self::Unsent(commands, snapshot) => {
                let entries = snapshot.as_ref().map_or(0, Snapshot::entries_left);
                (commands.len() as u64 + entries) * ITEM_BYTES
            }
        }
    }
}
