//! Who broke a lock and why, for the history of every server.
//!
//! The format of [`Command::Break`] is frozen. So a note travels beside the commands: after the end
//! of a log entry, or in a method of its own between a pair. Nothing in the state depends on a
//! note.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Command;
use crate::types::ClientAddress;

/// Who broke a lock, and why.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BreakNote {
    pub(super) reason: String,
    pub(super) address: Option<ClientAddress>,
}

impl BreakNote {
    /// How much of a reason is kept, in bytes: all that `lockc break` accepts.
    const MAX_REASON_BYTES: usize = 1_024;

    pub(crate) fn new(reason: &str, address: Option<ClientAddress>) -> Self {
        let reason = reason[..reason.floor_char_boundary(Self::MAX_REASON_BYTES)].to_owned();
        Self { reason, address }
    }

    /// An upper bound of its size on the wire, in bytes.
    pub(super) fn max_encoded_bytes(&self) -> usize {
        const NUMBERS: usize = 16;
        NUMBERS + self.reason.len() + self.address.as_ref().map_or(0, |it| it.as_str().len())
    }
}

/// The notes of a list of commands, each with the position of its command.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BreakNotes(Vec<(usize, Arc<BreakNote>)>);

impl BreakNotes {
    /// Returns `None` if no command has a note.
    pub(crate) fn of(commands: &[Command]) -> Option<Self> {
        let mut notes = Vec::new();
        for (position, command) in commands.iter().enumerate() {
            if let Command::Break { note, .. } = command {
                notes.extend(note.clone().map(|note| (position, note)));
            }
        }
        (!notes.is_empty()).then_some(Self(notes))
    }

    /// Gives decoded commands their notes back.
    pub(crate) fn restore(self, commands: &mut [Command]) {
        for (position, restored) in self.0 {
            if let Some(Command::Break { note, .. }) = commands.get_mut(position) {
                *note = Some(restored);
            }
        }
    }
}
