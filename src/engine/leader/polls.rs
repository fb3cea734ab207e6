//! Long polls, which wait for a session's next notification or for a timeout.
//!
//! Each session has at most one waiting poll. So thousands of sessions that wait for locks cost one
//! poll each, and no calls in flight.

use std::collections::BTreeMap;

#[cfg(test)]
use super::Moments;
use super::deadlines::Deadlines;
use super::{Now, PendingRequest};
use crate::config::{LONG_POLL_HOLD, RENEWALS_IN_LEASE};
use crate::engine::Via;
use crate::service::{Request, Revision};
use crate::types::{ClientId, Lease, SessionId, View};

/// A request for the notifications of a session after revision `since`, in the history of `view`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PollRequest {
    pub(crate) client: ClientId,
    pub(crate) session: SessionId,
    pub(crate) since: Revision,
    pub(crate) view: View,
    /// Whether the session renews by keepalives. Otherwise the next poll must renew it in time.
    pub(crate) is_long: bool,
}

/// A waiting poll.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Poll<T> {
    pub(crate) to: T,
    pub(crate) via: Via,
    pub(crate) request: PollRequest,
}

/// All waiting polls.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Polls<T> {
    waiting: BTreeMap<SessionId, (Now, Poll<T>)>,
    deadlines: Deadlines,
}

impl<T> Poll<T> {
    /// Converts the poll back to the original request.
    pub(crate) fn into_request(self) -> PendingRequest<T> {
        let PollRequest {
            client,
            session,
            since,
            view,
            is_long,
        } = self.request;
        let request = if is_long {
            Request::LongPoll {
                client,
                session,
                since,
                view,
            }
        } else {
            Request::Poll {
                client,
                session,
                since,
                view,
            }
        };
        PendingRequest {
            to: self.to,
            via: self.via,
            request,
        }
    }
}

impl<T> Polls<T> {
    pub(super) const fn new() -> Self {
        Self {
            waiting: BTreeMap::new(),
            deadlines: Deadlines::new(),
        }
    }

    pub(super) fn assert_invariants(&self) {
        let polls = self.waiting.len();
        let deadlines = self.deadlines.len();
        assert_eq!(polls, deadlines, "each waiting poll has one deadline");
    }

    /// Makes a poll wait. Returns the session's earlier poll, if one was waiting.
    pub(super) fn insert(&mut self, poll: Poll<T>, lease: Lease, now: Now) -> Option<Poll<T>> {
        let session = poll.request.session;
        let before = self.take(session);
        let shortest = LONG_POLL_HOLD * u32::from(poll.request.is_long);
        let due = now.after(shortest.max(lease.duration() / RENEWALS_IN_LEASE));
        self.waiting.insert(session, (due, poll));
        self.deadlines.insert(due, session);
        before
    }

    pub(super) fn take(&mut self, session: SessionId) -> Option<Poll<T>> {
        let (due, poll) = self.waiting.remove(&session)?;
        self.deadlines.remove(due, session);
        Some(poll)
    }

    /// When the next poll has waited long enough.
    pub(super) fn next_due(&self) -> Option<Now> {
        self.deadlines.next()
    }

    /// Removes a poll that has waited long enough.
    pub(super) fn pop_due(&mut self, now: Now) -> Option<Poll<T>> {
        let session = self.deadlines.pop(now)?;
        self.waiting.remove(&session).map(|(_, poll)| poll)
    }

    pub(super) fn into_all(self) -> impl Iterator<Item = Poll<T>> {
        self.waiting.into_values().map(|(_, poll)| poll)
    }

    /// The revision from which the waiting poll of a session asks.
    pub(super) fn revision_of(&self, session: SessionId) -> Option<Revision> {
        let (_, poll) = self.waiting.get(&session)?;
        Some(poll.request.since)
    }

    /// Makes the poll of a session end at `now`.
    #[cfg(test)]
    pub(super) fn end_now(&mut self, session: SessionId, now: Now) {
        if let Some((due, _)) = self.waiting.get_mut(&session) {
            self.deadlines.remove(*due, session);
            *due = now;
            self.deadlines.insert(now, session);
        }
    }

    #[cfg(test)]
    pub(super) fn canonicalize(&mut self, longest: std::time::Duration, names: &mut impl Moments) {
        self.deadlines.clear();
        for (session, (due, _)) in &mut self.waiting {
            names.due(due, longest);
            self.deadlines.insert(*due, *session);
        }
    }
}
