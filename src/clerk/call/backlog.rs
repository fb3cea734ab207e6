//! Prevents the congestion collapse of the queue for [in-flight permits](super::in_flight).
//!
//! If callers give up after a time limit, a long FIFO queue sends each request for a lock just
//! before its caller gives up. All permits then go to such requests and their releases, and no
//! caller gets a lock.
//!
//! The clerk cannot know when a future will be dropped, so it notes after how long the last caller
//! gave up. A request that has used half of that time goes to the back of the queue. That keeps the
//! delay near this half, so the requests that are sent have time for their replies. The rule fails
//! no request, and leaves no permit unused.

use std::sync::Arc;

use tokio::time::Instant;

use super::server_list::ServerList;
use super::single_flight::locked;

/// How often a request goes to the back. Twice: a request that is still there has then outlasted
/// the callers that give up, and must not starve.
const MAX_DEFERRALS: u32 = 2;

/// A request for a lock, from its wait for a permit until its answer. An entry that is dropped
/// before the answer shows that the caller has given up.
#[derive(Debug)]
pub(in crate::clerk) struct BacklogEntry<'a> {
    servers: &'a Arc<ServerList>,
    /// When the request began to wait. None if it did not have to wait, or has been answered.
    since: Option<Instant>,
    /// How many permits the request has got.
    permits: u32,
}

impl<'a> BacklogEntry<'a> {
    pub(in crate::clerk) fn new(servers: &'a Arc<ServerList>) -> Self {
        let since = (!servers.has_permit()).then(Instant::now);
        Self {
            servers,
            since,
            permits: 0,
        }
    }

    pub(in crate::clerk) fn answered(mut self) {
        self.since = None;
    }

    /// Whether the request should give back the permit that it has just got, and queue again.
    pub(in crate::clerk) fn defers(&mut self) -> bool {
        self.permits += 1;
        let Some(since) = self.since.filter(|_| self.permits <= MAX_DEFERRALS) else {
            return false;
        };
        let mut given_up_after = locked(&self.servers.given_up_after);
        if self.servers.has_permit() {
            // The queue is empty, so the overload is over.
            *given_up_after = None;
        }
        given_up_after.is_some_and(|time| since.elapsed() > time / 2)
    }
}

impl Drop for BacklogEntry<'_> {
    fn drop(&mut self) {
        if let Some(since) = self.since {
            *locked(&self.servers.given_up_after) = Some(since.elapsed());
        }
    }
}
