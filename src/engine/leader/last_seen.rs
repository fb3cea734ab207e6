//! The idle timeout of sessions without a lease: when each client was last seen.
//!
//! These times are not replicated. A new leader counts every session as just seen, so a session has
//! its whole time to live after a failover.

use std::time::Duration;

use foldhash::fast::FixedState;
use indexmap::IndexMap;

#[cfg(test)]
use super::Moments;
use super::Now;
use super::leases::{EXPIRIES_IN_STEP, EXPIRY_PAUSE};
use crate::types::SessionId;

/// The sessions that this leader knows, with the time when each was last seen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LastSeen {
    sessions: IndexMap<SessionId, Now, FixedState>,
    time_to_live: Duration,
    next_sweep: Now,
}

impl LastSeen {
    /// The number of sweeps in a time to live. A session may live longer by the time of one sweep.
    const SWEEPS: u32 = 8;

    /// Counts all `sessions` as seen now.
    pub(super) fn new(
        sessions: impl Iterator<Item = SessionId>,
        now: Now,
        time_to_live: Duration,
    ) -> Self {
        Self {
            sessions: sessions.map(|session| (session, now)).collect(),
            time_to_live,
            next_sweep: now.after(time_to_live / Self::SWEEPS),
        }
    }

    /// How long a session without a lease outlives its client's last request.
    pub(super) const fn time_to_live(&self) -> Duration {
        self.time_to_live
    }

    pub(super) fn note(&mut self, session: SessionId, now: Now) {
        self.sessions.insert(session, now);
    }

    /// Like [`Self::note`], but ignores an unknown session. Returns whether it is known.
    pub(super) fn note_known(&mut self, session: SessionId, now: Now) -> bool {
        let last_seen = self.sessions.get_mut(&session);
        last_seen.map(|last_seen| *last_seen = now).is_some()
    }

    pub(super) fn forget(&mut self, session: SessionId) {
        self.sessions.swap_remove(&session);
    }

    pub(super) const fn next_sweep(&self) -> Now {
        self.next_sweep
    }

    /// Removes the sessions that were not seen for their time to live, if a sweep is due. If they
    /// are too many for one step, the next sweep follows soon.
    pub(super) fn take_silent(&mut self, now: Now) -> Vec<SessionId> {
        if now < self.next_sweep {
            return Vec::new();
        }
        self.next_sweep = now.after(self.time_to_live / Self::SWEEPS);
        let is_silent = |last_seen: &Now| now.since(*last_seen) >= self.time_to_live;
        let silent = self
            .sessions
            .iter()
            .filter(|(_, last_seen)| is_silent(last_seen));
        let silent = silent.map(|(session, _)| *session);
        let silent: Vec<_> = silent.take(EXPIRIES_IN_STEP).collect();
        if silent.len() == EXPIRIES_IN_STEP {
            self.next_sweep = now.after(EXPIRY_PAUSE);
        }
        for session in &silent {
            self.forget(*session);
        }
        silent
    }

    #[cfg(test)]
    pub(super) fn canonicalize(&mut self, names: &mut impl Moments) {
        names.due(&mut self.next_sweep, self.time_to_live / Self::SWEEPS);
        let sessions = self.sessions.values_mut();
        sessions.for_each(|last_seen| names.past(last_seen, self.time_to_live));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_silent_sessions_end_in_steps() {
        let ttl = Duration::from_secs(8);
        let sessions = (0..=EXPIRIES_IN_STEP as u64).map(SessionId);
        let mut last_seen = LastSeen::new(sessions, Now::default(), ttl);
        assert_eq!(last_seen.take_silent(Now(ttl)).len(), EXPIRIES_IN_STEP);
        assert_eq!(last_seen.next_sweep(), Now(ttl + EXPIRY_PAUSE));
        assert_eq!(last_seen.take_silent(Now(ttl + EXPIRY_PAUSE)).len(), 1);
    }

    #[test]
    fn a_time_to_live_has_eight_sweeps() {
        let ttl = Duration::from_secs(8);
        let at = |seconds| Now(Duration::from_secs(seconds));
        let half = Now(Duration::from_millis(8_500));
        let mut last_seen = LastSeen::new([SessionId(1)].into_iter(), at(0), ttl);
        for second in 1..8 {
            assert_eq!(last_seen.next_sweep(), at(second));
            assert_eq!(last_seen.take_silent(at(second)), []);
        }
        last_seen.next_sweep = at(9);
        assert_eq!(last_seen.take_silent(half), []);
        assert_eq!(last_seen.take_silent(at(10)), [SessionId(1)]);
    }
}
