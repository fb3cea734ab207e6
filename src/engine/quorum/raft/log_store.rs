//! openraft's log storage. Entries stay in memory until they are purged, and the log's writer
//! thread makes them durable.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use tokio::sync::oneshot;

use super::types::{RaftEntry, RaftLogId, RaftVote, Types, body_of, entry_of};
use crate::engine::quorum::disk::{Change, DiskError, LogEntry, LogPosition, LogWriter, Recovered};
use crate::engine::quorum::entry::Entry;
use crate::engine::quorum::metadata::MetadataStore;
use crate::engine::quorum::protocol::{Position, Vote};
use crate::types::Term;

/// The log of this member. Cheap to clone.
#[derive(Clone)]
pub(super) struct LogStore {
    kept: Arc<Mutex<Kept>>,
    disk: Arc<dyn LogWriter>,
    versions: Arc<MetadataStore>,
}

/// The part of the log in memory.
#[derive(Default)]
struct Kept {
    vote: Option<RaftVote>,
    /// The stored vote, or a later vote that is being written.
    latest_vote: Option<Vote>,
    purged: Option<RaftLogId>,
    /// The entries, without a gap. After a purge, they begin with the first entry that was not
    /// purged.
    entries: VecDeque<RaftEntry>,
}

impl Kept {
    fn first_index(&self) -> u64 {
        let next = || self.purged.map_or(0, |purged| purged.index + 1);
        self.entries
            .front()
            .map_or_else(next, |entry| entry.log_id.index)
    }

    /// The position in `entries` of an index, or the nearest one.
    fn place_of(&self, index: u64) -> usize {
        let place = index.saturating_sub(self.first_index());
        usize::try_from(place).map_or(self.entries.len(), |place| place.min(self.entries.len()))
    }
}

impl LogStore {
    /// Continues the log that was on disk.
    ///
    /// # Errors
    ///
    /// If an entry cannot be decoded, though its bytes are intact.
    pub(super) fn new(
        recovered: Recovered,
        disk: Arc<dyn LogWriter>,
        versions: Arc<MetadataStore>,
    ) -> io::Result<Self> {
        let entry = |LogEntry { at, body }| entry_of(at.into(), body).map_err(io::Error::other);
        let entries: io::Result<_> = recovered.entries.into_iter().map(entry).collect();
        let vote = recovered
            .vote
            .map(|vote| postcard::from_bytes::<Vote>(&vote));
        let latest_vote = vote.transpose().map_err(io::Error::other)?;
        let kept = Kept {
            vote: latest_vote.map(Into::into),
            latest_vote,
            purged: recovered.purged.map(|at| Position::from(at).into()),
            entries: entries?,
        };
        Ok(Self {
            kept: Arc::new(Mutex::new(kept)),
            disk,
            versions,
        })
    }

    fn kept(&self) -> MutexGuard<'_, Kept> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether this member follows `leader`, and has begun to write no later vote. Every reply
    /// that helps another leader waits for such a write.
    pub(super) fn follows(&self, leader: Vote) -> bool {
        leader.is_elected && self.kept().latest_vote == Some(leader)
    }

    /// Makes a change durable.
    async fn write(&self, change: Change) -> io::Result<()> {
        let (done, written) = oneshot::channel();
        let done = |result| drop(done.send(result));
        self.disk.submit(change, Box::new(done));
        let written = written.await.map_err(io::Error::other)?;
        written.map_err(io::Error::other)
    }
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<R>(&mut self, range: R) -> io::Result<Vec<RaftEntry>>
    where
        R: RangeBounds<u64> + Clone + Debug + Send,
    {
        let kept = self.kept();
        let begin = match range.start_bound() {
            Bound::Included(index) => kept.place_of(*index),
            Bound::Excluded(index) => kept.place_of(index + 1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(index) => kept.place_of(index + 1),
            Bound::Excluded(index) => kept.place_of(*index),
            Bound::Unbounded => kept.entries.len(),
        };
        Ok(kept.entries.range(begin..end.max(begin)).cloned().collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<RaftVote>> {
        Ok(self.kept().vote)
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let kept = self.kept();
        let last = kept.entries.back().map(|entry| entry.log_id);
        Ok(LogState {
            last_purged_log_id: kept.purged,
            last_log_id: last.or(kept.purged),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &RaftVote) -> io::Result<()> {
        let new = Vote::from(*vote);
        let old = self.kept().latest_vote.replace(new);
        // Raft needs the term and the candidate on disk, but not the fact that the candidate has
        // won. Writing that fact would cost a failover two more syncs: one at the leader, and then
        // one at its voters. Skipping the write is safe because no member leads again after a
        // restart without an election (`enable_leader_restore`), and none votes twice in a term
        // (`leader_id_std`).
        if old.is_none_or(|old| (old.term, old.candidate) != (new.term, new.candidate)) {
            let encoded = postcard::to_stdvec(&new).map_err(io::Error::other)?;
            self.write(Change::Vote(encoded.into())).await?;
        }
        self.kept().vote = Some(*vote);
        Ok(())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = RaftEntry> + Send,
        I::IntoIter: Send,
    {
        let mut written = Vec::new();
        for entry in entries {
            let body = body_of(&entry);
            if let version @ Some(_) = Entry::required_version(&body) {
                self.versions.require(version).await?;
            }
            written.push(LogEntry {
                at: Position::from(entry.log_id).into(),
                body,
            });
            self.kept().entries.push_back(entry);
        }
        let done = |result: Result<_, DiskError>| {
            callback.io_completed(result.map_err(io::Error::other));
        };
        self.disk.submit(Change::Append(written), Box::new(done));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<RaftLogId>) -> io::Result<()> {
        let last = last.map(|last| last.index);
        {
            let mut kept = self.kept();
            let end = last.map_or(0, |last| kept.place_of(last + 1));
            kept.entries.truncate(end);
        }
        self.write(Change::TruncateAfter(last)).await
    }

    async fn purge(&mut self, through: RaftLogId) -> io::Result<()> {
        {
            let mut kept = self.kept();
            let end = kept.place_of(through.index + 1);
            kept.entries.drain(..end);
            kept.purged = kept.purged.max(Some(through));
        }
        // openraft does nothing else until `purge` returns, so `purge` does not wait for the disk.
        // If the purge is lost in a crash, the snapshot still covers these entries.
        let through = Position::from(through).into();
        self.disk.submit(Change::Purge(through), Box::new(drop));
        Ok(())
    }
}

impl From<Position> for LogPosition {
    fn from(Position { term, index }: Position) -> Self {
        Self {
            term: term.0,
            index,
        }
    }
}

impl From<LogPosition> for Position {
    fn from(LogPosition { term, index }: LogPosition) -> Self {
        Self {
            term: Term(term),
            index,
        }
    }
}

impl From<DiskError> for io::Error {
    fn from(error: DiskError) -> Self {
        Self::other(error)
    }
}
