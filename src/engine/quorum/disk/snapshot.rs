//! The newest snapshot, a file of chunks.
//!
//! The file is a sequence of [frames](super::frame): the position and the header, the chunks, and a
//! [`Mark`] that says that there are no more. It is written and synced under a temporary name, so a
//! file that has its final name was once whole.
//!
//! The rename is a step of its own, [`SnapshotStore::publish`], because a member starts from the
//! published snapshot and sends it to others. A received snapshot must wait for that step until
//! consensus has checked its sender and truncated the log.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime};

use bytes::{Buf as _, BufMut as _, Bytes};

use super::frame::{self, HEADER_BYTES, Header, Mark};
use super::names::{is_new_snapshot, new_snapshot_name, snapshot_name, snapshot_position};
use super::{Disk, DiskError, DiskFile, Position, read_range};
use crate::poison::locked;
use crate::types::Term;

/// The bytes to write between syncs: 4 MiB. One large sync at the end would delay those of the log.
const SYNC_BYTES: u64 = 4 << 20;

/// Snapshots need no seed, because nothing searches them for headers.
const SEED: u64 = 0;

/// The snapshots of one directory: the newest one, and those being written.
#[derive(Debug, Clone)]
pub(crate) struct SnapshotStore(Arc<Store>);

#[derive(Debug)]
struct Store {
    disk: Arc<dyn Disk>,
    /// The state is never locked during a write, because a slow disk must not block readers.
    state: Mutex<State>,
    /// Locked while a snapshot becomes the current one.
    publishing: Mutex<()>,
}

#[derive(Debug, Default)]
struct State {
    current: Option<SnapshotFile>,
    /// The number of snapshots that were begun, from which each gets a name.
    begun: u64,
}

impl Store {
    fn state(&self) -> MutexGuard<'_, State> {
        locked(&self.state)
    }
}

impl SnapshotStore {
    /// Opens the newest snapshot, and then removes all other files of snapshots.
    ///
    /// # Errors
    ///
    /// [`DiskError`] if the beginning of the newest snapshot is damaged. [`SnapshotFile::chunks`]
    /// checks the rest.
    pub(crate) fn open(disk: Arc<dyn Disk>) -> Result<Self, DiskError> {
        let names = disk.list()?;
        let current = open_newest(&disk, &names)?;
        let newest = names
            .iter()
            .filter_map(|name| snapshot_position(name))
            .max();
        let is_older = |name| snapshot_position(name).is_some_and(|at| Some(at) < newest);
        if names.iter().any(|name| is_older(name)) {
            // The last run has ended in `publish`, perhaps before the new name was durable.
            disk.sync()?;
        }
        for name in &names {
            if is_older(name) || is_new_snapshot(name) {
                disk.remove(name)?;
            }
        }
        let state = State { current, begun: 0 };
        Ok(Self(Arc::new(Store {
            disk,
            state: Mutex::new(state),
            publishing: Mutex::default(),
        })))
    }

    /// Where the snapshots are.
    pub(crate) fn disk(&self) -> &Arc<dyn Disk> {
        &self.0.disk
    }

    /// The newest snapshot.
    pub(crate) fn current(&self) -> Option<SnapshotFile> {
        self.0.state().current.clone()
    }

    /// Begins a snapshot of the state after the entry `at`. `header` is opaque. Several can be
    /// written at the same time.
    pub(crate) fn begin(&self, at: Position, header: &[u8]) -> Result<SnapshotWriter, DiskError> {
        let mut state = self.0.state();
        state.begun += 1;
        let name = new_snapshot_name(state.begun);
        drop(state);
        let mut first = Vec::with_capacity(16 + header.len());
        first.put_u64_le(at.term.0);
        first.put_u64_le(at.index);
        first.put_slice(header);
        let mut writer = SnapshotWriter {
            file: self.0.disk.create(&name, 0)?,
            temporary: Temporary::new(&self.0.disk, Some(name)),
            at,
            header: Bytes::copy_from_slice(header),
            end: 0,
            synced: 0,
        };
        writer.push(&first)?;
        Ok(writer)
    }

    /// Makes a snapshot the current one, durably, and removes the one before. Does nothing if it is
    /// published already, or if a newer one is.
    pub(crate) fn publish(&self, file: &SnapshotFile) -> Result<(), DiskError> {
        let store = &self.0;
        let _publishing = locked(&store.publishing);
        let old = self.current().map(|old| old.at());
        if old > Some(file.at()) {
            return Ok(());
        }
        let Some(temporary) = file.0.temporary.name().take() else {
            return Ok(());
        };
        // A clean-up job may have deleted the temporary file. The old snapshot and the log are
        // removed next, so the new one must not end with its descriptor.
        if store.disk.find(&temporary)?.is_none() {
            // In a moved directory the file is still there, and must not be truncated.
            store.disk.remove(&temporary)?;
            file.copy_to(&*store.disk.create(&temporary, 0)?)?;
        }
        store.disk.rename(&temporary, &snapshot_name(file.at()))?;
        store.disk.sync()?;
        let replaced = store.state().current.replace(file.clone());
        if let Some(replaced) = replaced.filter(|it| it.at() != file.at()) {
            store.disk.remove(&snapshot_name(replaced.at()))?;
        }
        Ok(())
    }
}

/// Opens the newest of the snapshots that `names` has, if it has any.
pub(super) fn open_newest(
    disk: &Arc<dyn Disk>,
    names: &[String],
) -> Result<Option<SnapshotFile>, DiskError> {
    let positions = names.iter().filter_map(|name| snapshot_position(name));
    let open = |at| SnapshotFile::open(disk, &snapshot_name(at));
    positions.max().map(open).transpose()
}

/// Removes the file of a snapshot that is dropped before it is published.
#[derive(Debug)]
struct Temporary {
    disk: Arc<dyn Disk>,
    /// The temporary name of the file; `None` once the file is renamed.
    name: Mutex<Option<String>>,
}

impl Temporary {
    fn new(disk: &Arc<dyn Disk>, name: Option<String>) -> Self {
        Self {
            disk: disk.clone(),
            name: Mutex::new(name),
        }
    }

    fn name(&self) -> MutexGuard<'_, Option<String>> {
        locked(&self.name)
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        if let Some(name) = &*self.name() {
            tracing::debug!("discarded the unpublished snapshot {name}");
            // If the removal fails, the server removes the file when it next starts.
            let _ = self.disk.remove(name);
        }
    }
}

/// A snapshot that is being written. Its file is removed when this is dropped.
#[derive(Debug)]
#[must_use = "a snapshot counts once it is finished and published"]
pub(crate) struct SnapshotWriter {
    temporary: Temporary,
    file: Arc<dyn DiskFile>,
    at: Position,
    header: Bytes,
    end: u64,
    synced: u64,
}

impl SnapshotWriter {
    /// Adds a chunk. An empty one is left out.
    pub(crate) fn push(&mut self, chunk: &[u8]) -> Result<(), DiskError> {
        if chunk.is_empty() {
            return Ok(());
        }
        self.write(Header::new(chunk))?;
        self.file.write_at(chunk, self.end + HEADER_BYTES as u64)?;
        self.end = frame::align(self.end + (HEADER_BYTES + chunk.len()) as u64);
        if self.end - self.synced >= SYNC_BYTES {
            self.file.sync()?;
            self.synced = self.end;
        }
        Ok(())
    }

    fn write(&self, header: Header) -> Result<(), DiskError> {
        self.file.write_at(&header.encode(SEED, self.end), self.end)
    }

    /// Ends the file, and syncs it. It keeps its temporary name.
    pub(crate) fn finish(self) -> Result<SnapshotFile, DiskError> {
        self.write(Header::mark(Mark::Synced))?;
        self.file.sync()?;
        Ok(SnapshotFile(Arc::new(Contents {
            temporary: self.temporary,
            at: self.at,
            header: self.header,
            bytes: self.end + HEADER_BYTES as u64,
            written: self.file.modified(),
            file: self.file,
        })))
    }
}

/// A whole snapshot. Unless it was published, its file is removed when the last clone is dropped.
/// It stays readable when a newer one replaces it. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct SnapshotFile(Arc<Contents>);

#[derive(Debug)]
struct Contents {
    temporary: Temporary,
    file: Arc<dyn DiskFile>,
    at: Position,
    header: Bytes,
    bytes: u64,
    written: Option<SystemTime>,
}

impl SnapshotFile {
    fn copy_to(&self, copy: &dyn DiskFile) -> Result<(), DiskError> {
        const STEP: usize = 1 << 20;
        let mut buffer = vec![0; STEP];
        for offset in (0..self.0.bytes).step_by(STEP) {
            buffer.truncate(usize::try_from(self.0.bytes - offset).unwrap_or(STEP));
            self.0.file.read_at(&mut buffer, offset)?;
            copy.write_at(&buffer, offset)?;
        }
        copy.sync()
    }

    pub(super) fn open(disk: &Arc<dyn Disk>, name: &str) -> Result<Self, DiskError> {
        let file = disk.open(name)?;
        let mut chunks = Chunks::new(file.clone());
        let first = chunks
            .next()
            .unwrap_or_else(|| Err(file.damaged(0, INCOMPLETE)))?;
        let mut header = Bytes::from(first);
        let at = Position {
            term: Term(header.try_get_u64_le().unwrap_or_default()),
            index: header.try_get_u64_le().unwrap_or_default(),
        };
        Ok(Self(Arc::new(Contents {
            temporary: Temporary::new(disk, None),
            at,
            header,
            bytes: file.size()?,
            written: file.modified(),
            file,
        })))
    }

    /// The disk that holds the snapshot.
    pub(crate) fn disk(&self) -> &Arc<dyn Disk> {
        &self.0.temporary.disk
    }

    /// The last entry that the snapshot contains.
    pub(crate) fn at(&self) -> Position {
        self.0.at
    }

    /// The size of the file, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.0.bytes
    }

    /// When the file was last written.
    pub(crate) fn written(&self) -> Option<SystemTime> {
        self.0.written
    }

    /// How long ago the snapshot was written, by the wall clock.
    pub(crate) fn age(&self) -> Option<Duration> {
        let age = self.0.written?.elapsed();
        Some(age.unwrap_or_default()) // The age is zero if the clock was set back.
    }

    /// The header that the snapshot was begun with.
    pub(crate) fn header(&self) -> &Bytes {
        &self.0.header
    }

    /// Reads and checks the chunks. If one is damaged or missing, the last item is an error.
    pub(crate) fn chunks(&self) -> impl Iterator<Item = Result<Vec<u8>, DiskError>> + Send + use<> {
        // The file was opened under its temporary name, which it may have lost since.
        let name = self.0.temporary.name().clone();
        let path = self
            .disk()
            .path()
            .join(name.unwrap_or_else(|| snapshot_name(self.at())));
        let frames = Chunks::new(self.0.file.clone()).enumerate();
        // The first frame is the header, which is no chunk, but can be damaged too.
        let chunks = frames.filter(|(index, frame)| *index > 0 || frame.is_err());
        chunks.map(move |(_, chunk)| chunk.map_err(|error| error.of_file(path.clone())))
    }

    /// Reads and checks the whole file.
    pub(crate) fn verify(&self) -> Result<(), DiskError> {
        self.chunks().try_for_each(|chunk| chunk.map(drop))
    }

    pub(super) fn drop_cache(&self) {
        self.0.file.drop_cache();
    }

    /// Whether `other` is the same file, and not only of the same entry.
    pub(crate) fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

const INCOMPLETE: &str = "a part of the snapshot is not whole";

/// Reads the frames of a snapshot.
#[derive(Debug)]
struct Chunks {
    file: Arc<dyn DiskFile>,
    /// The offset of the next frame; `None` at the end.
    offset: Option<u64>,
}

impl Chunks {
    fn new(file: Arc<dyn DiskFile>) -> Self {
        let offset = Some(0);
        Self { file, offset }
    }

    /// Returns the chunk at `offset`, or none at the mark behind the last one.
    fn read(&self, offset: u64) -> Result<Option<Vec<u8>>, DiskError> {
        let damaged = || self.file.damaged(offset, INCOMPLETE);
        let body = offset + HEADER_BYTES as u64;
        let size = self.file.size()?;
        if body > size {
            return Err(damaged());
        }
        let header = read_range(&*self.file, offset, body)?;
        let header = Header::decode(&header, SEED, offset).ok_or_else(damaged)?;
        if header.is(Mark::Synced) {
            return Ok(None);
        }
        let end = body.checked_add(header.length()).filter(|end| *end <= size);
        let chunk = read_range(&*self.file, body, end.ok_or_else(damaged)?)?;
        if !header.fits(&chunk) {
            return Err(damaged());
        }
        Ok(Some(chunk))
    }
}

impl Iterator for Chunks {
    type Item = Result<Vec<u8>, DiskError>;

    fn next(&mut self) -> Option<Self::Item> {
        let offset = self.offset.take()?;
        let chunk = self.read(offset).transpose()?;
        if let Ok(chunk) = &chunk {
            self.offset = Some(frame::align(offset + (HEADER_BYTES + chunk.len()) as u64));
        }
        Some(chunk)
    }
}
