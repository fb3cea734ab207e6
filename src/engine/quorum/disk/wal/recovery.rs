//! Reads the log when it is opened, and distinguishes damage from a write that a crash cut short.

use std::collections::{BTreeSet, VecDeque};
use std::mem;

use bytes::Buf as _;

use super::{ClosedSegment, Segment};
use crate::engine::quorum::disk::frame::{Frames, Mark};
use crate::engine::quorum::disk::names::{NEW_SEGMENT, segment_name, segment_number};
use crate::engine::quorum::disk::{
    Disk, DiskError, DiskFile, DiskId, Identity, Recovered, read_range,
};

/// A log that was read, or is new.
#[derive(Debug)]
pub(super) struct Log {
    pub(super) closed: VecDeque<ClosedSegment>,
    pub(super) current: Segment,
    /// The number of the oldest segment that is needed.
    pub(super) oldest: u64,
    pub(super) recovered: Recovered,
}

impl Log {
    /// The log that has only `first`, without a change.
    pub(super) fn new(first: Segment) -> Self {
        Self {
            closed: VecDeque::new(),
            oldest: first.number,
            current: first,
            recovered: Recovered::default(),
        }
    }
}

/// Reads the log, if there is one, and makes all of it durable.
pub(super) fn recover(disk: &dyn Disk, identity: &Identity) -> Result<Option<Log>, DiskError> {
    if disk.list()?.iter().any(|name| name == NEW_SEGMENT) {
        disk.remove(NEW_SEGMENT)?;
    }
    let mut replay = Replay::default();
    let Some(log) = replay.log(disk, identity)? else {
        return Ok(None);
    };
    if replay.is_torn {
        tracing::warn!(
            "discarding the end of {} from byte {} on: it is not whole, as after a crash during a \
             write, which was then never acknowledged",
            log.current.file.path().display(),
            log.current.end
        );
    }
    write_again(&*log.current.file, replay.last_frame, log.current.end)?;
    disk.sync()?;
    Ok(Some(log))
}

/// Reads the log as [`recover`] does, and changes nothing.
pub(in crate::engine::quorum::disk) fn read(
    disk: &dyn Disk,
    identity: &Identity,
) -> Result<Recovered, DiskError> {
    Replay::default().recovered(disk, identity)
}

/// Is called before a segment is read.
type BeforeRead<'a> = &'a dyn Fn(&dyn DiskFile) -> Result<(), DiskError>;

/// Like [`read`], but returns only the newest entries.
pub(in crate::engine::quorum::disk) fn verify(
    disk: &dyn Disk,
    identity: &Identity,
    before_read: BeforeRead<'_>,
) -> Result<Recovered, DiskError> {
    let replay = Replay {
        forgets_entries: true,
        before_read: Some(before_read),
        ..Replay::default()
    };
    replay.recovered(disk, identity)
}

/// Writes the last frame again, because it may not be durable: the last run can have ended before
/// its sync, or because the sync failed. The kernel may then treat the pages as clean, so a sync is
/// not enough.
fn write_again(file: &dyn DiskFile, from: u64, to: u64) -> Result<(), DiskError> {
    let frame = read_range(file, from, to)?;
    file.write_at(&frame, from)?;
    file.sync()
}

/// The result of the segments that were read.
#[derive(Default)]
struct Replay<'a> {
    recovered: Recovered,
    oldest: u64,
    /// Where the last frame begins, in the last segment.
    last_frame: u64,
    /// Whether a segment follows the last one.
    is_continued: bool,
    /// Whether the last segment has bytes after its last frame that are no mark.
    is_torn: bool,
    /// Whether to keep only the entries of one segment. A check shares the memory limit of the
    /// server that it runs beside.
    forgets_entries: bool,
    before_read: Option<BeforeRead<'a>>,
}

impl Replay<'_> {
    fn recovered(mut self, disk: &dyn Disk, identity: &Identity) -> Result<Recovered, DiskError> {
        let log = self.log(disk, identity)?;
        Ok(log.map_or_default(|log| log.recovered))
    }

    /// Reads all segments. Only a disk that belongs to no cluster may have none.
    fn log(&mut self, disk: &dyn Disk, identity: &Identity) -> Result<Option<Log>, DiskError> {
        let names = disk.list()?;
        let numbers = names.iter().filter_map(|name| segment_number(name));
        let numbers: BTreeSet<u64> = numbers.collect();
        let (Some(&first), Some(&last)) = (numbers.first(), numbers.last()) else {
            return match identity.cluster {
                Some(_) => Err(disk.missing(&segment_name(1))),
                None => Ok(None),
            };
        };

        let mut current = self.segment(disk, identity.disk, first, None)?;
        let mut closed = VecDeque::new();
        // A server that runs may have begun further segments since they were listed.
        while current.number < last || self.is_continued {
            let number = current.number + 1;
            if !numbers.contains(&number) && !disk.list()?.contains(&segment_name(number)) {
                return Err(disk.missing(&segment_name(number)));
            }
            let last = self.recovered.last();
            if self.forgets_entries {
                self.recovered.entries.clear();
            }
            let next = self.segment(disk, identity.disk, number, Some(&current))?;
            closed.push_back(current.close(last));
            current = next;
        }
        if self.oldest < first {
            return Err(disk.missing(&segment_name(self.oldest)));
        }
        Ok(Some(Log {
            closed,
            current,
            oldest: self.oldest,
            recovered: mem::take(&mut self.recovered),
        }))
    }

    fn segment(
        &mut self,
        disk: &dyn Disk,
        id: DiskId,
        number: u64,
        previous: Option<&Segment>,
    ) -> Result<Segment, DiskError> {
        let file = disk.open(&segment_name(number))?;
        self.before_read.map_or(Ok(()), |it| it(&*file))?;
        let content = read_range(&*file, 0, file.size()?)?;
        let mut frames = Frames::new(&content, Segment::seed(id, number));

        let Some(mut body) = frames.next() else {
            return Err(file.damaged(0, "the first frame is not whole"));
        };
        let bytes = body.try_get_u64_le().unwrap_or_default();
        let previous_end = body.try_get_u64_le().unwrap_or_default();
        if bytes != content.len() as u64 {
            return Err(file.damaged(content.len() as u64, "the file has another length"));
        }
        if let Some(previous) = previous
            && previous.end != previous_end
        {
            return Err(previous.file.damaged(previous.end, NOT_WHOLE));
        }
        let mut frame = Some(body);
        let mut offset = 0;
        while let Some(body) = frame {
            self.last_frame = offset;
            let replayed = self.frame(body);
            replayed.ok_or_else(|| file.damaged(offset, "its changes make no sense"))?;
            offset = frames.offset;
            frame = frames.next();
        }
        if frames.is_followed() {
            return Err(file.damaged(offset, NOT_WHOLE));
        }
        self.is_continued = frames.ends_with(Mark::Continued);
        self.is_torn = frames.is_torn();
        Ok(Segment {
            number,
            bytes,
            end: offset,
            file,
        })
    }

    fn frame(&mut self, mut body: &[u8]) -> Option<()> {
        self.oldest = body.try_get_u64_le().ok()?;
        while !body.is_empty() {
            self.recovered.replay(&mut body)?;
        }
        Some(())
    }
}

const NOT_WHOLE: &str = "a frame that was durable is not whole";
