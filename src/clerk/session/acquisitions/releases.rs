//! The locks and queue entries that a session has to release in the background.
//!
//! A release stays in the queue until a server has answered it. So whoever takes over the session's
//! work starts at the front, and misses none.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Acquisition, Acquisitions, Entry};
use crate::clerk::call::pending_releases::{PendingRelease, PendingReleases};
use crate::types::{LockName, Seq};

#[derive(Debug)]
pub(super) struct ReleaseQueue {
    /// The calls to release, by their places, which count up.
    releases: BTreeMap<u64, Release>,
    next_place: u64,
    /// None once the session is closed.
    pending: Option<Arc<PendingReleases>>,
}

#[derive(Debug)]
struct Release {
    acquired: Seq,
    pending: PendingRelease,
    /// The lock, if the request has given up before it had a guard.
    abandoned: Option<LockName>,
}

impl ReleaseQueue {
    pub(super) const fn new(pending: Arc<PendingReleases>) -> Self {
        Self {
            releases: BTreeMap::new(),
            next_place: 0,
            pending: Some(pending),
        }
    }

    /// Adds the call `acquired`. Requests for the lock of a `dropped` one wait for its release.
    pub(super) fn push(&mut self, acquired: Seq, dropped: Option<&Acquisition>) {
        let Some(pending) = &self.pending else { return };
        let release = Release {
            acquired,
            pending: pending.add(dropped.map(|it| it.name.clone())),
            abandoned: dropped.filter(|it| !it.is_over()).map(|it| it.name.clone()),
        };
        self.releases.insert(self.next_place, release);
        self.next_place += 1;
    }
}

impl Acquisitions {
    /// Removes an acquisition, and leaves its release to the session's task.
    pub(in crate::clerk::session) fn release(&self, acquired: Seq) {
        let mut table = self.table();
        if let Some(Entry { acquisition, .. }) = table.acquisitions.remove(&acquired) {
            table.to_release.push(acquired, Some(&acquisition));
        }
        drop(table);
        self.released.notify_waiters();
    }

    /// Whether the servers may have a lock or a queue entry of the session.
    pub(in crate::clerk::session) fn has_entries(&self) -> bool {
        let table = self.table();
        !table.acquisitions.is_empty() || !table.to_release.releases.is_empty()
    }

    pub(in crate::clerk::session) fn has_releases(&self) -> bool {
        !self.table().to_release.releases.is_empty()
    }

    /// Waits for a release at the place `from` or behind it. Returns its place and its call.
    ///
    /// # Cancel safety
    ///
    /// Safe: the release stays in the queue.
    pub(in crate::clerk::session) async fn next_to_release(&self, from: u64) -> (u64, Seq) {
        loop {
            let added = self.released.notified();
            if let Some((place, it)) = self.table().to_release.releases.range(from..).next() {
                return (*place, it.acquired);
            }
            added.await;
        }
    }

    /// Lets the calls continue that wait for the release at `place`.
    pub(in crate::clerk::session) fn unblock(&self, place: u64) {
        if let Some(release) = self.table().to_release.releases.get_mut(&place) {
            release.pending.unblock();
        }
    }

    /// Notes that a server has executed the release at `place`. Returns the lock, if the request
    /// has given up before it had a guard.
    pub(in crate::clerk::session) fn note_released(&self, place: u64) -> Option<LockName> {
        let mut table = self.table();
        let release = table.to_release.releases.remove(&place)?;
        table.runs.remove(&release.acquired);
        drop(table);
        release.abandoned
    }

    /// Notes that the session is closed, which leaves nothing to release.
    pub(in crate::clerk::session) fn close(&self) {
        let queue = &mut self.table().to_release;
        queue.pending = None;
        queue.releases.clear();
    }
}
