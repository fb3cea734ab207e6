//! The names of the files in a data directory.
//!
//! Only a name that a server would write, character for character, is a server's. Operators leave
//! files such as `snapshot-backup.tgz` there, which must be neither read nor removed.

use super::Position;
use crate::types::Term;

/// The locked file, which names the process that has the lock.
pub(super) const LOCK: &str = "lock";

pub(super) const IDENTITY: &str = "identity";

/// The name of an identity until it is durable.
pub(super) const NEW_IDENTITY: &str = "identity.new";

/// An empty file that is there until a restore has finished.
pub(super) const RESTORING: &str = "restoring";

/// The name of a segment until its first frame is durable.
pub(super) const NEW_SEGMENT: &str = "log.new";

/// The preallocated file that becomes the next segment of the log.
pub(super) const SPARE: &str = "log.spare";

pub(super) fn segment_name(number: u64) -> String {
    format!("log-{number:08}")
}

pub(super) fn segment_number(name: &str) -> Option<u64> {
    let number = name.strip_prefix("log-")?.parse().ok()?;
    (segment_name(number) == name).then_some(number)
}

pub(super) fn snapshot_name(at: Position) -> String {
    format!("snapshot-{:020}-{:020}", at.term, at.index)
}

pub(super) fn snapshot_position(name: &str) -> Option<Position> {
    let (term, index) = name.strip_prefix("snapshot-")?.split_once('-')?;
    let at = Position {
        term: Term(term.parse().ok()?),
        index: index.parse().ok()?,
    };
    (snapshot_name(at) == name).then_some(at)
}

/// The name of a snapshot until it is published.
pub(super) fn new_snapshot_name(number: u64) -> String {
    format!("snapshot.new-{number}")
}

pub(super) fn is_new_snapshot(name: &str) -> bool {
    let number = name.strip_prefix("snapshot.new-");
    let number = number.and_then(|number| number.parse().ok());
    number.is_some_and(|number| new_snapshot_name(number) == name)
}

/// Whether a server writes files of this name.
pub(super) fn is_own(name: &str) -> bool {
    [LOCK, IDENTITY, NEW_IDENTITY, RESTORING, NEW_SEGMENT, SPARE].contains(&name)
        || segment_number(name).is_some()
        || snapshot_position(name).is_some()
        || is_new_snapshot(name)
}

/// Whether the file is a server's, and more than a crash in its first start can leave.
pub(super) fn is_data(name: &str) -> bool {
    is_own(name) && name != LOCK && name != NEW_IDENTITY
}
