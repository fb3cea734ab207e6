//! The entries of the log: the same bytes on disk, between members and in memory.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::machine::{BreakNotes, CLOCK_TOKENS_VERSION, Command, TaggedNotes};
use crate::transport::Addr;
use crate::types::{ClusterId, Digest, MemberId, OpNumber, UnixTime};

/// Begins an entry that requires a protocol version, instead of the number of its variant. The
/// version comes next, so the log finds that without decoding the commands.
const REQUIRES: u8 = 0x7f;

/// The body of a log entry. New variants are added at the end: members read logs that older ones
/// wrote.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Entry {
    /// Changes nothing. A leader begins its term with it.
    Blank,
    /// The members from this entry on.
    Membership(Membership),
    /// `ClockedGenesis` of a state whose tokens do not follow the clock yet. Only stored logs have
    /// this entry.
    Genesis { cluster: ClusterId, base: OpNumber },
    /// Commands of a leader.
    Batch(Batch),
    /// Initializes the state: the cluster id, and the first op number. Only the first such entry
    /// counts. A leader proposes it whenever the state has no cluster id.
    ClockedGenesis { cluster: ClusterId, base: OpNumber },
}

/// Commands that a leader proposed together.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Batch {
    /// The round in which the leader proposed it, by which the leader recognizes its own batches.
    pub(super) round: Round,
    /// The leader's wall clock.
    pub(super) time: UnixTime,
    /// The last op that the leader had applied, and its digest then. A member that had another
    /// digest at that op has diverged.
    pub(super) checkpoint: (OpNumber, Digest),
    pub(super) commands: Vec<Command>,
}

/// Numbers a leader's batches and `ReadIndex` heartbeats, from 0 in each term.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub(super) struct Round(pub(super) u64);

impl Round {
    pub(super) const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// The members, and the majorities that must agree.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Membership {
    /// The sets of voters. There are two while one configuration replaces another ("joint
    /// consensus"): a majority of each must agree.
    pub(super) voters: Vec<BTreeSet<MemberId>>,
    /// All members, with their addresses, including those without a vote.
    pub(super) members: BTreeMap<MemberId, Addr>,
}

impl Membership {
    /// Whether a member has a vote.
    pub(super) fn votes(&self, member: MemberId) -> bool {
        self.voters.iter().any(|voters| voters.contains(&member))
    }

    /// Whether `member` has a vote, and no other has one.
    pub(super) fn is_sole_voter(&self, member: MemberId) -> bool {
        self.votes(member) && self.voters.iter().flatten().all(|it| *it == member)
    }

    /// Whether this is a joint configuration.
    pub(super) const fn is_changing(&self) -> bool {
        self.voters.len() > 1
    }

    /// Whether `members` are a quorum: a majority of each set of voters.
    pub(super) fn is_majority(&self, members: &BTreeSet<MemberId>) -> bool {
        let agrees = |voters: &BTreeSet<_>| 2 * voters.intersection(members).count() > voters.len();
        self.voters.iter().all(agrees)
    }
}

/// An entry that this version cannot read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("an entry of the log cannot be read: a newer version wrote it, or it is damaged")]
pub(super) struct UnreadableEntry;

impl Entry {
    /// Whether consensus itself needs to read an encoded entry: it is blank, or changes the
    /// members. Such bodies begin with the number of their variant, 0 or 1.
    pub(super) fn concerns_consensus(bytes: &[u8]) -> bool {
        matches!(bytes, [0 | 1, ..])
    }

    /// The protocol version that an encoded entry requires; `None` if it has no mark.
    pub(super) fn required_version(bytes: &[u8]) -> Option<u16> {
        split_version(bytes).map(|(version, _)| version)
    }

    pub(super) fn encode(&self) -> Bytes {
        let commands = match self {
            Self::Batch(batch) => batch.commands.as_slice(),
            Self::Blank
            | Self::Membership(_)
            | Self::Genesis { .. }
            | Self::ClockedGenesis { .. } => &[],
        };
        let required = match self {
            Self::ClockedGenesis { .. } => Some(CLOCK_TOKENS_VERSION),
            _ => commands.iter().filter_map(Command::required_version).max(),
        };
        let mut bytes = match required {
            Some(version) => postcard::to_vec(&(REQUIRES, version, self)),
            None => postcard::to_vec(self),
        }
        .expect("memory takes everything");
        // The format of a command is frozen, so notes follow the entry. A release ignores whatever
        // follows the last part that it knows.
        match (BreakNotes::of(commands), TaggedNotes::of(commands)) {
            (None, None) => Ok(()),
            (Some(breaks), None) => postcard::to_extend(&breaks, &mut bytes),
            (breaks, Some(notes)) => {
                postcard::to_extend(&(breaks.unwrap_or_default(), notes), &mut bytes)
            }
        }
        .expect("memory takes everything");
        // The log keeps the entry in memory, where spare capacity would not be counted.
        bytes.into_boxed_slice().into()
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, UnreadableEntry> {
        let bytes = split_version(bytes).map_or(bytes, |(_, rest)| rest);
        let (mut entry, rest) = postcard::take_from_bytes(bytes).map_err(|_| UnreadableEntry)?;
        if let Self::Batch(batch) = &mut entry
            && let Ok((breaks, rest)) = postcard::take_from_bytes::<BreakNotes>(rest)
        {
            breaks.restore(&mut batch.commands);
            if let Ok(notes) = postcard::from_bytes::<TaggedNotes>(rest) {
                notes.restore(&mut batch.commands);
            }
        }
        Ok(entry)
    }
}

fn split_version(bytes: &[u8]) -> Option<(u16, &[u8])> {
    postcard::take_from_bytes(bytes.strip_prefix(&[REQUIRES])?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::BreakNote;
    use crate::service::{CallId, RunNote, RunNotes, RunOutcome};
    use crate::types::{ClientId, Seq, SessionId, Token};

    #[test]
    fn a_quorum_is_more_than_half_of_each_set_of_voters() {
        let set = |ids: &[u32]| ids.iter().copied().map(MemberId).collect();
        let joint = Membership {
            voters: vec![set(&[1, 2, 3]), set(&[2, 3, 4, 5])],
            members: BTreeMap::new(),
        };
        assert!(joint.is_majority(&set(&[2, 3, 4])));
        assert!(!joint.is_majority(&set(&[3, 4, 5])), "one of the old three");
        assert!(!joint.is_majority(&set(&[1, 2, 3])), "half of the new four");
        assert!(!joint.is_majority(&set(&[2, 3, 6])), "6 has no vote");
    }

    #[test]
    fn the_note_of_a_break_follows_the_entry_where_older_releases_ignore_it() {
        let entry = |note: Option<BreakNote>| {
            let id = CallId {
                client: ClientId::from_u128(1),
                session: SessionId(1),
                seq: Seq(0),
                first_incomplete: Seq(0),
            };
            let name = "a".parse().expect("a name");
            let token = Token(1);
            let time = UnixTime(1);
            let note = note.map(Into::into);
            Entry::Batch(Batch {
                round: Round(0),
                time,
                checkpoint: (OpNumber(0), Digest(0)),
                commands: vec![
                    Command::Clock { time },
                    Command::Break {
                        id,
                        name,
                        token,
                        note,
                    },
                ],
            })
        };
        let noted = entry(Some(BreakNote::new("why", None)));
        let bytes = noted.encode();
        assert_eq!(Entry::decode(&bytes).as_ref(), Ok(&noted));
        assert_eq!(Entry::required_version(&bytes), None);
        // A stored entry may have no notes after it.
        let stored = postcard::to_vec(&noted).expect("it encodes");
        assert_eq!(Entry::decode(&stored), Ok(entry(None)));
    }

    #[test]
    fn tagged_notes_follow_those_of_breaks_where_0_17_ignores_them() {
        let notes = RunNotes::All(RunNote::of_job(RunOutcome::Failed));
        let entry = Entry::Batch(Batch {
            round: Round(0),
            time: UnixTime(1),
            checkpoint: (OpNumber(0), Digest(0)),
            commands: vec![Command::CloseSession {
                client: ClientId::from_u128(1),
                session: SessionId(1),
                notes: Some(notes.into()),
            }],
        });
        let bytes = entry.encode();
        assert_eq!(Entry::decode(&bytes), Ok(entry));
        assert_eq!(Entry::required_version(&bytes), None);
        let (_, rest) = postcard::take_from_bytes::<Entry>(&bytes).expect("it decodes");
        assert_eq!(postcard::from_bytes(rest).ok(), Some(BreakNotes::default()));
    }
}
