//! Formats changes: as sentences for people, as JSON for machines.

use std::fmt;

use serde::Serialize;

use super::view::{mode, value_suffix};
use crate::escape::escaped;
use crate::phrases::HolderName;
use crate::view::locks::QueueEntryView;
use lockservice::inspect::{LockChange, LockEvent};

/// Shows a change to people.
pub(super) struct Sentence<'a>(pub(super) &'a LockChange);

impl fmt::Display for Sentence<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = escaped(self.0.name.as_str());
        match &self.0.event {
            LockEvent::Locked => write!(f, "{name}: locked, and belongs to nobody"),
            LockEvent::Unlocked => write!(f, "{name}: unlocked"),
            LockEvent::Granted(entry) => {
                let who = HolderName(entry);
                let mode = mode(entry);
                write!(f, "{name}: granted to {who}, {mode}")
            }
            LockEvent::Ended(entry) => write!(f, "{name}: no longer held by {}", HolderName(entry)),
            LockEvent::Updated(entry) => write!(f, "{name}: updated by {}", HolderName(entry)),
            LockEvent::Left(entry) => write!(f, "{name}: {} left the queue", HolderName(entry)),
            LockEvent::Queued(entry) => {
                let who = HolderName(entry);
                let mode = mode(entry);
                write!(f, "{name}: {who} queued, {mode}")
            }
            event => write!(f, "{name}: {}", event.name()),
        }?;
        let Some(entry) = self.0.event.entry() else {
            return Ok(());
        };
        if let Some(token) = entry.token {
            write!(f, ", token {token}")?;
        }
        f.write_str(&value_suffix(entry))
    }
}

/// A change for machines. Field names are a contract.
#[derive(Debug, Serialize)]
pub(super) struct ChangeView<'a> {
    event: &'static str,
    name: &'a str,
    #[serde(flatten)]
    entry: Option<QueueEntryView>,
}

impl<'a> ChangeView<'a> {
    pub(super) fn new(change: &'a LockChange) -> Self {
        Self {
            event: change.event.name(),
            name: change.name.as_str(),
            entry: change.event.entry().map(QueueEntryView::new),
        }
    }

    /// Returns the event for missed changes. Its name is the prefix, because scripts rely on a name
    /// in every event.
    pub(super) const fn missed(prefix: &'a str) -> Self {
        Self {
            event: "missed",
            name: prefix,
            entry: None,
        }
    }
}

/// Returns all changes in one line. `missed`: the prefix, if earlier changes were missed.
pub(in crate::lockc) fn changes_json(
    missed: Option<&str>,
    changes: &[LockChange],
) -> serde_json::Result<String> {
    let missed = missed.map(ChangeView::missed).into_iter();
    let views: Vec<_> = missed.chain(changes.iter().map(ChangeView::new)).collect();
    serde_json::to_string(&views)
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockservice::inspect::changes;
    use lockservice::internals::inspect::{lock, unowned};

    #[test]
    fn people_read_a_sentence_of_each_change() {
        let before = [lock("a", &[(1, 10)], &[2, 3]), unowned("b", &[])];
        let after = [lock("a", &[(2, 11)], &[4]), unowned("c\n", &[])];
        let sentences: Vec<_> = changes(&before, &after)
            .iter()
            .map(|change| Sentence(change).to_string())
            .collect();
        assert_eq!(
            sentences,
            [
                "a: no longer held by 00000001/1, token 10",
                "a: 00000003/3 left the queue",
                "a: granted to 00000002/2, exclusive, token 11",
                "a: 00000004/4 queued, exclusive",
                "b: unlocked",
                "c\\n: locked, and belongs to nobody",
            ]
        );
    }

    #[test]
    fn the_json_of_a_change_is_a_line_with_what_is_known() {
        let changes = changes(&[], &[lock("a\n", &[(1, 10)], &[]), unowned("b", &[])]);
        let lines: Vec<_> = changes
            .iter()
            .map(|change| serde_json::to_string(&ChangeView::new(change)).expect("it encodes"))
            .collect();
        assert_eq!(
            lines,
            [
                concat!(
                    r#"{"event":"granted","name":"a\n","#,
                    r#""client":"00000001","session":1,"#,
                    r#""mode":"exclusive","token":10,"since":10}"#
                ),
                r#"{"event":"locked","name":"b"}"#,
            ]
        );
        let all = changes_json(None, &changes).expect("it encodes");
        assert_eq!(all, format!("[{}]", lines.join(",")));
        assert_eq!(changes_json(None, &[]).expect("it encodes"), "[]");
    }
}
