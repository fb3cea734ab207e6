//! Hands leadership to another member.
//!
//! A handover cannot be taken back: the leader proposes nothing more in its term, and calls no
//! follower. If the successor fails, the others elect a leader, provided that they are a majority
//! without the old one. So a handover begins only if it can succeed, as far as the leader knows.
//! As a last resort, openraft lets the old leader stand again after its own election timeout.

use std::sync::atomic::Ordering;

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver as _;

use super::{Consensus, Stopped};
use crate::administration::MemberInfo;
use crate::types::{MemberId, Term};

impl Consensus {
    /// Begins a handover to `to`, if this member leads.
    pub(in crate::engine::quorum) async fn hand_over(&self, to: MemberId) -> Result<(), Stopped> {
        if to == self.me {
            return Ok(());
        }
        // A candidate must not mark its term: if it then won, it would send no heartbeats.
        let vote = self.own().await?.vote;
        if !(vote.is_elected && vote.candidate == self.me) {
            return Ok(());
        }
        self.handed_over.store(vote.term.0, Ordering::Relaxed);
        Ok(self.raft.trigger().transfer_leader(to).await?)
    }

    /// The member to hand leadership to: of the others that vote and answer, the least behind. One
    /// that cannot connect to this member comes last.
    pub(in crate::engine::quorum) fn successor(&self) -> Option<MemberInfo> {
        let others = self.members().into_iter();
        let able = others.filter(|it| it.member != self.me && it.votes && it.answers);
        able.min_by_key(|it| (self.is_one_way(it.member), it.lag.unwrap_or(u64::MAX)))
    }

    /// Whether a member can ask a majority for votes. One that cannot connect to this member
    /// probably reaches nobody, unless a majority has that problem.
    pub(in crate::engine::quorum) fn can_take_over(&self, member: MemberId) -> bool {
        !self.is_one_way(member) || self.is_unreachable_for_majority()
    }

    /// Why this member should not lead.
    pub(super) fn handicap(&self) -> Option<&'static str> {
        if self.is_stalled() {
            return Some("the disk has stalled");
        }
        if self.health.should_hand_over() {
            return Some("it has no readable snapshot to send");
        }
        self.is_unreachable_for_majority()
            .then_some("a majority cannot connect to this member; check firewalls and --advertise")
    }

    fn is_one_way(&self, member: MemberId) -> bool {
        self.links.health(member).is_some_and(|it| it.is_one_way)
    }

    /// The members that cannot connect must be a majority by themselves. Fewer could not elect a
    /// successor, because the successor cannot ask this member for its vote.
    fn is_unreachable_for_majority(&self) -> bool {
        self.is_quorum(|id| self.is_one_way(id) && self.links.reaches(id))
    }

    /// The term in which this member leads, unless it has handed over.
    pub(super) fn leading_term(&self) -> Option<Term> {
        self.elected_term()
            .filter(|term| !self.has_handed_over(*term))
    }

    /// Enables openraft's own elections while a handover is pending, because openraft ignores our
    /// trigger in a leader. They ask for no pre-votes. A member with a stalled disk does not hear
    /// of its successor, and would depose it by one election after another.
    pub(super) fn limit_handover(&self) {
        let is_pending = self
            .elected_term()
            .is_some_and(|term| self.has_handed_over(term));
        let may_stand = is_pending && !self.is_stalled();
        let settings = self.raft.runtime_config();
        if settings.is_elect_enabled() != may_stand {
            settings.elect(may_stand);
        }
    }

    pub(super) fn has_handed_over(&self, term: Term) -> bool {
        self.handed_over.load(Ordering::Relaxed) == term.0
    }

    fn elected_term(&self) -> Option<Term> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        (metrics.state == ServerState::Leader).then_some(Term(metrics.vote.leader_id.term))
    }
}
