//! openraft's state machine. It passes every committed entry in order to the driver, which owns the
//! state, and it builds and installs snapshots.

use std::io;
use std::mem::take;

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine, Snapshot};
use openraft::type_config::alias::SnapshotOf;
use openraft::{EntryPayload, StoredMembership};
use tokio::sync::{mpsc, oneshot};
use tokio::task::yield_now;

use super::read_ahead::read_ahead;
use super::types::{RaftLogId, RaftMembership, RaftSnapshotMeta, Types, body_of};
use crate::engine::quorum::data_health::DataHealth;
use crate::engine::quorum::disk::{SnapshotFile, SnapshotStore};
use crate::engine::quorum::protocol::SnapshotMeta;
use crate::engine::quorum::snapshots::{self, Decoder};
use crate::machine::Machine;
use crate::rpc::malformed;
use crate::types::Term;

/// How many entries to send to the driver at a time. More would delay its other messages.
const ENTRIES_AT_A_TIME: usize = 256;

/// After this many bytes of entries, the driver applies them, and other tasks run. 64 KiB: about a
/// thousand commands, so that a member that replays its log still answers heartbeats and probes.
const BYTES_AT_A_TIME: usize = 64 * 1024;

type RaftSnapshot = SnapshotOf<Types, SnapshotFile>;

/// The messages of consensus to the driver, in the order of the log.
#[derive(Debug)]
pub(in crate::engine::quorum) enum FromLog {
    /// Entries are committed.
    Committed(Vec<(Term, Bytes)>),
    /// Asks for a snapshot of the state after all previous entries.
    Freeze {
        to: oneshot::Sender<crate::machine::Snapshot>,
    },
    /// Drops the state, because `Restore` will follow, and then notifies.
    Discard { done: oneshot::Sender<()> },
    /// Replaces the state by one whose last entry is of `term`.
    Restore { machine: Box<Machine>, term: Term },
}

pub(in crate::engine::quorum) struct StateMachine {
    driver: mpsc::Sender<FromLog>,
    snapshots: SnapshotStore,
    health: DataHealth,
    applied: Option<RaftLogId>,
    membership: RaftMembership,
}

impl StateMachine {
    pub(super) fn new(
        driver: mpsc::Sender<FromLog>,
        snapshots: SnapshotStore,
        health: DataHealth,
    ) -> Self {
        Self {
            driver,
            snapshots,
            health,
            applied: None,
            membership: StoredMembership::default(),
        }
    }

    async fn tell(&self, message: FromLog) -> io::Result<()> {
        let told = self.driver.send(message).await;
        told.map_err(|_| io::Error::other("the server is stopping"))
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<RaftLogId>, RaftMembership)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        let mut entries = entries.chunks(ENTRIES_AT_A_TIME);
        let mut bytes = 0;
        while let Some(chunk) = entries.next().await {
            let mut committed = Vec::with_capacity(chunk.len());
            for entry in chunk {
                if bytes >= BYTES_AT_A_TIME {
                    bytes = 0;
                    self.tell(FromLog::Committed(take(&mut committed))).await?;
                    yield_now().await;
                }
                let (entry, responder) = entry?;
                self.applied = Some(entry.log_id);
                if let EntryPayload::Membership(membership) = &entry.payload {
                    let at = Some(entry.log_id);
                    self.membership = StoredMembership::new(at, membership.clone());
                }
                let body = body_of(&entry);
                bytes += body.len();
                committed.push((Term(entry.log_id.leader_id.term), body));
                if let Some(responder) = responder {
                    responder.send(());
                }
            }
            self.tell(FromLog::Committed(committed)).await?;
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        let (to, frozen) = oneshot::channel();
        // The error can be ignored: if the driver is gone, `build_snapshot` fails.
        let _ = self.tell(FromLog::Freeze { to }).await;
        Builder {
            frozen: Some(frozen),
            meta: RaftSnapshotMeta {
                last_log_id: self.applied,
                last_membership: self.membership.clone(),
            },
            snapshots: self.snapshots.clone(),
            health: self.health.clone(),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &RaftSnapshotMeta,
        file: SnapshotFile,
    ) -> io::Result<()> {
        // The entries after that position would be applied twice, or not at all.
        let position = SnapshotMeta::from(meta).last.unwrap_or_default();
        if file.at() != position {
            let found = file.at();
            let error = format!("expected the snapshot at {position:?}, found {found:?}");
            return Err(io::Error::other(error));
        }
        // The memory limit has no room for two states.
        let (done, discarded) = oneshot::channel();
        self.tell(FromLog::Discard { done }).await?;
        // A dropped sender has freed the state too. A stopped driver fails the next `tell`.
        let _ = discarded.await;
        let machine = read(file.clone()).await?;
        // A starting member installs the snapshot that is published already.
        if self.snapshots.current().map(|it| it.at()) != Some(position) {
            let snapshots = self.snapshots.clone();
            let publish = move || snapshots.publish(&file);
            self.snapshots.disk().run(publish).await??;
            self.health.note_readable();
            let index = position.index;
            tracing::info!("installed the leader's snapshot up to entry {index}");
        }
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        let term = Term(meta.last_log_id.map_or(0, |last| last.leader_id.term));
        let machine = Box::new(machine);
        self.tell(FromLog::Restore { machine, term }).await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<RaftSnapshot>> {
        self.snapshots.current().map(snapshot_of).transpose()
    }
}

/// Describes a file to openraft by its own header, so that the position is that of the data.
pub(super) fn snapshot_of(snapshot: SnapshotFile) -> io::Result<RaftSnapshot> {
    let meta: SnapshotMeta = postcard::from_bytes(snapshot.header()).map_err(malformed)?;
    let meta = meta.try_into().map_err(io::Error::other)?;
    Ok(Snapshot { meta, snapshot })
}

/// Reads the state from a file. No blocking thread builds it, because an allocator would not reuse
/// there what the driver's thread has freed.
async fn read(file: SnapshotFile) -> io::Result<Machine> {
    let mut decoder = Decoder::default();
    let mut chunks = read_ahead(file);
    while let Some(chunk) = chunks.recv().await {
        if let Some(machine) = decoder.add(&chunk?)? {
            return Ok(machine);
        }
    }
    Err(Decoder::incomplete())
}

/// Writes a snapshot while the state continues to change.
pub(in crate::engine::quorum) struct Builder {
    frozen: Option<oneshot::Receiver<crate::machine::Snapshot>>,
    meta: RaftSnapshotMeta,
    snapshots: SnapshotStore,
    health: DataHealth,
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> io::Result<RaftSnapshot> {
        let frozen = self.frozen.take();
        let frozen = frozen.ok_or_else(|| io::Error::other("the snapshot is built already"))?;
        let state = frozen.await.map_err(io::Error::other)?;
        let meta = SnapshotMeta::from(&self.meta);
        let store = self.snapshots.clone();
        if !self.health.is_snapshot_unreadable() {
            let write = move || snapshots::write(&store, &meta, state);
            return snapshot_of(self.snapshots.disk().run(write).await??);
        }
        let rewrite = move || snapshots::write(&store, &meta, state)?.verify();
        // An error would end the member, whose memory is its only readable copy.
        match self.snapshots.disk().run(rewrite).await? {
            Ok(()) => self.health.note_readable(),
            Err(error) => self.health.note_failed_rewrite(&error),
        }
        let current = self.snapshots.current();
        snapshot_of(current.ok_or_else(|| io::Error::other("there is no snapshot"))?)
    }
}
