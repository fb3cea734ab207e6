//! Detects diverged replicas: compares the digests of recent states with the leader's.

use std::collections::VecDeque;

use super::Fault;
use crate::machine::Machine;
use crate::types::{Digest, OpNumber};

/// The number of remembered states. A batch names one of the last few hundred, because at most that
/// many batches are in flight.
const REMEMBERED: usize = 1_024;

/// The digest after each of the last batches, the oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct RecentDigests(VecDeque<(OpNumber, Digest)>);

impl RecentDigests {
    pub(super) fn note(&mut self, machine: &Machine) {
        debug_assert!(
            self.0.back().is_none_or(|(op, _)| *op <= machine.op()),
            "`compare` needs the ops sorted"
        );
        if self.0.len() == REMEMBERED {
            self.0.pop_front();
        }
        self.0.push_back((machine.op(), machine.digest()));
    }

    /// Fails if this member had another digest than the leader at that op. An op that is not
    /// remembered is not compared.
    pub(super) fn compare(&self, (op, theirs): (OpNumber, Digest)) -> Result<(), Fault> {
        let found = self.0.binary_search_by_key(&op, |(op, _)| *op);
        match found.map(|place| self.0[place].1) {
            Ok(ours) if ours != theirs => Err(Fault::Diverged { op, ours, theirs }),
            _ => Ok(()),
        }
    }
}
