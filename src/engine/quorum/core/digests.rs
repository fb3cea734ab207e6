//! Detects diverged replicas: compares the checkpoint of each batch with this member's states.
//!
//! A checkpoint is the leader's state when it proposed the batch. Earlier batches may have been in
//! flight then, so a member remembers its recent states. It cannot compare one that it has
//! forgotten, or that precedes its snapshot. But a leader proposes nothing before it has applied
//! all earlier terms, so the first batch of a term names exactly the state before it.
//!
//! A member that has applied entries twice is ahead in its op. So a member that is ahead of its
//! leader stops, and a member that is behind it goes on: the log of such a leader must stay
//! readable for the healthy members.

use std::collections::VecDeque;

use super::Fault;
use crate::machine::Machine;
use crate::types::{Digest, OpNumber, Term};

/// The number of remembered states. A batch names one of the last few hundred, because at most that
/// many batches are in flight.
const REMEMBERED: usize = 1_024;

/// What a member knows of its recent states.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct RecentDigests {
    /// The digest after each of the last batches, the oldest first.
    states: VecDeque<(OpNumber, Digest)>,
    /// The last term of which the state may include a batch.
    term: Term,
    /// Whether the leader of that term had diverged, so that its checkpoints prove nothing.
    has_diverged_leader: bool,
}

/// The leader of `term` had applied more than the log holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::engine::quorum) struct DivergedLeader {
    pub(in crate::engine::quorum) term: Term,
    pub(in crate::engine::quorum) ours: OpNumber,
    pub(in crate::engine::quorum) theirs: OpNumber,
}

impl RecentDigests {
    /// Begins after a snapshot whose last entry is of `term`.
    pub(super) fn after_snapshot(term: Term) -> Self {
        Self {
            term,
            ..Self::default()
        }
    }

    pub(super) fn note(&mut self, machine: &Machine) {
        debug_assert!(
            self.states.back().is_none_or(|(op, _)| *op <= machine.op()),
            "`digest_at` needs the ops sorted"
        );
        if self.states.len() == REMEMBERED {
            self.states.pop_front();
        }
        self.states.push_back((machine.op(), machine.digest()));
    }

    /// Compares the checkpoint of a batch of `term`, which `machine` is about to apply. Returns the
    /// leader's divergence once for each term, and fails if this member has diverged.
    pub(super) fn compare(
        &mut self,
        machine: &Machine,
        term: Term,
        (op, theirs): (OpNumber, Digest),
    ) -> Result<Option<DivergedLeader>, Fault> {
        let is_first = term > self.term;
        if is_first {
            self.term = term;
            self.has_diverged_leader = false;
        }
        if self.has_diverged_leader {
            return Ok(None);
        }
        let ours = machine.op();
        if op > ours {
            self.has_diverged_leader = true;
            let theirs = op;
            return Ok(Some(DivergedLeader { term, ours, theirs }));
        }
        if is_first && op < ours {
            let theirs = op;
            return Err(Fault::Ahead { term, ours, theirs });
        }
        match self.digest_at(machine, op) {
            Some(ours) if ours != theirs => Err(Fault::Diverged { op, ours, theirs }),
            _ => Ok(None),
        }
    }

    fn digest_at(&self, machine: &Machine, op: OpNumber) -> Option<Digest> {
        if op == machine.op() {
            return Some(machine.digest());
        }
        let place = self.states.binary_search_by_key(&op, |(op, _)| *op);
        Some(self.states[place.ok()?].1)
    }
}
