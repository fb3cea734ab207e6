//! Reads a snapshot without blocking the runtime.

use tokio::sync::mpsc;

use crate::engine::quorum::disk::{DiskError, SnapshotFile};
use crate::engine::task;

/// The number of parts to read ahead.
const PARTS_AHEAD: usize = 4;

/// Reads the chunks of a snapshot while earlier ones are processed.
pub(super) fn read_ahead(file: SnapshotFile) -> mpsc::Receiver<Result<Vec<u8>, DiskError>> {
    let (parts, read) = mpsc::channel(PARTS_AHEAD);
    task::spawn(async move {
        let mut chunks = file.chunks();
        loop {
            let next = move || (chunks.next(), chunks);
            let Ok((Some(chunk), rest)) = file.disk().run(next).await else {
                return;
            };
            if parts.send(chunk).await.is_err() {
                return;
            }
            chunks = rest;
        }
    });
    read
}
