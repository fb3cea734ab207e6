//! Keeps the leadership from going round in an asymmetric partition.
//!
//! A leader that a majority cannot connect to hands over, but does not know whether its successor
//! is better off. Each term restarts all leases, and a handover that fails stops calls for about
//! ten election timeouts. So a member to which the leadership comes straight back keeps it for that
//! term.

use std::time::Duration;

use crate::types::Term;

/// Within this many election timeouts, the leadership has come straight back.
///
/// The slowest return is that after a failed handover: the old leader stands again after at most 10
/// timeouts. The rest leaves time for its election.
const STRAIGHT_BACK: u32 = 15;

/// What a member remembers of its handovers for unreachability. Times count from any fixed instant.
#[derive(Debug)]
pub(super) struct Settling {
    straight_back: Duration,
    /// The term and the time of the last handover, until the member leads again.
    handed_over: Option<(Term, Duration)>,
    kept: Option<Term>,
}

impl Settling {
    pub(super) fn new(election_timeout: Duration) -> Self {
        Self {
            straight_back: STRAIGHT_BACK * election_timeout,
            handed_over: None,
            kept: None,
        }
    }

    /// Notes that this member has handed `term` over, because a majority cannot connect to it.
    pub(super) const fn note_handover(&mut self, term: Term, now: Duration) {
        self.handed_over = Some((term, now));
    }

    /// Notes that this member leads in `term`.
    pub(super) fn note_leadership(&mut self, term: Term, now: Duration) {
        let earlier = self.handed_over.take_if(|(ended, _)| *ended < term);
        if earlier.is_some_and(|(_, at)| now < at + self.straight_back) {
            self.kept = Some(term);
        }
    }

    /// Whether this member stays the leader of `term`, even if a majority cannot connect to it.
    pub(super) fn keeps(&self, term: Term) -> bool {
        self.kept == Some(term)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn back_after(seconds: u32) -> Settling {
        let mut settling = Settling::new(SECOND);
        settling.note_leadership(Term(1), Duration::ZERO);
        assert!(!settling.keeps(Term(1)));
        settling.note_handover(Term(1), SECOND);
        settling.note_leadership(Term(3), (1 + seconds) * SECOND);
        settling
    }

    #[test]
    fn only_a_leadership_that_comes_straight_back_is_kept() {
        assert!(back_after(14).keeps(Term(3)));
        assert!(!back_after(15).keeps(Term(3)));
    }

    #[test]
    fn a_leadership_is_kept_for_one_whole_term() {
        let mut settling = back_after(4);
        settling.note_leadership(Term(3), 1_000 * SECOND);
        assert!(settling.keeps(Term(3)));
        settling.note_leadership(Term(4), 1_001 * SECOND);
        assert!(!settling.keeps(Term(4)));
    }
}
