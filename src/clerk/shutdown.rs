//! How far a clerk has come in closing. Its calls, sessions and recordings all follow this state.

use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::watched::Watched;

/// The phases of a clerk, in their order. It may skip some, and never goes back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    Open,
    /// Calls fail. A clerk that is only dropped stays in this phase, so its guards live on.
    NoCalls,
    /// `close` has begun: guards are lost, and a session ends when no work or recording needs it.
    Closing,
    /// `close` waits no longer for the recordings of jobs, so they give up.
    NoRecordings,
}

#[derive(Debug)]
pub(super) struct Shutdown {
    phase: Watched<Phase>,
    /// The jobs that are recording their success.
    pub(super) recordings: Count,
    /// The sessions that have expired by the local clock, and that the servers may still have.
    pub(super) expired: Count,
}

impl Default for Shutdown {
    fn default() -> Self {
        Self {
            phase: Watched::new(Phase::Open),
            recordings: Count::default(),
            expired: Count::default(),
        }
    }
}

impl Shutdown {
    pub(super) fn advance_to(&self, next: Phase) {
        self.phase.modify(|phase| {
            let is_later = next > *phase;
            *phase = next.max(*phase);
            is_later
        });
    }

    pub(super) fn has_reached(&self, phase: Phase) -> bool {
        *self.phase.borrow() >= phase
    }

    /// Waits until the clerk is in `phase`, or beyond it.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub(super) async fn reached(&self, phase: Phase) {
        self.phase.wait_for(|it| *it >= phase).await;
    }
}

/// Counts work that is under way.
#[derive(Debug)]
pub(super) struct Count(TaskTracker);

impl Default for Count {
    fn default() -> Self {
        // Only a closed tracker ends a wait when it is empty, and it still hands out tokens.
        let tracker = TaskTracker::new();
        tracker.close();
        Self(tracker)
    }
}

impl Count {
    /// Counts one more, until the token is dropped.
    pub(super) fn token(&self) -> TaskTrackerToken {
        self.0.token()
    }

    pub(super) fn is_zero(&self) -> bool {
        self.0.is_empty()
    }

    /// Waits until nothing is under way.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub(super) async fn zero(&self) {
        self.0.wait().await;
    }
}
