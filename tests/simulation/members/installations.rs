//! Crashes a member between two durable steps of a snapshot's installation. Some of those steps are
//! consecutive operations of the disk, so the disk itself picks the moment.

use std::time::Duration;

use futures::future::join_all;
use lockservice::Clerk;
use lockservice::internals::engine::durability::Installation;
use lockservice::internals::engine::simulated::{Fault, SimulatedDisk};
use lockservice::transport::Servers;
use lockservice::types::LockName;
use tokio::time::timeout;

use super::{Episode, STEP_TIMEOUT};
use crate::context::{HostAction, pass};
use crate::fault_scheduler::clerk;
use crate::liveness;
use crate::reached::{self, State};

/// How many entries a leader appends while it is cut off. By group commit, each takes twice as many
/// calls as the one before.
const TAIL_ENTRIES: u32 = 10;

/// The time between those entries. All come before the leader notices, and stops proposing.
const TAIL_PAUSE: Duration = Duration::from_millis(50);

/// A little more than the time between two steps of compaction.
const COMPACTION_STEP: Duration = Duration::from_millis(300);

/// The last step of an installation before a crash.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Step {
    /// The file is synced under its temporary name.
    Received,
    /// The sender's vote is stored, and a conflict is truncated.
    Truncated,
    /// The file has its name, but the directory is not synced.
    Renamed,
    /// The name is durable. The old snapshot may remain, and the purge is not durable.
    Published,
    /// The purge is durable, or nearly so. The segments that it frees may remain.
    Purged,
}

impl Step {
    pub(crate) const ALL: [Self; 5] = [
        Self::Received,
        Self::Truncated,
        Self::Renamed,
        Self::Published,
        Self::Purged,
    ];
}

impl Episode {
    /// The member misses so much that it needs a snapshot, and crashes while it installs that.
    pub(super) async fn crash_installation(self) {
        self.context.act(HostAction::Kill(self.server));
        self.outrun().await;
        self.start_and_crash().await;
    }

    /// The leader appends entries that reach nobody, and its successor writes a snapshot at the
    /// index of one of them. The former leader crashes while it installs that.
    pub(super) async fn crash_installation_over_tail(mut self) {
        let Some(leader) = liveness::leader(&self.context).await else {
            return;
        };
        self.server = leader;
        let _ = timeout(STEP_TIMEOUT, self.append_tail()).await;
        // After a restart, the member no longer knows which of its entries are committed.
        self.context.act(HostAction::Kill(leader));
        self.rejoin(leader, None);
        let _ = timeout(STEP_TIMEOUT, self.fill_logs_at_once()).await;
        self.start_and_crash().await;
    }

    /// Makes a snapshot due by one entry, so that its index is still within the tail.
    async fn fill_logs_at_once(&self) -> turmoil::Result {
        let clerk = clerk(&self.context).await?;
        let names = 2 * usize::try_from(self.members.conditions.log_bytes)? / LockName::MAX_BYTES;
        let name = "x".repeat(LockName::MAX_BYTES);
        clerk.unlock("tail").await?;
        join_all((0..names).map(|_| clerk.unlock(&name))).await;
        pass(2 * COMPACTION_STEP).await;
        clerk.close().await;
        Ok(())
    }

    async fn append_tail(&self) -> turmoil::Result {
        let address = self.context.servers().address(self.server).clone();
        let clerk = Clerk::builder(Servers::of([address])?).discovery(false);
        let clerk = clerk.network(self.context.network("scheduler"));
        let clerk = &clerk.connect().await?;
        clerk.unlock("tail").await?;
        self.isolate(self.server, None);
        let entries = (0..TAIL_ENTRIES).map(|number| async move {
            pass(TAIL_PAUSE * number).await;
            join_all((0..1 << number).map(|_| clerk.unlock("tail"))).await
        });
        let _ = timeout(TAIL_PAUSE * TAIL_ENTRIES, join_all(entries)).await;
        Ok(())
    }

    async fn start_and_crash(mut self) {
        let server = self.server;
        let disk = self.members.disk(server);
        // The delay leaves time to see the file before its installation begins.
        disk.delay(self.rng.millis(100..400));
        self.context.set_fragile(server, true);
        self.context.act(HostAction::Start(server));
        let _ = timeout(STEP_TIMEOUT, self.crash_at_next_step(&disk)).await;
        if self.rng.one_in(2) {
            self.lose_power(server).await;
        } else {
            self.context.act(HostAction::Kill(server));
            pass(Duration::from_millis(20)).await;
        }
        disk.repair();
        disk.delay(self.rng.millis(0..8));
        self.start_later().await;
    }

    /// Waits for an installation, and for the crash of its disk.
    async fn crash_at_next_step(&mut self, disk: &SimulatedDisk) -> turmoil::Result {
        let installation = loop {
            match Installation::pending_on(disk) {
                Some(installation) => break installation,
                None => pass(Duration::from_millis(5)).await,
            }
        };
        let step = self.next_step();
        let extra = usize::try_from(self.rng.within(0..3))?;
        // A publication renames, syncs the directory, and removes the old snapshot if there is one.
        // A purge then writes and syncs.
        match step {
            Step::Received => disk.fail_at(disk.operations() + 1, Fault::Crashes),
            Step::Truncated => disk.crash_in_publication(0),
            Step::Renamed => disk.crash_in_publication(1),
            Step::Published => disk.crash_in_publication(2 + extra % 2),
            Step::Purged => disk.crash_in_publication(4 + extra),
        }
        self.context.wait("a crash", || disk.has_crashed()).await?;
        let server = self.server;
        self.context
            .log(format_args!("{server} crashes: {step:?}, {installation:?}"));
        reached::note(State::CrashedAfter(step));
        if installation.is_over_conflict {
            reached::note(State::CrashedOverConflictAfter(step));
        }
        Ok(())
    }

    /// The steps of a run take turns, so that a few crashes meet all of them.
    fn next_step(&mut self) -> Step {
        let last = self.members.crashed_after.get();
        let next = last.map_or_else(
            || self.rng.pick(&Step::ALL),
            |last| Step::ALL[(last as usize + 1) % Step::ALL.len()],
        );
        self.members.crashed_after.set(Some(next));
        next
    }
}
