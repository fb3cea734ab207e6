//! Writes the log to a simulated disk. Each write takes simulated time, so that the disk's latency
//! is part of the schedule.

use std::mem;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::Instant;

use super::super::writer::{Done, first_error};
use super::super::{Change, DiskError, LogWriter, Wal};
use super::SimulatedDisk;
use crate::engine::quorum::latency::Latency;
use crate::engine::task;
use crate::poison::locked;

/// A task that owns the log. It ends with its runtime: what was not written is lost then.
#[derive(Debug)]
pub(crate) struct SimulatedWriter(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    disk: SimulatedDisk,
    state: Mutex<State>,
    failure: watch::Sender<Option<DiskError>>,
}

struct State {
    wal: Wal,
    changes: Vec<Change>,
    /// One callback for each change.
    done: Vec<Done>,
    is_writing: bool,
    busy_since: Option<Instant>,
    latency: Latency,
}

impl std::fmt::Debug for State {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} changes", self.changes.len())
    }
}

impl SimulatedWriter {
    pub(crate) fn new(wal: Wal, disk: SimulatedDisk) -> Self {
        let state = State {
            wal,
            changes: Vec::new(),
            done: Vec::new(),
            is_writing: false,
            busy_since: None,
            latency: Latency::default(),
        };
        Self(Arc::new(Shared {
            disk,
            state: Mutex::new(state),
            failure: watch::Sender::new(None),
        }))
    }
}

impl LogWriter for SimulatedWriter {
    fn submit(&self, change: Change, done: Done) {
        let failure = self.0.failure.borrow().clone();
        if let Some(error) = failure {
            return done(Err(error));
        }
        let mut state = self.0.state();
        state.changes.push(change);
        state.done.push(done);
        if !mem::replace(&mut state.is_writing, true) {
            task::spawn(write(self.0.clone()));
        }
    }

    fn bytes(&self) -> u64 {
        self.0.state().wal.bytes()
    }

    fn latency(&self) -> Option<Duration> {
        self.0.state().latency.median()
    }

    fn busy_for(&self) -> Duration {
        let since = self.0.state().busy_since;
        since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    fn failed(&self) -> BoxFuture<'_, DiskError> {
        first_error(&self.0.failure).boxed()
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        locked(&self.state)
    }
}

/// Writes until nothing waits. A process that is killed has written a batch or not, and then
/// reported it or not.
async fn write(shared: Arc<Shared>) {
    loop {
        let begun = Instant::now();
        let (changes, done) = {
            let mut state = shared.state();
            state.is_writing = !state.changes.is_empty();
            state.busy_since = state.is_writing.then_some(begun);
            if !state.is_writing {
                return;
            }
            (mem::take(&mut state.changes), mem::take(&mut state.done))
        };
        let (before, after) = shared.disk.delays();
        shared.disk.take(before + shared.disk.sync_time()).await;
        let written = shared.state().wal.write(&changes);
        shared.disk.take(after).await;
        shared.state().latency.record(begun.elapsed());
        for done in done {
            done(written.clone());
        }
        let tidied = shared.state().wal.tidy();
        if let Err(error) = written.and(tidied) {
            shared.failure.send_replace(Some(error));
        }
    }
}
