//! Times how long a client waits for owned locks, and holds them, as its connection sees it.
//!
//! When the client changes to another server, its locks are not timed any more.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Instant;

use crate::metrics::Metrics;
use crate::poison::locked;
use crate::service::{Acquired, Answer, Refusal, Request};
use crate::types::{Seq, SessionId};

/// How many locks of a connection are timed at once.
const MAX_TIMED: usize = 1_000;

/// The locks that a client waits for or holds, by the calls that acquire them.
#[derive(Debug, Default)]
pub(super) struct OwnedTimes(Mutex<OfSession>);

/// The timers of the client's newest session. When another session acquires a lock, the timers of
/// the earlier session are discarded.
#[derive(Debug, Default)]
struct OfSession {
    session: Option<SessionId>,
    times: BTreeMap<Seq, Since>,
}

#[derive(Debug, Clone, Copy)]
enum Since {
    Waits(Instant),
    Holds(Instant),
}

/// A request that may start or stop the timer of a wait or a hold.
#[derive(Debug, Clone, Copy)]
pub(super) struct OwnedRequest {
    session: SessionId,
    kind: Kind,
}

#[derive(Debug, Clone, Copy)]
enum Kind {
    Acquire(Seq),
    Release(Seq),
    Withdraw(Seq),
    Poll,
}

impl OwnedRequest {
    pub(super) const fn of(request: &Request) -> Option<Self> {
        let (session, kind) = match request {
            // The gateway times its own waits.
            Request::Acquire { id, .. } | Request::AcquireWith { id, .. }
                if id.client.is_stateless() =>
            {
                return None;
            }
            Request::Acquire { id, .. } | Request::AcquireWith { id, .. } => {
                (id.session, Kind::Acquire(id.seq))
            }
            Request::Release { id, acquired } | Request::NotedRelease { id, acquired, .. } => {
                (id.session, Kind::Release(*acquired))
            }
            Request::Withdraw { id, acquired } => (id.session, Kind::Withdraw(*acquired)),
            Request::Poll { session, .. } | Request::LongPoll { session, .. } => {
                (*session, Kind::Poll)
            }
            Request::AcquireEntry { .. }
            | Request::Break { .. }
            | Request::Call { .. }
            | Request::ChangeEntry { .. }
            | Request::CheckRecords
            | Request::IsRecorded { .. }
            | Request::RaiseTokens { .. }
            | Request::CloseSession { .. }
            | Request::FindEntry { .. }
            | Request::Grants { .. }
            | Request::HeldName { .. }
            | Request::History(_)
            | Request::Holdings { .. }
            | Request::IsHeld { .. }
            | Request::NotedClose { .. }
            | Request::NotedHistory(..)
            | Request::KeepAlive { .. }
            | Request::List { .. }
            | Request::Search(_)
            | Request::OpenSession { .. }
            | Request::Retain { .. }
            | Request::SetValue { .. }
            | Request::Show { .. }
            | Request::ShowWithoutAttributes { .. }
            | Request::Watch { .. } => return None,
        };
        Some(Self { session, kind })
    }
}

impl OwnedTimes {
    /// Notes the answer to a request that began at `begun`.
    pub(super) fn note(
        &self,
        request: OwnedRequest,
        begun: Instant,
        answer: &Result<Answer, Refusal>,
        metrics: &Metrics,
    ) {
        let mut current = locked(&self.0);
        if current.session != Some(request.session) {
            if !matches!(request.kind, Kind::Acquire(_)) {
                return;
            }
            *current = OfSession {
                session: Some(request.session),
                times: BTreeMap::new(),
            };
        }
        let times = &mut current.times;
        match (request.kind, answer) {
            (Kind::Acquire(call), Ok(Answer::Acquired(acquired))) => {
                let since = match acquired {
                    Acquired::Granted(_) => {
                        metrics.waits.record(begun.elapsed());
                        Since::Holds(Instant::now())
                    }
                    Acquired::Queued => Since::Waits(begun),
                    Acquired::Held | Acquired::Ended => return,
                };
                if times.len() < MAX_TIMED {
                    times.entry(call).or_insert(since);
                }
            }
            (Kind::Poll, Ok(Answer::Notifications(notifications))) => {
                for change in &notifications.answer.changes {
                    if let Some(since) = times.get_mut(&change.acquired)
                        && let Since::Waits(begun) = *since
                    {
                        metrics.waits.record(begun.elapsed());
                        *since = Since::Holds(Instant::now());
                    }
                }
            }
            (Kind::Release(call), Ok(_)) | (Kind::Withdraw(call), Ok(Answer::Call(false))) => {
                if let Some(Since::Holds(begun)) = times.remove(&call) {
                    metrics.holds.record(begun.elapsed());
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Token;

    #[test]
    fn the_locks_of_a_lost_session_are_not_counted_with_those_of_the_next() {
        let times = OwnedTimes::default();
        let metrics = Metrics::default();
        let note = |kind, session, answer| {
            let request = OwnedRequest {
                session: SessionId(session),
                kind,
            };
            times.note(request, Instant::now(), &Ok(answer), &metrics);
        };
        let granted = || Answer::Acquired(Acquired::Granted(Token(7)));
        for call in 0..MAX_TIMED as u64 {
            note(Kind::Acquire(Seq(call)), 1, granted());
        }
        note(Kind::Acquire(Seq(MAX_TIMED as u64)), 2, granted());
        note(Kind::Release(Seq(0)), 1, Answer::Done);
        assert_eq!(
            metrics.holds.buckets().map(|(_, count)| count).sum::<u64>(),
            0
        );
        note(Kind::Release(Seq(MAX_TIMED as u64)), 2, Answer::Done);
        assert_eq!(
            metrics.holds.buckets().map(|(_, count)| count).sum::<u64>(),
            1
        );
    }
}
