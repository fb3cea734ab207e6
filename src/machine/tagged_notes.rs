//! The notes of commands, other than [those of breaks](super::BreakNotes).
//!
//! The formats of commands are frozen, so notes travel beside them: at the end of a log entry, or
//! in a method of its own between a pair. Each note is encoded by itself, and begins with its tag.
//! So a release skips the notes that it cannot read, and a new kind needs no channel of its own.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Command;
use crate::service::{RunNote, RunNotes};

/// The number of a variant is its tag. Logs store these, so a new one goes to the end.
#[derive(Debug, Serialize, Deserialize)]
enum TaggedNote {
    Release(RunNote),
    Close(Arc<RunNotes>),
}

impl TaggedNote {
    #[expect(clippy::wildcard_enum_match_arm, reason = "most commands have none")]
    fn of(command: &Command) -> Option<Self> {
        match command {
            Command::Release { note, .. } => note.map(Self::Release),
            Command::CloseSession { notes, .. } => notes.clone().map(Self::Close),
            _ => None,
        }
    }

    fn attach(self, command: &mut Command) {
        match (self, command) {
            (Self::Release(restored), Command::Release { note, .. }) => *note = Some(restored),
            (Self::Close(restored), Command::CloseSession { notes, .. }) => *notes = Some(restored),
            _ => {}
        }
    }
}

/// The encoded notes of a list of commands, each with the position of its command.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaggedNotes(Vec<(usize, Bytes)>);

impl TaggedNotes {
    /// Returns `None` if no command has a note.
    pub(crate) fn of(commands: &[Command]) -> Option<Self> {
        let encode = |(position, command)| {
            let note = postcard::to_vec(&TaggedNote::of(command)?);
            Some((position, note.expect("memory takes everything").into()))
        };
        let notes: Vec<_> = commands.iter().enumerate().filter_map(encode).collect();
        (!notes.is_empty()).then_some(Self(notes))
    }

    /// Gives decoded commands their notes back.
    pub(crate) fn restore(self, commands: &mut [Command]) {
        for (position, bytes) in self.0 {
            if let Ok(note) = postcard::from_bytes::<TaggedNote>(&bytes)
                && let Some(command) = commands.get_mut(position)
            {
                note.attach(command);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::{CallId, RunOutcome};
    use crate::types::{ClientId, Seq, SessionId};

    fn commands(note: Option<RunNote>) -> [Command; 2] {
        let client = ClientId::from_u128(1);
        let session = SessionId(1);
        let id = CallId {
            client,
            session,
            seq: Seq(1),
            first_incomplete: Seq(1),
        };
        let acquired = Seq(0);
        let notes = note.map(|it| RunNotes::Each([(acquired, it)].into()).into());
        [
            Command::Release { id, acquired, note },
            Command::CloseSession {
                client,
                session,
                notes,
            },
        ]
    }

    /// Releases must agree on these bytes, as logs store them.
    #[test]
    fn notes_are_restored_and_those_of_a_later_release_are_skipped() {
        let sent = commands(Some(RunNote::of_job(RunOutcome::ExitCode(3))));
        let mut notes = TaggedNotes::of(&sent).expect("there are notes");
        let bytes = postcard::to_vec(&notes).expect("they encode");
        assert_eq!(bytes, [2, 0, 4, 0, 2, 3, 1, 1, 7, 1, 1, 1, 0, 2, 3, 1]);
        notes.0.insert(0, (0, Bytes::from_static(&[99, 1, 2, 3])));
        let mut decoded = commands(None);
        assert_eq!(TaggedNotes::of(&decoded), None);
        notes.restore(&mut decoded);
        assert_eq!(decoded, sent);
    }
}
