//! Writes answers to stdout.
//!
//! A thread writes each answer, because it may have to wait for the reader, such as a pager. Leases
//! are renewed and signals are handled meanwhile.

use std::future::pending;
use std::io;

use tokio::task::spawn_blocking;

use super::write::{wait_for_end, write_all};

/// Why an answer was not written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unwritten {
    /// The other end of the pipe was closed: the reader has read enough.
    #[error("broken pipe")]
    ReaderGone,
    #[error("{0}")]
    Failed(io::Error),
    #[error("{0}")]
    Json(#[from] serde_json::Error),
}

impl From<io::Error> for Unwritten {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Self::ReaderGone,
            _ => Self::Failed(error),
        }
    }
}

/// Writes `text` to stdout.
///
/// # Errors
///
/// [`Unwritten`]. A part of it may have been written.
///
/// # Cancel safety
///
/// Safe: the text is written all the same, unless the program ends before.
pub(crate) async fn write(text: String) -> Result<(), Unwritten> {
    let written = spawn_blocking(move || write_all(io::stdout(), text.as_bytes()));
    match written.await {
        Ok(written) => Ok(written?),
        Err(error) => Err(Unwritten::Failed(io::Error::other(error))),
    }
}

/// Writes `text` to stdout on this thread, for a program that does nothing else meanwhile.
///
/// # Errors
///
/// [`Unwritten`].
pub(crate) fn write_now(text: &[u8]) -> Result<(), Unwritten> {
    Ok(write_all(io::stdout(), text)?)
}

/// Waits until the reader of stdout has gone. Waits for ever if the system cannot tell, as for a
/// file.
///
/// # Cancel safety
///
/// Safe. The thread that waits stays until the program ends.
pub(crate) async fn reader_gone() {
    if let Ok(true) = spawn_blocking(|| wait_for_end(io::stdout())).await {
        return;
    }
    pending::<()>().await;
}
