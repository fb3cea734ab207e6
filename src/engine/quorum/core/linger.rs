//! Lets the changes of a lock's queue share a slow commit with the next release.
//!
//! Waiters with a time limit join and leave a queue all the time. If each of them began a sync,
//! every release would just miss one, and a handover would take two or three syncs instead of one.
//! So while commits are slow, these commands alone begin no batch as long as another one is in
//! flight, nor just after it, when the new holder's release may be on its way.

use std::time::Duration;

use crate::engine::Now;
use crate::machine::{Command, Machine};
use crate::service::{LockMode, Request};

/// The time from which a commit is slow. A fraction of a faster one is too short for a release.
const SLOW_COMMIT: Duration = Duration::from_millis(50);

/// The wait after a commit is this fraction of its time, which the delayed commands hardly notice.
const LINGERS_IN_COMMIT: u32 = 16;

/// Whether the leader holds back commands that only change a queue.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Linger {
    was_slow: bool,
    until: Option<Now>,
}

impl Linger {
    /// Notes that a batch which was `proposed` then is applied `now`.
    pub(super) fn committed(&mut self, proposed: Now, now: Now) {
        let took = now.since(proposed);
        self.was_slow = took >= SLOW_COMMIT;
        self.until = self.was_slow.then(|| now.after(took / LINGERS_IN_COMMIT));
    }

    /// When the wait after the last commit ends.
    pub(super) const fn until(&self) -> Option<Now> {
        self.until
    }

    pub(super) fn advance(&mut self, now: Now) {
        self.until.take_if(|until| *until <= now);
    }

    pub(super) const fn holds_back(&self, has_batch_in_flight: bool) -> bool {
        self.was_slow && has_batch_in_flight || self.until.is_some()
    }
}

/// Whether the command of `request` withdraws a waiter, or queues a writer behind other waiters.
/// Readers do not count, as they can be granted together with those before them.
pub(super) fn only_changes_queue(request: &Request, command: &Command, machine: &Machine) -> bool {
    match command {
        Command::Acquire { name, options, .. } | Command::AcquireWith { name, options, .. } => {
            options.waits && options.mode == LockMode::Exclusive && machine.has_waiters(name)
        }
        _ => request.withdrawn_entry().is_some(),
    }
}
