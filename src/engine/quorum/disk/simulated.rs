//! An in-memory disk with fault injection, for the tests of the log and for simulated servers.

mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::Duration;

pub(crate) use self::writer::SimulatedWriter;
use super::names::{is_new_snapshot, snapshot_position};
use super::{Disk, DiskError, DiskFile, DiskId, FileId, Identity, Position, SnapshotFile};
use crate::engine::task;
use crate::poison::locked;

/// The size of a block, which is written or lost as a whole. Real blocks are larger; with small
/// blocks a write can be torn in more ways.
pub const BLOCK: usize = 32;

/// The size of the log at which a snapshot is due: 64 KiB, so that a short run gets there.
pub const LOG_BYTES: u64 = 64 << 10;

/// What happens to an operation that changes the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The operation fails, and later operations succeed. A failed write stores half of its bytes.
    /// After a failed sync, the blocks count as clean although they are not durable.
    Fails,
    /// From now on there is no space for new or longer files.
    Full,
    /// The operation fails, and so do all later ones. The disk stays as a crash would leave it.
    Crashes,
}

/// Which unsynced changes of file names survive a power failure.
#[derive(Debug, Clone, Copy)]
pub enum Names {
    /// None.
    Lost,
    /// All.
    Kept,
    /// Only the change of the alphabetically last name survives: a file system may keep any of the
    /// changes.
    LastKept,
}

impl Names {
    /// All variants.
    pub const ALL: [Self; 3] = [Self::Lost, Self::Kept, Self::LastKept];
}

/// A directory in memory. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct SimulatedDisk {
    files: Arc<Mutex<Files>>,
    stall: Arc<(Mutex<Stall>, Condvar)>,
    /// The longest that a write to the log or any other work takes, in milliseconds.
    delay: Arc<AtomicU64>,
    /// The additional time that each write to the log takes, in milliseconds.
    sync_time: Arc<AtomicU64>,
    /// The size of the log at which a snapshot is due, if it is not [`LOG_BYTES`].
    log_bytes: Option<u64>,
}

#[derive(Debug, Default)]
struct Stall {
    is_wanted: bool,
    /// How many syncs wait for the stall to end.
    waiting: usize,
}

#[derive(Debug, Clone, Default)]
struct Files {
    nodes: Vec<Node>,
    names: BTreeMap<String, usize>,
    durable_names: BTreeMap<String, usize>,
    operations: usize,
    fault: Option<(usize, Fault)>,
    /// How many operations of the next publication of a snapshot succeed before a crash.
    crash_in_publication: Option<usize>,
    /// Whether there is no space for a new snapshot.
    refuses_snapshots: bool,
}

#[derive(Debug, Clone, Default)]
struct Node {
    written: Vec<u8>,
    durable: Vec<u8>,
    /// The blocks that a sync makes durable.
    dirty: BTreeSet<usize>,
}

impl Node {
    fn write(&mut self, bytes: &[u8], offset: usize) {
        let end = offset + bytes.len();
        if self.written.len() < end {
            self.written.resize(end, 0);
        }
        self.written[offset..end].copy_from_slice(bytes);
        self.dirty.extend(offset / BLOCK..end.div_ceil(BLOCK));
    }

    fn persist(&mut self, block: usize) {
        self.durable.resize(self.written.len(), 0);
        let end = self.written.len().min((block + 1) * BLOCK);
        let range = (block * BLOCK).min(end)..end;
        self.durable[range.clone()].copy_from_slice(&self.written[range]);
    }
}

impl Files {
    /// Counts an operation, and says whether it fails.
    fn next(&mut self, needs_space: bool) -> io::Result<()> {
        self.operations += 1;
        match self.fault {
            Some((at, Fault::Fails)) if at == self.operations => Err(io::Error::other("simulated")),
            Some((at, Fault::Full)) if at <= self.operations && needs_space => {
                Err(io::ErrorKind::StorageFull.into())
            }
            _ if self.has_crashed() => Err(io::Error::other("simulated")),
            _ => Ok(()),
        }
    }

    const fn has_crashed(&self) -> bool {
        matches!(self.fault, Some((at, Fault::Crashes)) if at <= self.operations)
    }

    const fn repair(&mut self) {
        self.fault = None;
        self.crash_in_publication = None;
    }
}

impl SimulatedDisk {
    /// The disk of a new server, with this id.
    ///
    /// # Panics
    ///
    /// Never: the disk does not fail yet.
    #[must_use]
    pub fn new(id: u64) -> Self {
        let disk = Self::default();
        let identity = Identity {
            disk: DiskId(id),
            cluster: None,
        };
        identity.write(&disk).expect("it does not fail yet");
        disk
    }

    /// Makes a member on this disk write a snapshot after `bytes` of log.
    #[must_use]
    pub const fn with_log_bytes(mut self, bytes: u64) -> Self {
        self.log_bytes = Some(bytes);
        self
    }

    pub(in crate::engine::quorum) fn log_bytes(&self) -> u64 {
        self.log_bytes.unwrap_or(LOG_BYTES)
    }

    /// Lets each write to the log, and any other work, take up to `longest` from now on.
    pub fn delay(&self, longest: Duration) {
        let millis = u64::try_from(longest.as_millis()).unwrap_or(u64::MAX);
        self.delay.store(millis, Ordering::Relaxed);
    }

    /// Adds `time` to each write to the log.
    pub fn set_sync_time(&self, time: Duration) {
        let millis = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        self.sync_time.store(millis, Ordering::Relaxed);
    }

    /// Waits for a part of a write. It ends early if the disk has become faster meanwhile.
    async fn take(&self, time: Duration) {
        const SLICE: Duration = Duration::from_millis(50);
        let mut taken = Duration::ZERO;
        loop {
            let longest =
                self.sync_time.load(Ordering::Relaxed) + self.delay.load(Ordering::Relaxed);
            let left = time
                .min(Duration::from_millis(longest))
                .saturating_sub(taken);
            tokio::time::sleep(left.min(SLICE)).await;
            if left <= SLICE {
                return;
            }
            taken += SLICE;
        }
    }

    /// Draws how long some work takes, before and after it has its effect.
    fn delays(&self) -> (Duration, Duration) {
        let longest = self.delay.load(Ordering::Relaxed);
        let before = fastrand::u64(0..=longest);
        let after = fastrand::u64(0..=longest - before);
        (Duration::from_millis(before), Duration::from_millis(after))
    }

    fn sync_time(&self) -> Duration {
        Duration::from_millis(self.sync_time.load(Ordering::Relaxed))
    }

    /// Does work in a task of its own, which outlives a cancelled caller as a thread would.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        if self.delay.load(Ordering::Relaxed) == 0 {
            return Ok(work());
        }
        let (before, after) = self.delays();
        let disk = self.clone();
        let working = task::spawn(async move {
            disk.take(before).await;
            let result = work();
            disk.take(after).await;
            result
        });
        Ok(working.await?)
    }

    fn files(&self) -> MutexGuard<'_, Files> {
        self.files.lock().expect("no test panicked with it")
    }

    /// Returns an independent copy of the disk.
    #[must_use]
    pub fn copy(&self) -> Self {
        Self {
            files: Arc::new(Mutex::new(self.files().clone())),
            stall: Arc::default(),
            delay: Arc::default(),
            sync_time: Arc::default(),
            log_bytes: self.log_bytes,
        }
    }

    /// How many operations have changed the disk.
    #[must_use]
    pub fn operations(&self) -> usize {
        self.files().operations
    }

    /// Lets a fault happen at the operation of that number, from 1.
    pub fn fail_at(&self, operation: usize, fault: Fault) {
        self.files().fault = Some((operation, fault));
    }

    /// Lets the disk crash after `operations`, counted from just before the rename that next
    /// publishes a snapshot.
    pub fn crash_in_publication(&self, operations: usize) {
        self.files().crash_in_publication = Some(operations);
    }

    /// Sets whether the disk lacks the space for a new snapshot, but not for the log.
    pub fn refuse_snapshots(&self, refuses: bool) {
        self.files().refuses_snapshots = refuses;
    }

    /// Whether an operation has met [`Fault::Crashes`].
    #[must_use]
    pub fn has_crashed(&self) -> bool {
        self.files().has_crashed()
    }

    /// Starts or ends a stall, during which syncs of files block.
    pub fn stall(&self, is_wanted: bool) {
        locked(&self.stall.0).is_wanted = is_wanted;
        self.stall.1.notify_all();
    }

    /// Returns when a sync waits.
    pub fn until_stalled(&self) {
        let stall = locked(&self.stall.0);
        let waited = self.stall.1.wait_while(stall, |stall| stall.waiting == 0);
        drop(waited);
    }

    /// The unsynced blocks, by file and number.
    #[must_use]
    pub fn unsynced(&self) -> Vec<(usize, usize)> {
        let files = self.files();
        let nodes = files.nodes.iter().enumerate();
        let blocks = nodes.flat_map(|(number, node)| {
            let blocks = node.written.len().div_ceil(BLOCK);
            let differs = |block: &usize| {
                let durable = |byte| node.durable.get(byte).copied().unwrap_or_default();
                let mut bytes = block * BLOCK..node.written.len().min((block + 1) * BLOCK);
                bytes.any(|byte| node.written[byte] != durable(byte))
            };
            (0..blocks)
                .filter(differs)
                .map(move |block| (number, block))
        });
        blocks.collect()
    }

    /// Loses what was not synced, except the blocks of `kept` and some changes of names.
    pub fn lose_power(&self, kept: &[(usize, usize)], names: Names) {
        let mut files = self.files();
        for (node, block) in kept {
            files.nodes[*node].persist(*block);
        }
        for node in &mut files.nodes {
            node.written.clone_from(&node.durable);
            node.dirty.clear();
        }
        let Files {
            names: current,
            durable_names: durable,
            ..
        } = &mut *files;
        let all = current.keys().chain(durable.keys());
        let changed = all.filter(|name| current.get(*name) != durable.get(*name));
        match (names, changed.max().cloned()) {
            (Names::Kept, _) => durable.clone_from(current),
            (Names::LastKept, Some(name)) => {
                let kept = current.get(&name).copied();
                durable.remove(&name);
                durable.extend(kept.map(|node| (name, node)));
            }
            (Names::Lost | Names::LastKept, _) => {}
        }
        current.clone_from(durable);
        files.repair();
    }

    /// The names of all files.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        self.files().names.keys().cloned().collect()
    }

    /// The position of the newest snapshot that is whole, and still has its temporary name.
    pub(in crate::engine::quorum) fn unpublished_snapshot(&self) -> Option<Position> {
        let disk: Arc<dyn Disk> = Arc::new(self.clone());
        let names = self.names().into_iter().filter(|it| is_new_snapshot(it));
        let files = names.filter_map(|name| SnapshotFile::open(&disk, &name).ok());
        let whole = files.filter(|file| file.chunks().all(|chunk| chunk.is_ok()));
        whole.map(|file| file.at()).max()
    }

    /// Changes a file directly, bypassing the server and any injected fault.
    pub fn tamper(&self, name: &str, change: impl FnOnce(&mut Vec<u8>)) {
        let mut files = self.files();
        let node = files.names[name];
        let node = &mut files.nodes[node];
        change(&mut node.written);
        node.durable.clone_from(&node.written);
    }

    /// Ends all faults.
    pub fn repair(&self) {
        self.files().repair();
    }

    /// Removes a file directly, bypassing the server and any injected fault.
    pub fn forget(&self, name: &str) {
        self.files().names.remove(name);
    }
}

fn named(name: &str) -> impl FnOnce(io::Error) -> DiskError {
    DiskError::io("use", Path::new(name))
}

const fn id_of(node: usize) -> FileId {
    FileId {
        device: 0,
        inode: node as u64,
    }
}

impl Disk for SimulatedDisk {
    fn find(&self, name: &str) -> Result<Option<FileId>, DiskError> {
        Ok(self.files().names.get(name).copied().map(id_of))
    }

    fn list(&self) -> Result<Vec<String>, DiskError> {
        Ok(self.names())
    }

    fn create(&self, name: &str, size: u64) -> Result<Arc<dyn DiskFile>, DiskError> {
        let mut files = self.files();
        files.next(true).map_err(named(name))?;
        if files.refuses_snapshots && is_new_snapshot(name) {
            return Err(named(name)(io::ErrorKind::StorageFull.into()));
        }
        let mut node = Node::default();
        node.written
            .resize(usize::try_from(size).expect("it fits"), 0);
        files.nodes.push(node);
        let node = files.nodes.len() - 1;
        files.names.insert(name.to_owned(), node);
        drop(files);
        self.open(name)
    }

    fn open(&self, name: &str) -> Result<Arc<dyn DiskFile>, DiskError> {
        let files = self.files();
        let node = files.names.get(name).copied();
        let node = node.ok_or_else(|| named(name)(io::ErrorKind::NotFound.into()))?;
        Ok(Arc::new(SimulatedFile {
            disk: self.clone(),
            node,
            path: name.into(),
        }))
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        let mut files = self.files();
        if snapshot_position(to).is_some()
            && let Some(operations) = files.crash_in_publication.take()
        {
            files.fault = Some((files.operations + operations + 1, Fault::Crashes));
        }
        files.next(false).map_err(named(from))?;
        let node = files.names.remove(from).expect("it exists");
        files.names.insert(to.to_owned(), node);
        Ok(())
    }

    fn remove(&self, name: &str) -> Result<(), DiskError> {
        let mut files = self.files();
        files.next(false).map_err(named(name))?;
        let removed = files.names.remove(name).map(drop);
        removed.ok_or_else(|| named(name)(io::ErrorKind::NotFound.into()))
    }

    fn sync(&self) -> Result<(), DiskError> {
        let mut files = self.files();
        files.next(false).map_err(named(""))?;
        files.durable_names = files.names.clone();
        Ok(())
    }

    fn path(&self) -> &Path {
        Path::new("")
    }

    fn simulated(&self) -> Option<&SimulatedDisk> {
        Some(self)
    }
}

#[derive(Debug)]
struct SimulatedFile {
    disk: SimulatedDisk,
    node: usize,
    path: PathBuf,
}

impl SimulatedFile {
    fn failed(&self) -> impl FnOnce(io::Error) -> DiskError {
        DiskError::io("use", &self.path)
    }
}

impl DiskFile for SimulatedFile {
    fn id(&self) -> Result<FileId, DiskError> {
        Ok(id_of(self.node))
    }

    fn size(&self) -> Result<u64, DiskError> {
        Ok(self.disk.files().nodes[self.node].written.len() as u64)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<(), DiskError> {
        let offset = usize::try_from(offset).expect("it fits");
        let files = self.disk.files();
        let written = files.nodes[self.node]
            .written
            .get(offset..offset + buffer.len());
        let written = written.ok_or_else(|| io::ErrorKind::UnexpectedEof.into());
        buffer.copy_from_slice(written.map_err(self.failed())?);
        Ok(())
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> Result<(), DiskError> {
        let offset = usize::try_from(offset).expect("it fits");
        let mut files = self.disk.files();
        let grows = offset + bytes.len() > files.nodes[self.node].written.len();
        let allowed = files.next(grows);
        let written = if allowed.is_ok() {
            bytes.len()
        } else {
            bytes.len() / 2
        };
        files.nodes[self.node].write(&bytes[..written], offset);
        allowed.map_err(self.failed())
    }

    fn sync(&self) -> Result<(), DiskError> {
        let (stall, changed) = &*self.disk.stall;
        let mut stall = stall.lock().expect("no test panicked with it");
        stall.waiting += 1;
        changed.notify_all();
        let stall = changed.wait_while(stall, |stall| stall.is_wanted);
        stall.expect("no test panicked with it").waiting -= 1;
        let mut files = self.disk.files();
        let allowed = files.next(false);
        let node = &mut files.nodes[self.node];
        let dirty = std::mem::take(&mut node.dirty);
        if allowed.is_ok() {
            node.durable.resize(node.written.len(), 0);
            for block in dirty {
                node.persist(block);
            }
        }
        allowed.map_err(self.failed())
    }

    fn path(&self) -> &Path {
        &self.path
    }
}
