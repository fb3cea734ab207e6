//! Tracks whether a member's data would survive a restart.
//!
//! A running member has its state in memory, so it serves on whatever happens to its files. It
//! looks for them every few seconds, and reads them once an hour. It also learns of damage to its
//! snapshot when it sends that. It replaces a damaged snapshot from memory.

use std::convert::Infallible;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::disk::{DiskError, NeededFiles, Scrub, SnapshotFile, SnapshotStore};
use crate::metrics::Metrics;
use crate::poison::locked;
use crate::types::MemberId;

/// How often a member looks for its files. Each look takes a `stat` for each of them.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// How often a member reads its files. That takes some seconds of a disk's time.
const SCRUB_INTERVAL: Duration = Duration::from_hours(1);

/// How long a member waits before it logs a loss again, or repeats a rewrite that has failed. It
/// hands over once for each failure, so members that all fail do not pass the leadership around.
const RETRY_INTERVAL: Duration = Duration::from_mins(1);

/// What is wrong with the data of a member. Cheap to clone.
#[derive(Debug, Clone)]
pub(super) struct DataHealth {
    faults: Arc<Mutex<Faults>>,
    snapshots: SnapshotStore,
    metrics: Arc<Metrics>,
}

#[derive(Debug, Default)]
struct Faults {
    /// Which file is not at its path.
    lost: Option<String>,
    /// Where the log or the identity is damaged.
    damaged: Option<String>,
    unreadable: Option<Unreadable>,
}

/// The current snapshot cannot be read.
#[derive(Debug)]
struct Unreadable {
    problem: String,
    rewrite_at: Instant,
    /// Whether a rewrite has failed since this member last handed over.
    should_hand_over: bool,
}

impl DataHealth {
    pub(super) fn new(snapshots: SnapshotStore, metrics: Arc<Metrics>) -> Self {
        Self {
            faults: Arc::default(),
            snapshots,
            metrics,
        }
    }

    fn faults(&self) -> MutexGuard<'_, Faults> {
        locked(&self.faults)
    }

    /// Why the member would not start again with its data, and what to do.
    pub(super) fn fault(&self) -> Option<String> {
        let faults = self.faults();
        let unreadable = faults.unreadable.as_ref().map(|it| &it.problem);
        let in_log = faults.lost.as_ref().or(faults.damaged.as_ref());
        in_log.or(unreadable).map(|it| advised(it))
    }

    /// Looks for the member's files for as long as it runs. A slow disk only delays the next look.
    pub(super) async fn watch(&self, files: &NeededFiles, is_removed: impl Fn() -> bool) {
        let mut quiet_until = Instant::now();
        loop {
            sleep(CHECK_INTERVAL).await;
            let files = files.clone();
            let Ok(checked) = self.snapshots.disk().run(move || files.check()).await else {
                return;
            };
            let lost = checked.err().map(|error| match error {
                DiskError::Missing { path } => {
                    format!("{} was deleted, moved or hidden by a mount", path.display())
                }
                error => error.problem(),
            });
            let was_lost = std::mem::replace(&mut self.faults().lost, lost.clone()).is_some();
            match lost {
                Some(problem) if !was_lost || Instant::now() >= quiet_until => {
                    report(&problem, is_removed());
                    quiet_until = Instant::now() + RETRY_INTERVAL;
                }
                None if was_lost => tracing::info!("the member's files are at their paths again"),
                _ => {}
            }
        }
    }

    /// Reads the member's files once an hour, for as long as it runs. Members that have started
    /// together do so at different times, because their ids are random.
    pub(super) async fn scrub(
        &self,
        me: MemberId,
        is_removed: impl Fn() -> bool,
    ) -> io::Result<Infallible> {
        let offset = u64::from(me.0) % (SCRUB_INTERVAL / 2).as_secs();
        let mut pause = SCRUB_INTERVAL.saturating_sub(Duration::from_secs(offset));
        loop {
            sleep(std::mem::replace(&mut pause, SCRUB_INTERVAL)).await;
            self.scrub_snapshot().await?;
            // The damage ends when a snapshot has replaced that part of the log.
            while self.scrub_log(&is_removed).await? {
                sleep(RETRY_INTERVAL).await;
            }
        }
    }

    async fn scrub_snapshot(&self) -> io::Result<()> {
        let Some(file) = self.snapshots.current() else {
            return Ok(());
        };
        let read = file.clone();
        let (scrub, _goes_on) = Scrub::new();
        let reading = file.disk().run(move || scrub.snapshot(&read));
        if let Some(error) = reading.await? {
            self.note_unreadable(&file, &error);
        }
        Ok(())
    }

    /// Returns whether the log is damaged.
    async fn scrub_log(&self, is_removed: impl Fn() -> bool) -> io::Result<bool> {
        let disk = self.snapshots.disk();
        let read = disk.clone();
        let (scrub, _goes_on) = Scrub::new();
        let Some(checked) = disk.run(move || scrub.log(&*read)).await? else {
            return Ok(self.faults().damaged.is_some());
        };
        let found = checked.err().map(|error| error.problem());
        let was_damaged = std::mem::replace(&mut self.faults().damaged, found.clone()).is_some();
        match &found {
            Some(problem) => report(problem, is_removed()),
            None if was_damaged => tracing::info!("the member no longer needs the damaged file"),
            None => {}
        }
        Ok(found.is_some())
    }

    /// Whether the current snapshot is known to be unreadable.
    pub(super) fn is_snapshot_unreadable(&self) -> bool {
        self.faults().unreadable.is_some()
    }

    /// Notes that `file` could not be read, unless another snapshot has replaced it.
    pub(super) fn note_unreadable(&self, file: &SnapshotFile, error: &DiskError) {
        let mut faults = self.faults();
        let is_current = self.snapshots.current().is_some_and(|it| it.is(file));
        if is_current && faults.unreadable.is_none() {
            let problem = error.problem();
            self.metrics.snapshot_read_errors.add(1);
            tracing::error!("{problem}; writing a new snapshot from memory");
            faults.unreadable = Some(Unreadable {
                problem,
                rewrite_at: Instant::now(),
                should_hand_over: false,
            });
        }
    }

    pub(super) fn is_rewrite_due(&self) -> bool {
        let faults = self.faults();
        let unreadable = faults.unreadable.as_ref();
        unreadable.is_some_and(|it| Instant::now() >= it.rewrite_at)
    }

    /// Notes that the current snapshot is new, and was read back whole.
    pub(super) fn note_readable(&self) {
        if self.faults().unreadable.take().is_some() {
            tracing::info!("a new snapshot has replaced the unreadable one");
        }
    }

    /// Notes that the unreadable snapshot could not be replaced by a readable one.
    pub(super) fn note_failed_rewrite(&self, error: &DiskError) {
        if let Some(unreadable) = &mut self.faults().unreadable {
            let problem = format!("the snapshot cannot be rewritten: {}", error.problem());
            tracing::error!("{}", advised(&problem));
            unreadable.rewrite_at = Instant::now() + RETRY_INTERVAL;
            unreadable.should_hand_over = true;
        }
    }

    /// Whether another member should lead, because this one has no snapshot to send.
    pub(super) fn should_hand_over(&self) -> bool {
        let faults = self.faults();
        faults
            .unreadable
            .as_ref()
            .is_some_and(|it| it.should_hand_over)
    }

    pub(super) fn note_handover(&self) {
        if let Some(unreadable) = &mut self.faults().unreadable {
            unreadable.should_hand_over = false;
        }
    }
}

/// Logs a problem, unless the member was removed from its cluster: then nobody needs its data.
fn report(problem: &str, is_removed: bool) {
    if !is_removed {
        tracing::error!("{}", advised(problem));
    }
}

fn advised(problem: &str) -> String {
    format!(
        "the member's data would not survive a restart: {problem}. Its memory may be the last \
         copy, so stop no server yet. Start any members that are down, and then run \
         `lockc backup FILE`. See \"Lost or damaged files\" in the manual"
    )
}
