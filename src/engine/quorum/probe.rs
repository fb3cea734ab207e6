//! What a member says of itself in the reply to a probe.
//!
//! A probe is a pre-vote for the term [`Candidacy::PROBE`], so its reply travels as a [`Ballot`].

use super::protocol::{Ballot, Candidacy, Position, Vote};
use crate::types::MemberId;

/// The reply to a probe.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct ProbeReply {
    /// Whether the member follows the sender of the probe, but cannot connect to it: an asymmetric
    /// partition.
    pub(super) is_one_way: bool,
    /// Whether the member can ask a majority for votes. Releases up to 0.13.0 do not say.
    pub(super) reaches_majority: Option<bool>,
}

impl ProbeReply {
    /// Encodes the reply of the member `from`, whose log ends at `last`.
    ///
    /// No release reads the vote in such a ballot, so it is free for `reaches_majority`. Older
    /// releases send their real vote. Its term is never that of a probe once they have a leader.
    pub(super) fn into_ballot(self, from: MemberId, last: Option<Position>) -> Ballot {
        Ballot {
            is_granted: self.is_one_way,
            vote: Vote {
                term: Candidacy::PROBE,
                candidate: from,
                is_elected: self.reaches_majority == Some(true),
            },
            last,
        }
    }
}

impl From<Ballot> for ProbeReply {
    fn from(ballot: Ballot) -> Self {
        let is_reported = ballot.vote.term == Candidacy::PROBE;
        Self {
            is_one_way: ballot.is_granted,
            reaches_majority: is_reported.then_some(ballot.vote.is_elected),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Term;

    #[test]
    fn a_member_of_an_older_release_does_not_say_whether_it_reaches_a_majority() {
        let ballot = Ballot {
            is_granted: true,
            vote: Vote {
                term: Term(1),
                candidate: MemberId(7),
                is_elected: true,
            },
            last: None,
        };
        let reply = ProbeReply::from(ballot);
        assert!(reply.is_one_way);
        assert_eq!(reply.reaches_majority, None);
    }
}
