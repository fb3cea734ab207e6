//! Detects a follower that has lost acknowledged entries, as after the restore of a backup.
//!
//! openraft assumes that a follower's log never reverts, and would stop the leader.
//!
//! A conflict proves a loss only if the entry was acknowledged before the request was sent. A
//! pipelined request may have overtaken the one with that entry.

use std::sync::{Arc, Mutex};

use crate::engine::quorum::protocol::{Position, Vote};
use crate::poison::locked;
use crate::types::MemberId;

/// What a member has acknowledged to a leader.
#[derive(Debug, Clone, Default)]
pub(super) struct Acknowledged(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    leader: Option<Vote>,
    last: Option<Position>,
    is_lost: bool,
}

impl Acknowledged {
    fn update<T>(&self, leader: Vote, update: impl FnOnce(&mut State) -> T) -> T {
        let mut state = locked(&self.0);
        if state.leader != Some(leader) {
            *state = State {
                leader: Some(leader),
                ..State::default()
            };
        }
        update(&mut state)
    }

    /// Notes that the member has every entry up to `last`.
    pub(super) fn note(&self, leader: Vote, last: Option<Position>) {
        self.update(leader, |state| state.last = state.last.max(last));
    }

    /// The last entry that the member has acknowledged.
    pub(super) fn last(&self, leader: Vote) -> Option<Position> {
        self.update(leader, |state| state.last)
    }

    /// Logs that the member has lost entries, once for each leader.
    pub(super) fn report_loss(&self, leader: Vote, member: MemberId) {
        self.update(leader, |state| {
            if !std::mem::replace(&mut state.is_lost, true) {
                tracing::error!(
                    "member {member} has lost what it had on disk, and gets nothing more: it \
                     runs on an older copy of its data. Start it on its current data. Only if that \
                     is lost, run `lockc members remove {member}`, and add an empty server"
                );
            }
        });
    }
}
