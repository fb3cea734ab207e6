//! Sends the requests for one lock in the order in which the program has made them.
//!
//! A request may have to wait before it is sent: for a session, for a pending release, or for an
//! in-flight permit. A later request may not have to wait at all. So a request that cannot be sent
//! at once takes two steps in [order](super::order), and so do all later requests for its lock:
//!
//! 1. It joins the clerk's FIFO queue for permits. The requests for one lock wait there together,
//!    as those for different locks do. The order ensures that no request holds a permit while it
//!    waits for one that lacks a permit, which could deadlock.
//! 2. It is sent. The next request does not wait for the answer, so they share a round trip. The
//!    price is that retries, as in a failover, have no order.

use std::sync::Arc;

use super::LeasedSession;
use super::order::{Lines, Place};
use crate::clerk::call::{AskError, BacklogEntry, CallPermit, NumberedCall, TimeLimit};
use crate::config::CALLS_IN_FLIGHT;
use crate::service::LockMode;
use crate::types::LockName;

/// How many requests for one lock queue for permits together. Half of the permits: a crowd for one
/// lock then delays the requests for other locks by at most half a round trip.
const MAX_QUEUED_PER_LOCK: usize = CALLS_IN_FLIGHT / 2;

/// The requests of a clerk that are not sent yet.
#[derive(Debug, Default)]
pub(in crate::clerk) struct SendOrder {
    to_queue: Arc<Lines>,
    to_send: Arc<Lines>,
}

impl SendOrder {
    /// Whether a request for `name` would overtake another one if it were sent now.
    pub(super) fn has_unsent(&self, name: &LockName) -> bool {
        // A request joins the second line before it leaves the first, so this order misses none.
        self.to_queue.contains(name) || self.to_send.contains(name)
    }

    pub(in crate::clerk) fn join(&self, name: &LockName, mode: LockMode) -> Place {
        self.to_queue.join(name, mode)
    }
}

impl LeasedSession {
    /// Calls `send` after the earlier requests in the line of `place` are sent.
    ///
    /// Without an open connection, only its answer shows that a request was sent. The caller then
    /// also gets a place, which it must keep until the answer.
    pub(super) async fn send_in_order<T: Send + 'static>(
        self: &Arc<Self>,
        place: Place,
        backlog: &mut BacklogEntry<'_>,
        limit: &mut TimeLimit,
        send: impl FnOnce(NumberedCall, CallPermit, TimeLimit) -> T + Send + 'static,
    ) -> Result<(T, Option<Place>), AskError> {
        let servers = &self.shared.servers;
        let (permit, place) = self.permit_in_order(place, backlog, limit).await?;
        let session = self.clone();
        let mut limit_at_turn = *limit;
        let turn = place.in_turn(move || {
            let servers = &session.shared.servers;
            servers.resume(&mut limit_at_turn);
            match servers.route().and_then(|_| session.opened.try_number()) {
                Some(number) => Ok(send(number, permit, limit_at_turn)),
                None => Err((send, permit)),
            }
        });
        match servers.wait_queued(turn, limit).await? {
            Ok(call) => Ok((call, None)),
            Err((send, permit)) => {
                let number = self.opened.next_number(limit).await?;
                let is_connected = servers.route().is_some();
                let call = send(number, permit, *limit);
                Ok((call, (!is_connected).then_some(place)))
            }
        }
    }

    /// Returns a permit, and the request's place in the line for sending.
    async fn permit_in_order(
        &self,
        mut to_queue: Place,
        backlog: &mut BacklogEntry<'_>,
        limit: &mut TimeLimit,
    ) -> Result<(CallPermit, Place), AskError> {
        let servers = &self.shared.servers;
        let (name, mode) = to_queue.request();
        loop {
            let shared = self.shared.clone();
            let line = name.clone();
            let turn = to_queue.in_turn(move || {
                let to_send = shared.order.to_send.join(&line, mode);
                if to_send.line_length() > MAX_QUEUED_PER_LOCK {
                    return Err(to_send);
                }
                Ok((shared.servers.queue_for_permit(), to_send))
            });
            let (permit, to_send) = match servers.wait_queued(turn, limit).await? {
                Ok(queued) => queued,
                Err(to_send) => {
                    servers.wait_queued(to_send.first(), limit).await?;
                    (servers.queue_for_permit(), to_send)
                }
            };
            drop(to_queue);
            let permit = servers.wait_queued(permit, limit).await?;
            if !backlog.defers() {
                return Ok((permit, to_send));
            }
            // A request goes to the back only if no conflicting request would overtake it.
            to_queue = self.shared.order.join(&name, mode);
            let is_last = to_queue.is_first() && to_send.is_last();
            let is_among_readers = to_queue.is_among_readers() && to_send.is_among_readers();
            if !is_last && !is_among_readers {
                return Ok((permit, to_send));
            }
        }
    }
}
