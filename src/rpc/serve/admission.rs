//! Admission control: counts the unanswered requests, of the whole server and of each connection.
//!
//! A request takes memory until its answer is written, so a server refuses requests above its
//! limit. But a refusal is an answer too. So at twice the limit, the server stops reading from
//! connections that have more than a few unanswered requests. A client that floods the server then
//! waits, and others do not.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use futures::{Sink, SinkExt as _, Stream, StreamExt as _};
use serde::Serialize;

use super::Cost;
use crate::rpc::Transport;
use crate::rpc::framing::Incoming;

/// How many unanswered requests a connection may always have.
const FEW: usize = 4;

/// The unanswered requests of a server. Clones share the counter.
#[derive(Debug, Clone)]
pub(crate) struct AdmissionControl {
    unanswered: Arc<AtomicUsize>,
    most: usize,
}

/// The unanswered requests of a connection. Clones share the counter.
#[derive(Debug, Clone)]
pub(crate) struct PendingRequests(Arc<PendingCount>);

/// Its requests count as answered when it is dropped.
#[derive(Debug)]
struct PendingCount {
    admission: AdmissionControl,
    unanswered: AtomicUsize,
    /// How many of them are watches.
    watches: AtomicUsize,
}

impl AdmissionControl {
    /// Creates the counter of a server that executes up to `calls` at a time.
    pub(crate) fn new(calls: usize) -> Self {
        Self {
            unanswered: Arc::default(),
            most: calls.saturating_mul(2),
        }
    }

    pub(crate) fn connection(&self) -> PendingRequests {
        PendingRequests(Arc::new(PendingCount {
            admission: self.clone(),
            unanswered: AtomicUsize::default(),
            watches: AtomicUsize::default(),
        }))
    }
}

impl PendingRequests {
    /// Whether another request may be read. If not, check again after a request of this connection
    /// is answered.
    fn has_room(&self) -> bool {
        self.count() < FEW + self.0.watches.load(Ordering::Relaxed) || self.has_room_for_watch()
    }

    pub(super) fn has_room_for_watch(&self) -> bool {
        let AdmissionControl { unanswered, most } = &self.0.admission;
        self.count() < FEW || unanswered.load(Ordering::Relaxed) < *most
    }

    /// How many requests are unanswered.
    pub(super) fn count(&self) -> usize {
        self.0.unanswered.load(Ordering::Relaxed)
    }

    /// Notes that requests have been read.
    pub(super) fn add(&self, cost: Cost) {
        let (count, watches) = (cost.requests(), usize::from(cost == Cost::Watch));
        self.0.watches.fetch_add(watches, Ordering::Relaxed);
        self.0.unanswered.fetch_add(count, Ordering::Relaxed);
        self.0
            .admission
            .unanswered
            .fetch_add(count, Ordering::Relaxed);
    }

    /// Notes that requests have been answered.
    pub(super) fn remove(&self, cost: Cost) {
        let (count, watches) = (cost.requests(), usize::from(cost == Cost::Watch));
        self.0.watches.fetch_sub(watches, Ordering::Relaxed);
        self.0.unanswered.fetch_sub(count, Ordering::Relaxed);
        self.0
            .admission
            .unanswered
            .fetch_sub(count, Ordering::Relaxed);
    }
}

impl Drop for PendingCount {
    fn drop(&mut self) {
        let own = *self.unanswered.get_mut();
        self.admission.unanswered.fetch_sub(own, Ordering::Relaxed);
    }
}

/// A transport that reads only while another request is admitted, but always writes. Poll it again
/// whenever a request has been answered.
#[derive(Debug)]
pub(super) struct Gated<In, Out> {
    pub(super) transport: Transport<In, Out>,
    pub(super) pending: PendingRequests,
}

impl<In: Incoming, Out> Stream for Gated<In, Out> {
    type Item = io::Result<In>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.pending.has_room() {
            self.transport.poll_next_unpin(cx)
        } else {
            Poll::Pending
        }
    }
}

impl<In, Out: Serialize> Sink<Out> for Gated<In, Out> {
    type Error = io::Error;

    fn poll_ready(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.transport.poll_ready_unpin(cx)
    }

    fn start_send(mut self: Pin<&mut Self>, message: Out) -> io::Result<()> {
        self.transport.start_send_unpin(message)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // The driver has answered all that it could before this task ran.
        self.transport.flush_at_once();
        self.transport.poll_flush_unpin(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.transport.poll_close_unpin(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn above_the_limit_only_connections_with_few_requests_may_send_more() {
        let admission = AdmissionControl::new(5);
        let (greedy, modest) = (admission.connection(), admission.connection());
        while greedy.has_room() {
            greedy.add(Cost::Requests(1));
        }
        assert_eq!(admission.unanswered.load(Ordering::Relaxed), 10);
        for _ in 0..FEW {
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
        assert_eq!(admission.unanswered.load(Ordering::Relaxed), 0);
    }
}
