//! The locks and queue entries that a session has to release in the background.
//!
//! A release stays in the queue until a server has answered it. So whoever takes over the session's
//! work starts at the front, and misses none.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Acquisition, Acquisitions, Entry};
use crate::clerk::exit::{PendingRelease, PendingReleases};
use crate::types::{LockName, Seq};

#[derive(Debug)]
pub(super) struct ReleaseQueue {
    /// By their places, which count up.
    releases: BTreeMap<u64, Release>,
    next_place: u64,
    /// The acquisitions whose release later calls for the same lock wait for.
    dropped: BTreeMap<(LockName, Seq), Arc<Acquisition>>,
    /// None once the session is closed.
    pending: Option<Arc<PendingReleases>>,
}

#[derive(Debug)]
struct Release {
    acquired: Seq,
    /// Its key in `dropped`, while it is there.
    name: Option<LockName>,
    _pending: PendingRelease,
}

impl ReleaseQueue {
    pub(super) const fn new(pending: Arc<PendingReleases>) -> Self {
        Self {
            releases: BTreeMap::new(),
            next_place: 0,
            dropped: BTreeMap::new(),
            pending: Some(pending),
        }
    }

    /// Adds the call `acquired`, with its acquisition if the session has one.
    pub(super) fn push(&mut self, acquired: Seq, dropped: Option<Arc<Acquisition>>) {
        let Some(pending) = &self.pending else { return };
        let release = Release {
            acquired,
            name: dropped.as_ref().map(|it| it.name.clone()),
            _pending: pending.add(),
        };
        self.releases.insert(self.next_place, release);
        self.next_place += 1;
        if let Some(dropped) = dropped {
            self.dropped
                .insert((dropped.name.clone(), acquired), dropped);
        }
    }

    fn unblock(&mut self, place: u64) -> Option<()> {
        let release = self.releases.get_mut(&place)?;
        let dropped = (self.dropped).remove(&(release.name.take()?, release.acquired))?;
        dropped.change(|state| state.is_released = true);
        Some(())
    }
}

impl Acquisitions {
    /// Removes an acquisition, and leaves its release to the session's task.
    pub(in crate::clerk::session) fn release(&self, acquired: Seq) {
        let mut table = self.table();
        if let Some(Entry { acquisition, .. }) = table.acquisitions.remove(&acquired) {
            table.to_release.push(acquired, Some(acquisition));
        }
        drop(table);
        self.released.notify_waiters();
    }

    /// The dropped acquisitions of the lock `name` that are not released yet.
    pub(in crate::clerk::session) fn dropped(&self, name: &LockName) -> Vec<Arc<Acquisition>> {
        let dropped = &self.table().to_release.dropped;
        if dropped.is_empty() {
            return Vec::new();
        }
        let of_name = dropped.range((name.clone(), Seq(0))..=(name.clone(), Seq(u64::MAX)));
        of_name.map(|(_, it)| it.clone()).collect()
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
        self.table().to_release.unblock(place);
    }

    /// Notes that a server has executed the release at `place`.
    pub(in crate::clerk::session) fn note_released(&self, place: u64) {
        let queue = &mut self.table().to_release;
        queue.unblock(place);
        queue.releases.remove(&place);
    }

    /// Notes that the session is closed, which leaves nothing to release.
    pub(in crate::clerk::session) fn close(&self) {
        let queue = &mut self.table().to_release;
        queue.pending = None;
        queue.releases.clear();
    }
}
