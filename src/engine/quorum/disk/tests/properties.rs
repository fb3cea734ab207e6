//! Property tests: after any writes, restarts and power failures, the log matches a model.

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample;

use super::super::simulated::{Fault, Names, SimulatedDisk};
use super::super::{Change, Position, Recovered};
use super::history::{apply, entry, open};
use crate::types::Term;

#[derive(Debug, Clone)]
enum Step {
    Write(Vec<Kind>),
    /// Writes, but the operation of this number fails, and the power is cut.
    Cut {
        write: Vec<Kind>,
        operation: usize,
        kept: u64,
        names: Names,
    },
    Tidy,
    Restart,
}

/// A change, made to fit the log when it is written.
#[derive(Debug, Clone)]
enum Kind {
    Append {
        entries: u64,
        length: usize,
    },
    /// How many entries are removed, or are left.
    Truncate(u64),
    Purge(u64),
    Vote(u8),
}

impl Kind {
    fn change(&self, state: &Recovered, term: u64) -> Change {
        let purged = state.purged.map(|purged| purged.index);
        let last = state.entries.last().map(|entry| entry.at.index).or(purged);
        let next = last.map_or(0, |last| last + 1);
        match *self {
            Self::Append { entries, length } => {
                let indexes = next..next + entries;
                Change::Append(indexes.map(|index| entry(term, index, length)).collect())
            }
            Self::Truncate(entries) => {
                let left = next.saturating_sub(entries).checked_sub(1);
                Change::TruncateAfter(left.max(purged))
            }
            Self::Purge(entries) => Change::Purge(Position {
                term: Term(term),
                index: purged.map_or(0, |purged| purged + 1) + entries,
            }),
            Self::Vote(vote) => Change::Vote(Bytes::from(vec![vote; 20])),
        }
    }
}

fn kind() -> impl Strategy<Value = Kind> {
    prop_oneof![
        6 => (1..4_u64, 0..80_usize).prop_map(|(entries, length)| Kind::Append { entries, length }),
        1 => Just(Kind::Append { entries: 1, length: 700 }),
        2 => (0..6_u64).prop_map(Kind::Truncate),
        2 => (0..8_u64).prop_map(Kind::Purge),
        2 => any::<u8>().prop_map(Kind::Vote),
    ]
}

fn step() -> impl Strategy<Value = Step> {
    let cut = (
        vec(kind(), 1..4),
        1..12_usize,
        any::<u64>(),
        sample::select(&Names::ALL),
    );
    prop_oneof![
        8 => vec(kind(), 0..4).prop_map(Step::Write),
        4 => Just(Step::Tidy),
        1 => Just(Step::Restart),
        2 => cut.prop_map(|(write, operation, kept, names)| Step::Cut {
            write,
            operation,
            kept,
            names,
        }),
    ]
}

/// Returns the changes, and what the log says after them.
fn changes(kinds: &[Kind], state: &Recovered, term: u64) -> (Vec<Change>, Recovered) {
    let mut state = state.clone();
    let change = |kind: &Kind| {
        let change = kind.change(&state, term);
        apply(&mut state, &change);
        change
    };
    (kinds.iter().map(change).collect(), state)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn the_log_is_what_a_vector_would_be(steps in vec(step(), 1..60)) {
        let disk = SimulatedDisk::default();
        let (mut wal, mut state) = open(&disk).expect("a new log");
        for (term, step) in (1..).zip(steps) {
            match step {
                Step::Write(kinds) => {
                    let (changes, next) = changes(&kinds, &state, term);
                    wal.write(&changes).expect("written");
                    state = next;
                }
                Step::Cut { write, operation, kept, names } => {
                    let (changes, next) = changes(&write, &state, term);
                    disk.fail_at(disk.operations() + operation, Fault::Fails);
                    let written = wal.write(&changes).and_then(|()| wal.tidy());
                    let blocks = disk.unsynced().into_iter().enumerate();
                    let is_kept = |(place, _): &(usize, _)| kept & (1 << (place % 64)) != 0;
                    let kept: Vec<_> = blocks.filter(is_kept).map(|(_, block)| block).collect();
                    disk.lose_power(&kept, names);
                    let (opened, recovered) = open(&disk).expect("no damage");
                    prop_assert!(recovered == next || written.is_err() && recovered == state);
                    wal = opened;
                    state = recovered;
                }
                Step::Tidy => wal.tidy().expect("written"),
                Step::Restart => {
                    let (opened, recovered) = open(&disk).expect("no damage");
                    prop_assert_eq!(&recovered, &state);
                    wal = opened;
                }
            }
        }
        let (_, recovered) = open(&disk).expect("no damage");
        prop_assert_eq!(recovered, state);
    }
}
