//! The write-ahead log.
//!
//! The log is a sequence of numbered segments: preallocated files of one size, so that a sync has
//! no new length to record. Each [`Wal::write`] is one [frame](super::frame) and one sync.
//!
//! No frame is written before the previous frame is durable, which tells corruption from a torn
//! write. A damaged frame that a valid header follows was durable once, so the server refuses to
//! start. Any other damaged frame was never acknowledged, and is truncated. To protect the last
//! frame too, [`Wal::tidy`] writes a header after it: a [`Mark`], which needs no sync.
//!
//! The body of a frame is the number of the oldest segment that is needed, then the changes. A new
//! segment is renamed into place once its first frame is durable. That frame begins with the length
//! of the segment and the end offset of the previous segment. It repeats the vote and the last
//! purge, so that older segments can be deleted.

pub(super) mod recovery;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use bytes::BufMut as _;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::change::Summary;
use super::frame::{self, HEADER_BYTES, Header, Mark};
use super::names::{NEW_SEGMENT, segment_name};
use super::presence::{NeededFiles, Segments};
use super::{
    Change, Disk, DiskError, DiskFile, DiskId, Identity, Position, Recovered, SnapshotStore,
};
use crate::poison::locked;

/// The length of a segment: 4 MiB. With larger ones, more of the log outlives a purge. Smaller ones
/// begin more often, which takes some more syncs each time.
pub(crate) const SEGMENT_BYTES: u64 = 4 << 20;

/// The largest buffer that is kept for the next write: 1 MiB, more than most writes take.
const KEPT_BUFFER_BYTES: usize = 1 << 20;

/// The segment that is being written.
#[derive(Debug)]
pub(super) struct Segment {
    pub(super) number: u64,
    pub(super) file: Arc<dyn DiskFile>,
    pub(super) bytes: u64,
    /// Where the next frame goes.
    pub(super) end: u64,
}

/// A segment that another one follows.
#[derive(Debug)]
pub(super) struct ClosedSegment {
    pub(super) number: u64,
    pub(super) end: u64,
    /// The last index of the log at its end. A purge up to there makes the segment useless.
    pub(super) last: Option<u64>,
}

impl Segment {
    /// The seed that makes the headers of a segment valid only there.
    pub(super) fn seed(disk: DiskId, number: u64) -> u64 {
        xxh3_64_with_seed(&number.to_le_bytes(), disk.0)
    }

    pub(super) const fn close(&self, last: Option<u64>) -> ClosedSegment {
        ClosedSegment {
            number: self.number,
            end: self.end,
            last,
        }
    }

    /// Whether a frame and a mark behind it fit.
    const fn has_room(&self, frame: usize) -> bool {
        frame::align(self.end + frame as u64) + HEADER_BYTES as u64 <= self.bytes
    }

    fn mark(&self, mark: Mark, disk: DiskId) -> Result<(), DiskError> {
        let header = Header::mark(mark).encode(Self::seed(disk, self.number), self.end);
        self.file.write_at(&header, self.end)
    }
}

/// The log of one server, open for writing.
#[derive(Debug)]
pub(crate) struct Wal {
    disk: Arc<dyn Disk>,
    id: DiskId,
    segment_bytes: u64,
    /// Oldest first.
    closed: VecDeque<ClosedSegment>,
    current: Segment,
    /// The number of the oldest segment that is needed, as the last frame says.
    oldest: u64,
    /// Follows `oldest` and `current`, for a check on another thread.
    needed: Arc<Mutex<Segments>>,
    summary: Summary,
    frame: Vec<u8>,
    failure: Option<DiskError>,
}

impl Wal {
    /// Opens the log, and makes one if the disk belongs to no cluster yet. Everything in the
    /// returned [`Recovered`] is durable.
    ///
    /// `snapshot` is the position of the newest snapshot. `segment_bytes` is the length of new
    /// segments: [`SEGMENT_BYTES`], except in tests.
    ///
    /// # Errors
    ///
    /// If anything that was durable is damaged or missing, the snapshot that a purge relied on
    /// included.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        identity: &Identity,
        snapshot: Option<Position>,
        segment_bytes: u64,
    ) -> Result<(Self, Recovered), DiskError> {
        let id = identity.disk;
        let log = match recovery::recover(&*disk, identity)? {
            Some(log) => log,
            None => recovery::Log::new(first_segment(&*disk, id, segment_bytes)?),
        };
        if log.recovered.purged > snapshot {
            return Err(disk.missing("snapshot"));
        }
        let mut needed = Segments::default();
        needed.follow(log.oldest, log.current.number, &*log.current.file)?;
        let mut wal = Self {
            disk,
            id,
            segment_bytes,
            needed: Arc::new(Mutex::new(needed)),
            closed: log.closed,
            current: log.current,
            oldest: log.oldest,
            summary: log.recovered.summary(),
            frame: Vec::new(),
            failure: None,
        };
        wal.tidy()?;
        Ok((wal, log.recovered))
    }

    /// Makes the log, and `recovered`, continue the snapshot that ends with the entry `last`.
    ///
    /// A crash can come between the publication of a snapshot and the purge of the log. If the log
    /// lacks that entry, its own entries are either in the snapshot, or conflict with a committed
    /// entry and were never committed. So they are dropped.
    ///
    /// # Errors
    ///
    /// As [`write`](Self::write).
    pub(crate) fn continue_snapshot(
        &mut self,
        last: Position,
        recovered: &mut Recovered,
    ) -> Result<(), DiskError> {
        if recovered.continues(last) {
            return Ok(());
        }
        if !recovered.entries.is_empty() {
            let index = last.index;
            tracing::info!("discarding the log, which the snapshot up to entry {index} replaces");
        }
        self.write(&[Change::TruncateAfter(Some(last.index)), Change::Purge(last)])?;
        recovered.entries.clear();
        recovered.purged = Some(last);
        self.tidy()
    }

    /// Writes all changes and returns when they are durable, after one sync.
    ///
    /// # Errors
    ///
    /// After an error the changes are durable or not, and every later call returns the same error.
    ///
    /// # Panics
    ///
    /// If an entry does not follow the last one: such a log could not be opened again.
    pub(crate) fn write(&mut self, changes: &[Change]) -> Result<(), DiskError> {
        self.unless_failed(|wal| wal.write_frame(changes))
    }

    /// Does what can wait until the changes are reported as durable: marks them as such, and
    /// removes segments that are not needed.
    ///
    /// # Errors
    ///
    /// As [`write`](Self::write).
    pub(crate) fn tidy(&mut self) -> Result<(), DiskError> {
        self.mark_synced()?;
        while self.has_obsolete_segment() {
            self.remove_segment()?;
        }
        Ok(())
    }

    /// Marks the last frame as durable. A write that follows at once is as good as a mark.
    pub(super) fn mark_synced(&mut self) -> Result<(), DiskError> {
        self.unless_failed(|wal| wal.current.mark(Mark::Synced, wal.id))
    }

    pub(super) fn has_obsolete_segment(&self) -> bool {
        let first = self.closed.front();
        first.is_some_and(|first| first.number < self.oldest)
    }

    /// Removes the oldest segment if it is obsolete. Each removal is synced, so that a crash never
    /// leaves a gap.
    pub(super) fn remove_segment(&mut self) -> Result<(), DiskError> {
        self.unless_failed(|wal| {
            if let Some(segment) = wal.closed.pop_front_if(|first| first.number < wal.oldest) {
                wal.disk.remove(&segment_name(segment.number))?;
                wal.disk.sync()?;
            }
            Ok(())
        })
    }

    /// The bytes written to the segments that are still there. A purge of everything leaves those
    /// of one segment.
    pub(crate) fn bytes(&self) -> u64 {
        let closed: u64 = self.closed.iter().map(|segment| segment.end).sum();
        closed + self.current.end
    }

    /// The files of this log and of `snapshots`, which follow all later changes.
    pub(crate) fn needed_files(&self, snapshots: SnapshotStore) -> NeededFiles {
        NeededFiles {
            segments: self.needed.clone(),
            snapshots,
        }
    }

    fn unless_failed(
        &mut self,
        act: impl FnOnce(&mut Self) -> Result<(), DiskError>,
    ) -> Result<(), DiskError> {
        if let Some(error) = &self.failure {
            return Err(error.clone());
        }
        let done = act(self);
        self.failure = done.as_ref().err().cloned();
        done
    }

    fn write_frame(&mut self, changes: &[Change]) -> Result<(), DiskError> {
        let mut summary = self.summary.clone();
        for change in changes {
            summary.apply(change);
        }
        self.frame.clear();
        self.frame.shrink_to(KEPT_BUFFER_BYTES);
        self.frame.put_bytes(0, HEADER_BYTES);
        self.oldest = self.oldest_needed(summary.purged, self.current.number);
        self.frame.put_u64_le(self.oldest);
        for change in changes {
            change.encode(&mut self.frame);
        }
        if self.current.has_room(self.frame.len()) {
            let seed = Segment::seed(self.id, self.current.number);
            frame::seal(&mut self.frame, seed, self.current.end);
            self.current.file.write_at(&self.frame, self.current.end)?;
            self.current.file.sync()?;
            self.current.end = frame::align(self.current.end + self.frame.len() as u64);
        } else {
            self.write_new_segment(summary.purged)?;
        }
        locked(&self.needed).follow(self.oldest, self.current.number, &*self.current.file)?;
        self.summary = summary;
        Ok(())
    }

    /// Writes the changes of the frame to a new segment.
    fn write_new_segment(&mut self, purged: Option<Position>) -> Result<(), DiskError> {
        let last = &self.current;
        self.closed.push_back(last.close(self.summary.last));
        self.oldest = self.oldest_needed(purged, last.number + 1);
        let mut body = Vec::with_capacity(self.frame.len());
        body.put_u64_le(self.oldest);
        self.summary.encode(&mut body);
        body.put_slice(&self.frame[HEADER_BYTES + 8..]);
        let next = new_segment(
            &*self.disk,
            self.id,
            last.number + 1,
            last.end,
            self.segment_bytes,
            &body,
        )?;
        // The `Continued` mark lets recovery notice if the next segment is missing.
        last.mark(Mark::Continued, self.id)?;
        last.file.sync()?;
        self.current = next;
        Ok(())
    }

    /// Returns the number of the first segment with an entry that is not purged, or `last`.
    fn oldest_needed(&self, purged: Option<Position>, last: u64) -> u64 {
        let purged = purged.map(|purged| purged.index);
        let needed = self.closed.iter().find(|segment| segment.last > purged);
        needed.map_or(last, |segment| segment.number)
    }
}

fn first_segment(disk: &dyn Disk, id: DiskId, bytes: u64) -> Result<Segment, DiskError> {
    new_segment(disk, id, 1, 0, bytes, &1_u64.to_le_bytes())
}

/// Makes a segment of at least `bytes` bytes, with one frame.
fn new_segment(
    disk: &dyn Disk,
    id: DiskId,
    number: u64,
    previous_end: u64,
    bytes: u64,
    body: &[u8],
) -> Result<Segment, DiskError> {
    let mut frame = vec![0; HEADER_BYTES];
    let end = frame::align((HEADER_BYTES + 16 + body.len()) as u64);
    let bytes = bytes.max(end + HEADER_BYTES as u64);
    frame.put_u64_le(bytes);
    frame.put_u64_le(previous_end);
    frame.put_slice(body);
    frame::seal(&mut frame, Segment::seed(id, number), 0);

    let file = disk.create(NEW_SEGMENT, bytes)?;
    file.write_at(&frame, 0)?;
    file.sync()?;
    disk.rename(NEW_SEGMENT, &segment_name(number))?;
    disk.sync()?;
    Ok(Segment {
        number,
        file,
        bytes,
        end,
    })
}
