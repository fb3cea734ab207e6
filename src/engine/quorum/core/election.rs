//! The election timer: decides when a member becomes a candidate, and when it grants a pre-vote.
//!
//! The timer affects only availability: a wrong decision costs an election. A member first asks for
//! pre-votes (Ongaro 2014, section 9.6), so no term ends while a majority has a leader.
//!
//! Raft avoids split votes by random timeouts, whose range must be many round-trip times. Here the
//! pre-votes also rank the members by their logs, and a member gives better candidates time to win.

use std::time::Duration;

use super::Timeouts;
use crate::engine::Now;
use crate::types::{MemberId, Term};

/// The longest wait for an election, in election timeouts.
const MAX_BACKOFF: u32 = 8;

/// The election timer of one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::engine::quorum) struct ElectionTimer {
    timeouts: Timeouts,
    term: Term,
    phase: Phase,
    /// The last sign of life of the leader, or of the election.
    reset_at: Now,
    /// Since when this member has had a majority of pre-votes.
    supported_since: Option<Now>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Starting,
    Following { leader: MemberId, since: Now },
    Electing { backoff: u32 },
}

/// What a member knows from its own connection to the leader.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::engine::quorum) struct LeaderLink {
    pub replied_at: Now,
    /// The start of the last dial that the leader's host refused.
    pub refused_at: Option<Now>,
}

impl ElectionTimer {
    pub(in crate::engine::quorum) fn new(timeouts: Timeouts) -> Self {
        Self {
            timeouts,
            term: Term(0),
            phase: Phase::Starting,
            reset_at: Now::default(),
            supported_since: None,
        }
    }

    pub(in crate::engine::quorum) const fn leader(&self) -> Option<MemberId> {
        match self.phase {
            Phase::Following { leader, .. } => Some(leader),
            Phase::Starting | Phase::Electing { .. } => None,
        }
    }

    /// Notes a sign of life of a leader, which may be this member.
    pub(in crate::engine::quorum) fn note_leader(
        &mut self,
        now: Now,
        term: Term,
        leader: MemberId,
    ) {
        if (self.term, self.leader()) != (term, Some(leader)) {
            self.term = term;
            self.phase = Phase::Following { leader, since: now };
        }
        self.reset(now);
    }

    /// Notes an election in `term`. The timeout doubles with each election in a row.
    pub(in crate::engine::quorum) fn note_election(&mut self, now: Now, term: Term) {
        if term <= self.term {
            return;
        }
        let backoff = match self.phase {
            Phase::Electing { backoff } => (2 * backoff).min(MAX_BACKOFF),
            Phase::Starting | Phase::Following { .. } => 1,
        };
        self.term = term;
        self.phase = Phase::Electing { backoff };
        self.reset(now);
    }

    /// Begins the current wait anew.
    pub(in crate::engine::quorum) const fn reset(&mut self, now: Now) {
        self.reset_at = now;
        self.supported_since = None;
    }

    /// Whether to ask for pre-votes.
    pub(in crate::engine::quorum) fn is_due(&self, now: Now, link: Option<LeaderLink>) -> bool {
        now.since(self.reset_at) >= self.timeout() || self.leader_has_exited(link)
    }

    /// Whether to grant a pre-vote. A member grants before its own timeout, because the timers of
    /// two followers are never reset at the same moment.
    pub(in crate::engine::quorum) fn grants_pre_vote(
        &self,
        now: Now,
        link: Option<LeaderLink>,
    ) -> bool {
        self.phase == Phase::Starting
            || now.since(self.reset_at) >= self.timeout() * 3 / 4
            || self.leader_has_exited(link)
    }

    /// Whether to become a candidate, with a majority of pre-votes and `ahead` better candidates.
    /// Each of those gets only one timeout, because it may be unable to reach a majority.
    pub(in crate::engine::quorum) fn stands(&mut self, now: Now, ahead: u32) -> bool {
        let since = *self.supported_since.get_or_insert(now);
        now.since(since) >= self.timeout().max(self.timeouts.election) * ahead
    }

    /// Whether no request can be relayed to the leader, although its heartbeats may arrive.
    ///
    /// An election would not help: while that leader appends, every candidate's log is stale on
    /// arrival. So the leader is told, and hands over.
    pub(in crate::engine::quorum) fn cannot_reach_leader(
        &self,
        now: Now,
        link: Option<LeaderLink>,
    ) -> bool {
        let (Phase::Following { since, .. }, Some(link)) = (self.phase, link) else {
            return false;
        };
        now.since(link.replied_at.max(since)) >= self.timeouts.reply
    }

    fn timeout(&self) -> Duration {
        match self.phase {
            // A starting member waits just long enough for its links to connect, because it cannot
            // rank the candidates without them.
            Phase::Starting => self.timeouts.election / 2,
            Phase::Following { .. } => self.timeouts.election,
            Phase::Electing { backoff } => self.timeouts.election * backoff,
        }
    }

    /// A refused dial shows that the process is gone, unless the leader was heard after the dial
    /// began.
    fn leader_has_exited(&self, link: Option<LeaderLink>) -> bool {
        link.is_some_and(|link| link.refused_at >= Some(self.reset_at))
    }
}
