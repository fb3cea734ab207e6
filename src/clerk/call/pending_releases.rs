//! The locks that a clerk has given up in any of its sessions, and has yet to release.
//!
//! Later requests for the same lock wait for such a release, so a clerk never queues behind itself.
//! A `lock` or `unlock` that was given up counts as one, while it could still overtake them. The
//! end of a runtime waits for all of them.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::process;
use std::sync::{Arc, Condvar, Mutex};
use std::time::Instant;

use tokio_util::sync::CancellationToken;

use crate::config::{CALL_TIMEOUT, EXIT_TIMEOUT};
use crate::poison::{locked, unpoisoned};
use crate::types::LockName;

thread_local! {
    /// Set on the standby thread, which would wait for itself.
    pub(in crate::clerk) static IS_STANDBY: Cell<bool> = const { Cell::new(false) };
    /// A thread that ends many clerks waits for silent servers once, not once for each.
    static GAVE_UP: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// The locks that a clerk has yet to release in the background.
#[derive(Debug)]
pub(crate) struct PendingReleases {
    state: Mutex<State>,
    none_left: Condvar,
    /// A forked child inherits the count, but no thread that would lower it.
    process: u32,
}

#[derive(Debug, Default)]
struct State {
    count: usize,
    next_id: u64,
    /// The releases that requests wait for, each with the signal of its end.
    by_name: BTreeMap<(LockName, u64), CancellationToken>,
}

/// One of the [`PendingReleases`], until it is dropped.
#[derive(Debug)]
pub(in crate::clerk) struct PendingRelease {
    releases: Arc<PendingReleases>,
    key: Option<(LockName, u64)>,
}

impl Default for PendingReleases {
    fn default() -> Self {
        Self {
            state: Mutex::default(),
            none_left: Condvar::new(),
            process: process::id(),
        }
    }
}

impl PendingReleases {
    /// Adds a release, which requests for the lock `name` wait for.
    pub(in crate::clerk) fn add(self: &Arc<Self>, name: Option<LockName>) -> PendingRelease {
        let mut state = locked(&self.state);
        state.count += 1;
        state.next_id += 1;
        let key = name.map(|name| (name, state.next_id));
        let ended = key.clone().map(|key| (key, CancellationToken::new()));
        state.by_name.extend(ended);
        let releases = self.clone();
        PendingRelease { releases, key }
    }

    /// Waits until the releases of the lock `name` that are pending now are over.
    pub(in crate::clerk) async fn over(&self, name: &LockName) {
        // The newest release usually ends last, so a request that starts with the newest waits only
        // once, even if there are thousands.
        let mut before = u64::MAX;
        while let Some((id, ended)) = self.newest_of(name, before) {
            ended.cancelled().await;
            before = id;
        }
    }

    pub(in crate::clerk) fn contains(&self, name: &LockName) -> bool {
        self.newest_of(name, u64::MAX).is_some()
    }

    /// The newest release of the lock `name` with an id below `before`, and the signal of its end.
    fn newest_of(&self, name: &LockName, before: u64) -> Option<(u64, CancellationToken)> {
        let by_name = &locked(&self.state).by_name;
        if by_name.is_empty() {
            return None;
        }
        let mut of_name = by_name.range((name.clone(), 0)..(name.clone(), before));
        let ((_, id), ended) = of_name.next_back()?;
        Some((*id, ended.clone()))
    }

    pub(in crate::clerk) fn is_empty(&self) -> bool {
        locked(&self.state).count == 0
    }

    pub(in crate::clerk) fn may_wait(&self) -> bool {
        let has_given_up = GAVE_UP.get().is_some_and(|at| at.elapsed() < CALL_TIMEOUT);
        !has_given_up && !IS_STANDBY.get() && self.process == process::id()
    }

    /// Blocks until none is left, for at most [`EXIT_TIMEOUT`].
    pub(crate) fn wait(&self) {
        if !self.may_wait() {
            return;
        }
        let state = locked(&self.state);
        let waited = self
            .none_left
            .wait_timeout_while(state, EXIT_TIMEOUT, |it| it.count > 0);
        if unpoisoned(waited).1.timed_out() {
            GAVE_UP.set(Some(Instant::now()));
        }
    }
}

impl PendingRelease {
    /// Wakes the requests that wait for this release.
    pub(in crate::clerk) fn unblock(&mut self) {
        let remove = |key| locked(&self.releases.state).by_name.remove(&key);
        self.key
            .take()
            .and_then(remove)
            .inspect(CancellationToken::cancel);
    }
}

impl Drop for PendingRelease {
    fn drop(&mut self) {
        self.unblock();
        let mut state = locked(&self.releases.state);
        state.count -= 1;
        if state.count == 0 {
            self.releases.none_left.notify_all();
        }
    }
}
