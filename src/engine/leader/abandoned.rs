//! Takes the dead clients of the HTTP gateway out of their queues.
//!
//! Such a session must last for its whole lease, as its client may rely on that between two
//! requests. So unlike [a clerk's](super::sessions), it does not expire when it has waited in
//! silence for [`WAITER_LEASE`]. The leader releases its entries in its place, also those that were
//! granted meanwhile. A client that is alive queues again with its next request.
//!
//! The race: the client may return while such a release is in flight. The gateway reports a grant
//! only after a fence, which uses up the session's next call number. A release has that number, so
//! it is executed before the fence or never. That is true of only one call at a time.

use std::time::Duration;

use super::{Leader, Now};
use crate::config::WAITER_LEASE;
use crate::machine::{Command, Machine, SessionInfo};
use crate::service::{CallId, HoldingState};
use crate::types::{Seq, SessionId};

/// The time between two releases for one session. 100 ms: the first is usually applied by then, and
/// is repeated otherwise.
const RELEASE_PAUSE: Duration = Duration::from_millis(100);

impl<T> Leader<T> {
    /// Notes a sign of life from a session of the gateway.
    pub(super) fn note_wait(&mut self, now: Now, machine: &Machine, session: SessionId) {
        self.waits.end(session);
        self.begin_wait(now, machine, session);
    }

    /// Starts the timer if a session of the gateway has become a waiter.
    pub(super) fn begin_wait(&mut self, now: Now, machine: &Machine, session: SessionId) {
        let is_waiter = machine
            .session(session)
            .is_some_and(waits_briefly_at_gateway)
            && machine.only_waits(session);
        if is_waiter && !self.waits.knows(session) {
            self.waits.begin(session, WAITER_LEASE, now);
        }
    }

    /// Returns the next release for each waiter that is silent.
    pub(super) fn release_abandoned(&mut self, now: Now, machine: &Machine) -> Vec<Command> {
        let silent = self.waits.take_expired(now).into_iter();
        let release = |session| {
            let SessionInfo {
                client, next_seq, ..
            } = machine.session(session)?;
            let mut entries = machine.holdings(session, Seq(0), 1).holdings.into_iter();
            let acquired = entries
                .find(|it| it.state != HoldingState::Broken)?
                .acquired;
            self.waits.begin(session, RELEASE_PAUSE, now);
            let id = CallId {
                client,
                session,
                seq: next_seq,
                first_incomplete: next_seq,
            };
            Some(Command::Release { id, acquired })
        };
        silent.filter_map(release).collect()
    }
}

/// Whether a session is the gateway's, and could delay a queue for longer than a waiter may.
///
/// The tickets of release 0.3.0 are stateless too, but send no fence. They make a single call.
pub(super) fn waits_briefly_at_gateway(info: SessionInfo) -> bool {
    info.client.is_stateless() && info.next_seq > Seq(1) && has_long_lease(info)
}

pub(super) fn has_long_lease(info: SessionInfo) -> bool {
    info.lease.is_some_and(|it| it.duration() > WAITER_LEASE)
}
