//! Admission control: counts the unanswered requests, of the whole server and of each connection.
//!
//! A request takes memory until its answer is written, so a server refuses requests above its
//! limit. But a refusal is an answer too. So at twice the limit, the server stops reading from
//! connections that have more than a few unanswered requests. A client that floods the server then
//! waits, and others do not.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use super::Cost;
use crate::config::FEW_REQUESTS;

/// How many large answers a server makes beyond one for each connection. 128: two distant listings
/// at full speed. They take at most 6 MiB, even if no client reads.
pub(super) const EXTRA_LARGE: usize = 128;

/// The unanswered requests of a server. Clones share the counter.
#[derive(Debug, Clone)]
pub(crate) struct AdmissionControl {
    counters: Arc<Counters>,
    most: usize,
}

#[derive(Debug, Default)]
struct Counters {
    unanswered: AtomicUsize,
    throttled: AtomicU64,
    /// The large requests in progress that are not the first of their connections.
    extra_large: AtomicUsize,
}

/// The unanswered requests of a connection. They count as answered when this is dropped.
#[derive(Debug)]
pub(crate) struct PendingRequests {
    admission: AdmissionControl,
    unanswered: usize,
    /// How many of them are watches.
    watches: usize,
    /// How many of them are polls.
    polls: usize,
    /// How many of them are large, and in progress.
    large: usize,
}

impl AdmissionControl {
    /// Creates the counter of a server that executes up to `calls` at a time.
    pub(crate) fn new(calls: usize) -> Self {
        Self {
            counters: Arc::default(),
            most: calls.saturating_mul(2),
        }
    }

    /// How many messages were refused before any handler saw them.
    pub(crate) fn throttled(&self) -> u64 {
        self.counters.throttled.load(Ordering::Relaxed)
    }

    pub(crate) fn connection(&self) -> PendingRequests {
        PendingRequests {
            admission: self.clone(),
            unanswered: 0,
            watches: 0,
            polls: 0,
            large: 0,
        }
    }
}

impl PendingRequests {
    /// Whether another request may be read. If not, check again after a request of this connection
    /// is answered.
    pub(super) fn has_room(&self) -> bool {
        self.unanswered < FEW_REQUESTS + self.watches || self.has_room_for_watch()
    }

    pub(super) fn has_room_for_watch(&self) -> bool {
        let AdmissionControl { counters, most } = &self.admission;
        self.unanswered < FEW_REQUESTS || counters.unanswered.load(Ordering::Relaxed) < *most
    }

    /// Begins a large request, if it is the connection's only one, or the server has room.
    pub(super) fn try_begin_large(&mut self) -> bool {
        let take = |taken| (taken < EXTRA_LARGE).then_some(taken + 1);
        let extra = &self.admission.counters.extra_large;
        let may_begin = self.large == 0
            || extra
                .try_update(Ordering::Relaxed, Ordering::Relaxed, take)
                .is_ok();
        self.large += usize::from(may_begin);
        may_begin
    }

    /// Notes that the answer to a large request is written.
    pub(super) fn end_large(&mut self) {
        self.large -= 1;
        if self.large > 0 {
            let extra = &self.admission.counters.extra_large;
            extra.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// How many requests are unanswered.
    pub(super) const fn count(&self) -> usize {
        self.unanswered
    }

    /// Whether all unanswered requests wait for something to happen.
    pub(super) const fn are_all_held(&self) -> bool {
        self.unanswered == self.watches + self.polls
    }

    /// Counts a message that is refused.
    pub(super) fn note_throttled(&self) {
        self.admission
            .counters
            .throttled
            .fetch_add(1, Ordering::Relaxed);
    }

    /// Notes that requests have been read.
    pub(super) fn add(&mut self, cost: Cost) {
        self.watches += usize::from(cost == Cost::Watch);
        self.polls += usize::from(cost == Cost::Poll);
        self.unanswered += cost.requests();
        let all = &self.admission.counters.unanswered;
        all.fetch_add(cost.requests(), Ordering::Relaxed);
    }

    /// Notes that requests have been answered.
    pub(super) fn remove(&mut self, cost: Cost) {
        self.watches -= usize::from(cost == Cost::Watch);
        self.polls -= usize::from(cost == Cost::Poll);
        self.unanswered -= cost.requests();
        let all = &self.admission.counters.unanswered;
        all.fetch_sub(cost.requests(), Ordering::Relaxed);
    }
}

impl Drop for PendingRequests {
    fn drop(&mut self) {
        let all = &self.admission.counters.unanswered;
        all.fetch_sub(self.unanswered, Ordering::Relaxed);
        let extra = &self.admission.counters.extra_large;
        extra.fetch_sub(self.large.saturating_sub(1), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn above_the_limit_only_connections_with_few_requests_may_send_more() {
        let admission = AdmissionControl::new(5);
        let mut greedy = admission.connection();
        let mut modest = admission.connection();
        while greedy.has_room() {
            greedy.add(Cost::Requests(1));
        }
        assert_eq!(admission.counters.unanswered.load(Ordering::Relaxed), 10);
        for _ in 0..FEW_REQUESTS {
            assert!(modest.has_room());
            modest.add(Cost::Requests(1));
        }
        assert!(!modest.has_room());

        modest.remove(Cost::Requests(1));
        assert!(modest.has_room() && !greedy.has_room());
        drop(greedy);
        modest.add(Cost::Requests(1));
        assert!(modest.has_room());
        drop(modest);
        assert_eq!(admission.counters.unanswered.load(Ordering::Relaxed), 0);
    }
}
