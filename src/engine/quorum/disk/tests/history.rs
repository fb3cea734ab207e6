//! A sequence of writes to the log, and the expected contents after each.

use std::sync::Arc;

use bytes::Bytes;

use super::super::simulated::SimulatedDisk;
use super::super::{Change, Disk, DiskError, DiskId, Identity, LogEntry, Position, Recovered, Wal};
use crate::types::Term;

/// The size of a segment: small, so that a short history fills several segments.
pub(super) const SEGMENT_BYTES: u64 = 512;

pub(super) fn open(disk: &SimulatedDisk) -> Result<(Wal, Recovered), DiskError> {
    open_on(Arc::new(disk.clone()))
}

pub(super) fn open_on(disk: Arc<dyn Disk>) -> Result<(Wal, Recovered), DiskError> {
    let identity = Identity {
        disk: DiskId(7),
        cluster: None,
    };
    let snapshot = Position {
        term: Term(u64::MAX),
        index: u64::MAX,
    };
    Wal::open(disk, &identity, Some(snapshot), SEGMENT_BYTES)
}

pub(super) fn entry(term: u64, index: u64, length: usize) -> LogEntry {
    let text = format!("{term}/{index} ");
    LogEntry {
        at: Position {
            term: Term(term),
            index,
        },
        body: text.bytes().cycle().take(length).collect(),
    }
}

/// Applies a change to the model of the log, as simply as possible.
pub(super) fn apply(state: &mut Recovered, change: &Change) {
    match change {
        Change::Append(entries) => state.entries.extend_from_slice(entries),
        Change::TruncateAfter(last) => state.entries.retain(|it| Some(it.at.index) <= *last),
        Change::Purge(upto) => {
            state.entries.retain(|it| it.at.index > upto.index);
            state.purged = Some(*upto);
        }
        Change::Vote(vote) => state.vote = Some(vote.clone()),
    }
}

/// Writes with every kind of change, over several segments.
pub(super) fn writes() -> Vec<Vec<Change>> {
    let append = |term, indexes: std::ops::Range<u64>| {
        Change::Append(indexes.map(|index| entry(term, index, 30)).collect())
    };
    let purge = |term, index| {
        Change::Purge(Position {
            term: Term(term),
            index,
        })
    };
    let vote = |vote: &'static str| Change::Vote(Bytes::from_static(vote.as_bytes()));
    vec![
        vec![vote("first")],
        vec![append(1, 0..1)],
        vec![append(1, 1..4)],
        vec![append(1, 4..5), vote("second"), append(1, 5..6)],
        vec![append(1, 6..8)],
        vec![Change::TruncateAfter(Some(4)), append(2, 5..7)],
        vec![append(2, 7..9)],
        vec![Change::TruncateAfter(Some(5))],
        vec![append(3, 6..9)],
        vec![append(3, 9..11)],
        vec![purge(3, 7)],
        vec![append(3, 11..13), vote("third")],
        vec![append(3, 13..15), purge(3, 12)],
        vec![Change::TruncateAfter(Some(12))],
        vec![append(4, 13..16)],
        vec![purge(5, 40)],
        vec![append(5, 41..43)],
        vec![append(5, 43..46)],
        vec![append(5, 46..47)],
        vec![vote("fourth")],
        vec![append(5, 47..48)],
    ]
}

/// What the log says before the first write and after each.
pub(super) fn states(writes: &[Vec<Change>]) -> Vec<Recovered> {
    let mut state = Recovered::default();
    let mut states = vec![state.clone()];
    for changes in writes {
        for change in changes {
            apply(&mut state, change);
        }
        states.push(state.clone());
    }
    states
}

/// Opens the log and writes until something fails. Returns how many writes were durable.
pub(super) fn write_all(disk: &SimulatedDisk, writes: &[Vec<Change>]) -> usize {
    let Ok((mut wal, _)) = open(disk) else {
        return 0;
    };
    for (number, changes) in writes.iter().enumerate() {
        if wal.write(changes).is_err() {
            let operations = disk.operations();
            assert!(wal.write(&[]).is_err() && wal.tidy().is_err());
            assert_eq!(disk.operations(), operations, "a failed log is left alone");
            return number;
        }
        // A failure of `tidy` also fails the next write, which is checked above.
        let _ = wal.tidy();
    }
    writes.len()
}
