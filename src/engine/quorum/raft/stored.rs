//! What each member is known to have on its disk, by which a stale copy of its data shows.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use openraft::async_runtime::watch::WatchReceiver as _;

use super::Consensus;
#[cfg(feature = "testkit")]
use crate::engine::quorum::durability::Promises;
use crate::engine::quorum::raft_state::RaftState;
use crate::poison::locked;
use crate::types::{MemberId, Term};

/// The last term in which this process has seen each member lead.
#[derive(Default)]
pub(super) struct Leaders(Mutex<BTreeMap<MemberId, Term>>);

impl Leaders {
    pub(super) fn note(&self, state: &RaftState) {
        self.terms()
            .extend(state.leader.map(|leader| (leader, state.term)));
    }

    fn terms(&self) -> MutexGuard<'_, BTreeMap<MemberId, Term>> {
        locked(&self.0)
    }
}

impl Consensus {
    /// This member's term, and the index of its last entry.
    pub(in crate::engine::quorum) fn stored(&self) -> Option<(Term, u64)> {
        self.log.term().zip(self.progress().last)
    }

    /// The last term that a member has led, and for which it has thus stored its vote.
    pub(in crate::engine::quorum) fn last_led(&self, member: MemberId) -> Option<Term> {
        self.leaders.terms().get(&member).copied()
    }

    /// The last entry that a member has acknowledged to this leader.
    pub(in crate::engine::quorum) fn matched(&self, member: MemberId) -> Option<u64> {
        let metrics = self.raft.data_metrics();
        let metrics = metrics.borrow_watched();
        metrics
            .replication
            .as_ref()?
            .get(&member)?
            .map(|at| at.index)
    }

    /// Reports the promises that this member relies on, now and at each change, until it stops.
    #[cfg(feature = "testkit")]
    pub(in crate::engine::quorum) async fn report_promises(&self, report: impl Fn(Promises)) {
        let mut metrics = self.raft.metrics();
        loop {
            let now = metrics.borrow_and_update().clone();
            let matched = now.replication.into_iter().flatten();
            let committed = |(member, at)| Some((member, now.local_committed.min(at)?.into()));
            report(Promises {
                vote: now.vote.into(),
                entries: matched.filter_map(committed).collect(),
            });
            if metrics.changed().await.is_err() {
                return;
            }
        }
    }
}
