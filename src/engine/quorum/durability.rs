//! Checks, for the simulation, that a member starts with everything that it has promised to keep.
//!
//! A lost vote or entry reaches a client only if several more things go wrong. So the [`Ledger`]
//! notes each promise when it counts, and compares it with the disk at the member's next start.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use super::disk::simulated::SimulatedDisk;
use super::entry::{Entry, Membership};
use super::protocol::{Position, SnapshotMeta, Vote};
use super::{QuorumHandle, Storage};
use crate::rpc::malformed;
use crate::types::{MemberId, Term};

/// What the members of one cluster must keep. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Ledger(Arc<Mutex<BTreeMap<MemberId, Promised>>>);

#[derive(Debug, Clone, Copy, Default)]
struct Promised {
    /// The last vote that consensus took to be durable.
    vote: Option<Vote>,
    /// The last committed entry that a leader knew the member to have.
    entry: Option<Position>,
}

/// The promises that one member relies on at one moment.
pub(super) struct Promises {
    /// Its own vote.
    pub(super) vote: Vote,
    /// If it leads, the last committed entry that each member has acknowledged to it. A later
    /// leader may overwrite an acknowledged entry that is not committed.
    pub(super) entries: Vec<(MemberId, Position)>,
}

impl Ledger {
    /// Notes the promises that `member` sees, until it stops.
    pub(crate) fn record(self, member: &QuorumHandle) -> impl Future<Output = ()> + use<> {
        let me = member.0.me;
        let consensus = member.0.consensus.clone();
        async move {
            let note = |promises| self.note(me, promises);
            consensus.wait().await.report_promises(note).await;
        }
    }

    fn note(&self, me: MemberId, Promises { vote, entries }: Promises) {
        let mut members = self.members();
        // Term 0 stands for no vote.
        if vote.term > Term(0) {
            members.entry(me).or_default().vote = Some(vote);
        }
        for (member, entry) in entries {
            let promised = members.entry(member).or_default();
            promised.entry = promised.entry.max(Some(entry));
        }
    }

    /// Returns whether the member had acknowledged any committed entry.
    ///
    /// # Errors
    ///
    /// If `stored` lacks such an entry, or its vote has gone back.
    pub fn check(&self, stored: &Stored) -> Result<bool, String> {
        let member = stored.member;
        let promised = self.members().get(&member).copied().unwrap_or_default();
        if let Some(vote) = promised.vote.filter(|vote| !stored.has_vote(*vote)) {
            let found = stored.vote;
            return Err(format!(
                "member {member} had {vote:?}, and starts with {found:?}"
            ));
        }
        if let Some(entry) = promised.entry.filter(|entry| !stored.covers(*entry)) {
            let snapshot = stored.snapshot;
            let last = stored.entries.last();
            return Err(format!(
                "member {member} has lost the committed entry {entry:?}, which it had \
                 acknowledged: its snapshot ends at {snapshot:?}, and its log at {last:?}"
            ));
        }
        Ok(promised.entry.is_some())
    }

    /// Forgets all promises, as the restore of a backup breaks them.
    pub fn clear(&self) {
        self.members().clear();
    }

    fn members(&self) -> MutexGuard<'_, BTreeMap<MemberId, Promised>> {
        self.0.lock().expect("no panic holds it")
    }
}

/// What a member would start with.
#[derive(Debug)]
pub struct Stored {
    member: MemberId,
    vote: Option<Vote>,
    /// The last entry in the snapshot.
    snapshot: Option<Position>,
    entries: Vec<Position>,
    has_stale_membership: bool,
}

impl Stored {
    /// Recovers a copy of `disk`, without its faults.
    ///
    /// # Errors
    ///
    /// If a member could not start on it.
    pub fn read(disk: &SimulatedDisk) -> Result<Self, String> {
        let disk = disk.copy();
        disk.repair();
        let storage = Storage::simulated(&disk).map_err(|error| error.to_string())?;
        let (log, _) = storage.log;
        let snapshot = storage.dir.snapshots().current();
        let snapshot: Option<SnapshotMeta> = snapshot.map(|it| decode(it.header())).transpose()?;
        let mut newest_first = log.entries.iter().rev();
        let membership: Option<Membership> =
            newest_first.find_map(|entry| match Entry::decode(&entry.body) {
                Ok(Entry::Membership(membership)) => Some(membership),
                _ => None,
            });
        let both = snapshot.as_ref().zip(membership);
        Ok(Self {
            member: storage.me,
            vote: log.vote.map(|vote| decode(&vote)).transpose()?,
            has_stale_membership: both.is_some_and(|(it, log)| it.membership.voters != log.voters),
            snapshot: snapshot.and_then(|it| it.last),
            entries: log.entries.iter().map(|entry| entry.at).collect(),
        })
    }

    /// Whether the log names other voters than the snapshot.
    #[must_use]
    pub const fn has_stale_membership(&self) -> bool {
        self.has_stale_membership
    }

    /// Within a term, a member may only go from its own choice to the winner.
    fn has_vote(&self, promised: Vote) -> bool {
        self.vote.is_some_and(|vote| {
            let is_kept = vote.candidate == promised.candidate || vote.is_elected;
            vote.term > promised.term || (vote.term == promised.term && is_kept)
        })
    }

    /// Whether the snapshot or the log has `entry`, and with it all earlier ones.
    fn covers(&self, entry: Position) -> bool {
        self.snapshot >= Some(entry) || self.entries.contains(&entry)
    }
}

/// A snapshot that a member has received and synced, but not published.
#[derive(Debug, Clone, Copy)]
pub struct Installation {
    /// Whether the log has another entry at the snapshot's index.
    pub is_over_conflict: bool,
}

impl Installation {
    /// Returns the installation that is pending on `disk`, if there is one.
    #[must_use]
    pub fn pending_on(disk: &SimulatedDisk) -> Option<Self> {
        let last = disk.unpublished_snapshot()?;
        let stored = Stored::read(disk).ok()?;
        // A snapshot that the member has built itself ends within what it has.
        (!stored.covers(last)).then(|| Self {
            is_over_conflict: stored.entries.iter().any(|it| it.index == last.index),
        })
    }
}

fn decode<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    postcard::from_bytes(bytes).map_err(|error| malformed(error).to_string())
}
