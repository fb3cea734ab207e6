//! openraft's log storage. Entries stay in memory until they are purged, and the log's writer
//! thread makes them durable.

mod entries;

use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::sync::{Arc, Mutex, MutexGuard};

use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use tokio::sync::{Notify, oneshot};

use self::entries::Entries;
use super::types::{RaftEntry, RaftLogId, RaftVote, Types, body_of, entry_of};
use crate::engine::quorum::disk::{Change, DiskError, LogEntry, LogWriter, Recovered};
use crate::engine::quorum::entry::Entry;
use crate::engine::quorum::metadata::MetadataStore;
use crate::engine::quorum::protocol::{Position, Vote};
use crate::poison::locked;
use crate::rpc::malformed;
use crate::types::Term;

/// After how many more bytes the growth of the log is announced. 128 KiB: a tenth of the smallest
/// budget for it.
const GROWTH_STEP: u64 = 128 << 10;

/// The log of this member. Cheap to clone.
#[derive(Clone)]
pub(super) struct LogStore {
    kept: Arc<Mutex<Kept>>,
    disk: Arc<dyn LogWriter>,
    versions: Arc<MetadataStore>,
    grown: Arc<Notify>,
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
    entries: Entries,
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
        let mut entries = Entries::default();
        for LogEntry { at, body } in recovered.entries {
            let bytes = body.len();
            entries.push(entry_of(at, body).map_err(io::Error::other)?, bytes);
        }
        let vote = recovered
            .vote
            .map(|vote| postcard::from_bytes::<Vote>(&vote));
        let latest_vote = vote.transpose().map_err(malformed)?;
        let kept = Kept {
            vote: latest_vote.map(Into::into),
            latest_vote,
            purged: recovered.purged.map(Into::into),
            entries,
        };
        Ok(Self {
            kept: Arc::new(Mutex::new(kept)),
            disk,
            versions,
            grown: Arc::default(),
        })
    }

    fn kept(&self) -> MutexGuard<'_, Kept> {
        locked(&self.kept)
    }

    /// Whether this member follows `leader`, and has begun to write no later vote. Every reply
    /// that helps another leader waits for such a write.
    pub(super) fn follows(&self, leader: Vote) -> bool {
        leader.is_elected && self.kept().latest_vote == Some(leader)
    }

    pub(super) fn term(&self) -> Option<Term> {
        self.kept().latest_vote.map(|vote| vote.term)
    }

    pub(super) fn memory_of(&self, indices: impl RangeBounds<u64>) -> u64 {
        self.kept().entries.memory_of(indices)
    }

    pub(super) fn excess(&self, through: u64, bytes: u64) -> Option<u64> {
        self.kept().entries.excess(through, bytes)
    }

    pub(super) async fn grown(&self) {
        self.grown.notified().await;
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
        Ok(self.kept().entries.read(range))
    }

    async fn read_vote(&mut self) -> io::Result<Option<RaftVote>> {
        Ok(self.kept().vote)
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let kept = self.kept();
        let last = kept.entries.last().map(|entry| entry.log_id);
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
        // restart without an election, and none votes twice in a term (`leader_id_std`).
        if old.is_none_or(|old| (old.term, old.candidate) != (new.term, new.candidate)) {
            let encoded = postcard::to_vec(&new).map_err(io::Error::other)?;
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
            let at = Position::from(entry.log_id);
            let offsets = self.kept().entries.push(entry, body.len());
            if offsets.start / GROWTH_STEP < offsets.end / GROWTH_STEP {
                self.grown.notify_one();
            }
            written.push(LogEntry { at, body });
        }
        let done = |result: Result<_, DiskError>| {
            callback.io_completed(result.map_err(io::Error::other));
        };
        self.disk.submit(Change::Append(written), Box::new(done));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<RaftLogId>) -> io::Result<()> {
        let last = last.map(|last| last.index);
        let first = last.map_or(0, |last| last + 1);
        tracing::debug!("truncated the log from entry {first} on");
        self.kept().entries.truncate(first);
        self.write(Change::TruncateAfter(last)).await
    }

    async fn purge(&mut self, through: RaftLogId) -> io::Result<()> {
        {
            let mut kept = self.kept();
            kept.entries.purge(through.index);
            kept.purged = kept.purged.max(Some(through));
        }
        // openraft does nothing else until `purge` returns, so `purge` does not wait for the disk.
        // If the purge is lost in a crash, the snapshot still covers these entries.
        let through = Position::from(through);
        self.disk.submit(Change::Purge(through), Box::new(drop));
        Ok(())
    }
}

impl From<DiskError> for io::Error {
    fn from(error: DiskError) -> Self {
        Self::other(error)
    }
}
