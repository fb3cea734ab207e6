//! Preallocates the next log segment in the background.
//!
//! A sync is a third faster if the file system has no new block and no new length to record. So a
//! thread fills the next segment with zeros before the log needs it.

use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::mpsc::{Receiver, sync_channel};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use super::directory::Directory;
use super::names::SPARE;
use crate::poison::{locked, unpoisoned};

/// How much is synced at a time: 256 KiB. More would hold up the syncs of others.
const SYNC_BYTES: u64 = 256 * 1024;

/// What is written at a time. Linux caches a larger write as one folio, and then visits all its
/// blocks for each small write and sync of the log.
const PAGE: &[u8] = &[0; 4096];

/// How long a drop waits for the thread. 5 s: longer than a working disk takes.
const FILL_TIMEOUT: Duration = Duration::from_secs(5);

/// Makes files of zeros in a directory, one ahead.
#[derive(Debug)]
pub(super) struct Spare {
    /// It stays locked while the thread writes.
    directory: Arc<Directory>,
    /// Receives the size of the next file once it is filled, and nothing if filling failed.
    next: Mutex<Option<Receiver<u64>>>,
}

impl Spare {
    pub(super) const fn new(directory: Arc<Directory>) -> Self {
        let next = Mutex::new(None);
        Self { directory, next }
    }

    /// Makes the file `name` with `size` zeros, which are on the disk. Then begins the next one.
    pub(super) fn make(&self, name: &str, size: u64) -> io::Result<()> {
        let mut next = locked(&self.next);
        let made = next.take().and_then(|next| next.recv().ok());
        // Somebody may have deleted the file that was made ahead.
        if made != Some(size) || self.directory.rename(SPARE, name).is_err() {
            fill(&self.directory, size)?;
            self.directory.rename(SPARE, name)?;
        }
        let (made, receiver) = sync_channel(1);
        let directory = self.directory.clone();
        let fill = move || {
            let filled = fill(&directory, size);
            drop(directory);
            // If filling the file fails, or the thread cannot be started, the next call of `make`
            // fills the file itself.
            filled.map(|()| made.send(size))
        };
        let thread = thread::Builder::new().name("spare".to_owned()).spawn(fill);
        *next = thread.is_ok().then_some(receiver);
        Ok(())
    }
}

impl Drop for Spare {
    /// Waits for the thread, so that the directory can be opened again.
    fn drop(&mut self) {
        let next = unpoisoned(self.next.get_mut());
        let _ = next.take().map(|next| next.recv_timeout(FILL_TIMEOUT));
    }
}

fn fill(directory: &Directory, size: u64) -> io::Result<()> {
    let filled = write_zeros(directory, size);
    if filled.is_err() {
        // The partial file is removed, so that a full disk keeps its little space for other files.
        let _ = directory.remove(SPARE);
    }
    filled
}

fn write_zeros(directory: &Directory, size: u64) -> io::Result<()> {
    let file = directory.create(SPARE)?;
    for offset in (0..size).step_by(PAGE.len()) {
        file.write_all_at(PAGE, offset)?;
        if (offset + PAGE.len() as u64).is_multiple_of(SYNC_BYTES) {
            file.sync_data()?;
        }
    }
    file.set_len(size)?;
    file.sync_all()
}
