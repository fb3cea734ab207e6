//! The lease timers: when each session expires, unless it is renewed.
//!
//! Like [`LastSeen`](super::last_seen::LastSeen), the timers are not replicated; a replicated
//! command closes the session. A new leader counts every session as renewed. A leader does not
//! count the time that it was paused, because renewals may lie unread. So a lease never expires
//! early. A failover delays the expiry by at most one lease, and a pause by the length of the
//! pause.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

#[cfg(test)]
use super::Moments;
use super::Now;
use super::deadlines::Deadlines;
use crate::types::SessionId;

/// How many leases end in one step. When a fleet dies, other clients' calls run between the steps.
pub(super) const EXPIRIES_IN_STEP: usize = 256;

/// The pause after a full step. 5 ms: 10,000 leases end within a fifth of a second.
pub(super) const EXPIRY_PAUSE: Duration = Duration::from_millis(5);

/// The leases that this leader knows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Leases {
    sessions: BTreeMap<SessionId, LeaseTimer>,
    /// When to check each session. A renewal does not change it, because most sessions are renewed
    /// in time.
    deadlines: Deadlines,
    /// No lease ends before this.
    paused_until: Now,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct LeaseTimer {
    lease: Duration,
    renewed: Now,
    due: Now,
    /// Whether an outage has restarted the lease since its client last renewed it.
    is_restarted: bool,
}

impl Leases {
    pub(super) fn assert_invariants(&self) {
        assert_eq!(
            self.deadlines.len(),
            self.sessions.len(),
            "each lease has one deadline"
        );
    }

    pub(super) fn begin(&mut self, session_id: SessionId, lease: Duration, now: Now) {
        let due = now.after(lease);
        let renewed = now;
        let session = LeaseTimer {
            lease,
            renewed,
            due,
            is_restarted: false,
        };
        if let Some(earlier) = self.sessions.insert(session_id, session) {
            self.deadlines.remove(earlier.due, session_id);
        }
        self.deadlines.insert(due, session_id);
    }

    /// Renews a session for `lease`, unless it has expired. Returns whether it did.
    pub(super) fn renew(&mut self, session_id: SessionId, lease: Duration, now: Now) -> bool {
        let Some(session) = self.sessions.get_mut(&session_id) else {
            return false;
        };
        session.renewed = now;
        session.is_restarted = false;
        if mem::replace(&mut session.lease, lease) > lease {
            self.deadlines.remove(session.due, session_id);
            session.due = now.after(lease);
            self.deadlines.insert(session.due, session_id);
        }
        true
    }

    pub(super) fn renew_all(&mut self, now: Now) {
        for session in self.sessions.values_mut() {
            session.renewed = now;
        }
    }

    pub(super) fn extend_all(&mut self, pause: Duration) {
        for session in self.sessions.values_mut() {
            session.renewed = session.renewed.after(pause);
        }
    }

    /// Restarts each lease after an outage, as its client may not try again until its next renewal
    /// is due. Further outages only extend it, or they could keep a dead holder's lock for ever.
    #[cfg(feature = "quorum")]
    pub(super) fn discount_outage(&mut self, outage: Duration, now: Now) {
        for session in self.sessions.values_mut() {
            session.renewed = if mem::replace(&mut session.is_restarted, true) {
                session.renewed.after(outage).min(now)
            } else {
                now
            };
        }
    }

    pub(super) fn end(&mut self, session_id: SessionId) {
        if let Some(session) = self.sessions.remove(&session_id) {
            self.deadlines.remove(session.due, session_id);
        }
    }

    /// When the next lease may end.
    pub(super) fn next_due(&self) -> Option<Now> {
        Some(self.deadlines.next()?.max(self.paused_until))
    }

    /// Removes the sessions whose leases have ended, as many as one step allows. `commands` tells
    /// how many commands the end of a lease causes.
    pub(super) fn take_expired(
        &mut self,
        now: Now,
        commands: impl Fn(SessionId) -> usize,
    ) -> Vec<SessionId> {
        let mut over = Vec::new();
        let mut total = 0;
        while self.paused_until <= now
            && let Some(session) = self.pop_over(now)
        {
            over.push(session);
            total += commands(session);
            if total >= EXPIRIES_IN_STEP {
                self.paused_until = now.after(EXPIRY_PAUSE);
            }
        }
        over
    }

    /// Removes a session whose lease has ended.
    pub(super) fn pop_over(&mut self, now: Now) -> Option<SessionId> {
        while let Some(session_id) = self.deadlines.pop(now) {
            let session = self.sessions.get_mut(&session_id)?;
            session.due = session.renewed.after(session.lease);
            if session.due <= now {
                self.sessions.remove(&session_id);
                return Some(session_id);
            }
            self.deadlines.insert(session.due, session_id);
        }
        None
    }

    pub(super) fn knows(&self, session: SessionId) -> bool {
        self.sessions.contains_key(&session)
    }

    /// Makes the lease of a session end at `now`, as if it had last been renewed one lease earlier.
    #[cfg(test)]
    pub(super) fn end_now(&mut self, session_id: SessionId, now: Now) {
        if let Some(session) = self.sessions.get_mut(&session_id) {
            self.deadlines.remove(session.due, session_id);
            session.renewed = Now(now.0.saturating_sub(session.lease));
            session.due = now;
            self.deadlines.insert(now, session_id);
        }
    }

    #[cfg(test)]
    pub(super) fn canonicalize(&mut self, names: &mut impl Moments) {
        self.deadlines.clear();
        for (session_id, session) in &mut self.sessions {
            names.past(&mut session.renewed, session.lease);
            session.due = session.renewed.after(session.lease);
            self.deadlines.insert(session.due, *session_id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_secs(10);

    fn at(seconds: u64) -> Now {
        Now(Duration::from_secs(seconds))
    }

    fn one() -> Leases {
        let mut leases = Leases::default();
        leases.begin(SessionId(1), LEASE, at(0));
        leases
    }

    #[test]
    fn a_lease_ends_when_it_was_not_renewed_for_its_length() {
        let mut leases = one();
        assert_eq!(leases.pop_over(at(9)), None);
        leases.renew(SessionId(1), LEASE, at(9));
        assert_eq!(leases.pop_over(at(10)), None);
        assert_eq!(leases.next_due(), Some(at(19)));
        assert_eq!(leases.pop_over(at(18)), None);
        assert_eq!(leases.pop_over(at(19)), Some(SessionId(1)));
        assert_eq!(leases, Leases::default());
    }

    #[test]
    fn a_pause_of_the_leader_does_not_count() {
        let mut leases = one();
        leases.extend_all(Duration::from_secs(15));
        assert_eq!(leases.pop_over(at(24)), None);
        assert_eq!(leases.pop_over(at(25)), Some(SessionId(1)));
    }

    #[test]
    fn the_leases_of_a_fleet_end_in_steps_with_pauses() {
        let mut leases = Leases::default();
        for session in 0..=EXPIRIES_IN_STEP as u64 {
            leases.begin(SessionId(session), LEASE, at(0));
        }
        assert_eq!(leases.take_expired(at(10), |_| 1).len(), EXPIRIES_IN_STEP);
        assert_eq!(leases.take_expired(at(10), |_| 1), []);
        let next = at(10).after(EXPIRY_PAUSE);
        assert_eq!(leases.next_due(), Some(next));
        assert_eq!(leases.take_expired(next, |_| 1).len(), 1);
    }

    #[test]
    fn a_step_is_limited_by_the_commands_that_its_leases_cause() {
        let mut leases = Leases::default();
        for session in 0..4 {
            leases.begin(SessionId(session), LEASE, at(0));
        }
        assert_eq!(leases.take_expired(at(10), |_| 100).len(), 3);
    }

    #[test]
    fn a_lease_that_begins_again_leaves_no_deadline_behind() {
        let mut leases = one();
        leases.begin(SessionId(1), LEASE, at(5));
        assert_eq!(leases.next_due(), Some(at(15)));
        leases.end(SessionId(1));
        assert_eq!(leases, Leases::default());
    }

    #[test]
    fn an_ended_session_leaves_no_trace() {
        let mut leases = one();
        leases.end(SessionId(1));
        assert_eq!(leases, Leases::default());
    }
}
