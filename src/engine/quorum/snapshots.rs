//! Converts between the state and the chunks of a snapshot's file.

use std::io;

use super::disk::{DiskError, SnapshotFile, SnapshotStore};
use super::protocol::SnapshotMeta;
use crate::config::MAX_PAYLOAD_BYTES;
use crate::machine::{Chunk, Machine, Snapshot, SnapshotReceiver};
use crate::rpc::malformed;

/// Writes and publishes a snapshot. Blocks the thread.
pub(super) fn write(
    snapshots: &SnapshotStore,
    meta: &SnapshotMeta,
    mut state: Snapshot,
) -> Result<SnapshotFile, DiskError> {
    let at = meta.last.unwrap_or_default();
    let header = postcard::to_vec(meta).expect("memory takes everything");
    let mut file = snapshots.begin(at, &header)?;
    while let Some(chunk) = state.next_chunk(MAX_PAYLOAD_BYTES) {
        file.push(&postcard::to_vec(&chunk).expect("memory takes everything"))?;
    }
    let file = file.finish()?;
    snapshots.publish(&file)?;
    Ok(file)
}

/// Builds the state from the chunks of a file.
#[derive(Debug, Default)]
pub(super) struct Decoder(SnapshotReceiver);

impl Decoder {
    /// Adds the next chunk. After the last one, returns the state.
    pub(super) fn add(&mut self, chunk: &[u8]) -> io::Result<Option<Machine>> {
        let chunk: Chunk = postcard::from_bytes(chunk).map_err(malformed)?;
        self.0.add(chunk).map_err(io::Error::other)
    }

    /// The error for a file whose chunks end before the state does.
    pub(super) fn incomplete() -> io::Error {
        io::Error::other("a snapshot has no last part")
    }
}
