//! A gate for processes on one machine, stored in a file.
//!
//! The token must be on disk before the write begins. If a crash could keep the write and lose the
//! token, an older writer would be admitted later. So the gate writes and syncs a new file, renames
//! it over the old one, and syncs the directory. Only then the write runs. Writers exclude each
//! other by a lock on a second file, because a lock on a replaced file would only cover the old
//! one.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::str;

use xxhash_rust::xxh3::xxh3_64;

use super::{Fence, Stale};
use crate::platform;
use crate::types::Token;

/// More bytes than a valid gate file has.
const MAX_BYTES: u64 = 256;

/// A gate for a resource that processes on one machine write. It stores the highest token in a file
/// beside the resource.
///
/// ```
/// use lockservice::fencing::{FileGate, GateError};
/// use lockservice::types::Token;
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let directory = tempfile::tempdir()?;
/// let report = directory.path().join("report.csv");
/// let gate = FileGate::new(directory.path().join("report.csv.fence"));
/// let (paused, next) = (Token::new(33), Token::new(34));
///
/// gate.write(next, || std::fs::write(&report, "complete"))?;
///
/// let late = gate.write(paused, || std::fs::write(&report, "half of it"));
/// assert!(matches!(late, Err(GateError::Stale(_))));
/// assert_eq!(std::fs::read_to_string(&report)?, "complete");
/// # Ok(())
/// # }
/// ```
///
/// It blocks the thread. In async code, call [`write`](Self::write) in
/// `tokio::task::spawn_blocking`.
///
/// # What it guarantees
///
/// - Writes through one gate file run one at a time, from all threads and processes of the machine.
///   None has a lower token than an earlier one.
/// - This survives crashes of the writers and of the machine, because a token is on disk before its
///   write starts. A killed writer blocks nobody.
/// - An invalid gate file refuses every write.
///
/// # What it does not guarantee
///
/// - It undoes nothing: a writer that crashes during its write leaves a partial result. If that
///   matters, write a new file before the gate, and only rename it inside.
/// - It does not interrupt a writer: one that is paused during its write, but not killed, blocks
///   all others until it continues or ends. So keep the write short.
/// - It does not work on a network file system (NFS, SMB). A holder can lose a file lock there
///   without notice, and another machine can see an old file.
/// - Windows cannot sync a directory, so the gate flushes the renamed file instead. Whether the
///   newest token survives a power failure depends on the file system there.
/// - It does not stop a process that avoids the gate or removes its files. Without the gate file,
///   any token is admitted again. If the `.lock` file is removed while writers run, two can write
///   at once.
///
/// Beside the gate file there is an empty file with the ending `.lock`, which stays, and sometimes
/// one with `.new`. All writers must use the same path to the gate file, not links to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileGate {
    path: PathBuf,
}

impl FileGate {
    /// Creates a gate with its file at `path`. The first write creates the file; its directory must
    /// exist.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into() }
    }

    /// Waits for other writers, and then runs `write` if `token` is not below the highest seen.
    ///
    /// Returns the result of `write`. To return an error that is not an I/O error, wrap it with
    /// `io::Error::other`. Do not use the same gate inside `write`: it would wait for itself for
    /// ever.
    ///
    /// # Errors
    ///
    /// [`GateError::Write`] if `write` failed. With any other [`GateError`], it did not run.
    pub fn write<R>(
        &self,
        token: Token,
        write: impl FnOnce() -> io::Result<R>,
    ) -> Result<R, GateError> {
        let _until_written = self.lock().map_err(|error| self.failed(error))?;
        let mut fence = Fence::seen(self.highest()?);
        let known = fence.highest();
        fence.admit(token)?;
        self.store(known, token)
            .map_err(|error| self.failed(error))?;
        write().map_err(GateError::Write)
    }

    /// Returns the highest token seen so far, or 0, for people and logs. Only
    /// [`write`](Self::write) can tell whether a write is admitted.
    ///
    /// # Errors
    ///
    /// [`GateError::Corrupt`] or [`GateError::Io`].
    pub fn highest(&self) -> Result<Token, GateError> {
        let text = match self.read() {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Token::new(0)),
            Err(error) => return Err(self.failed(error)),
        };
        decode(&text).ok_or_else(|| GateError::Corrupt {
            path: self.path.clone(),
        })
    }

    fn read(&self) -> io::Result<Vec<u8>> {
        let mut text = Vec::new();
        File::open(&self.path)?
            .take(MAX_BYTES)
            .read_to_end(&mut text)?;
        Ok(text)
    }

    /// Excludes all other writers while the returned file is open. Each call opens the file again,
    /// so this also works between threads that share a gate.
    fn lock(&self) -> io::Result<File> {
        let file = OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .open(self.beside(".lock"))?;
        file.lock()?;
        Ok(file)
    }

    /// Stores `token` on disk. Overwrites a `.new` file that a crash has left.
    fn store(&self, known: Token, token: Token) -> io::Result<()> {
        if token != known {
            let new = self.beside(".new");
            let mut file = File::create(&new)?;
            file.write_all(encode(token).as_bytes())?;
            file.sync_all()?;
            fs::rename(&new, &self.path)?;
        }
        // The directory is synced even if the token is already stored, because the process that
        // renamed the file may have been killed before its own sync.
        platform::sync_rename(directory_of(&self.path), &self.path)
    }

    fn beside(&self, ending: &str) -> PathBuf {
        let mut path = self.path.clone().into_os_string();
        path.push(ending);
        path.into()
    }

    fn failed(&self, source: io::Error) -> GateError {
        GateError::Io {
            path: self.path.clone(),
            source,
        }
    }
}

pub(super) fn directory_of(path: &Path) -> &Path {
    let named = path.parent().filter(|parent| *parent != Path::new(""));
    named.unwrap_or_else(|| Path::new("."))
}

/// Returns the content of a gate file, one readable line: a title, the token, and a checksum.
pub(super) fn encode(token: Token) -> String {
    let checksum = xxh3_64(&token.get().to_le_bytes());
    format!("lockservice-fence-1 {token} {checksum:016x}\n")
}

/// Accepts only the exact output of [`encode`], because a truncated token would be a lower one.
pub(super) fn decode(text: &[u8]) -> Option<Token> {
    let text = str::from_utf8(text).ok()?;
    let token = text.split(' ').nth(1)?.parse().ok()?;
    (text == encode(token)).then_some(token)
}

/// Why a write through a [`FileGate`] failed.
///
/// With [`Write`](Self::Write), the write may have happened in part. With any other variant, it did
/// not run.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum GateError {
    /// A later holder of the lock has already used the gate.
    #[error(transparent)]
    Stale(#[from] Stale),
    /// The gate file is not valid. The gate refuses all writes until the file is removed, which is
    /// safe once no earlier holder can still write.
    #[error("the gate file {} is corrupt; nothing is admitted", .path.display())]
    Corrupt {
        /// The gate file.
        path: PathBuf,
    },
    /// The gate file, or its `.lock` or `.new` file, could not be read or written.
    #[error("the gate file {}: {source}; nothing was written", .path.display())]
    Io {
        /// The gate file.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// The gate admitted the write, but it failed. It may have happened in part.
    #[error("the write failed: {0}")]
    Write(#[source] io::Error),
}
