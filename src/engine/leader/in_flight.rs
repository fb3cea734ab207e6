//! The calls of stateless sessions that are proposed and not applied yet.
//!
//! The leader numbers calls for these sessions, and a number that is in flight is not free. So
//! every such call is noted here, also one that a gateway has numbered. A new leader begins with
//! none, because it has applied all that earlier leaders can still commit.

use std::collections::BTreeMap;

use crate::machine::{Command, SessionInfo};
use crate::service::CallId;
use crate::types::{LockName, Seq, SessionId};

/// The lowest number that the leader gives to a call. It is not 0, because a read of the grants
/// from 0 on is a renewal, and not the confirmation of one grant.
const FIRST_CALL: Seq = Seq(1);

/// The calls in flight of each session, the oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct CallsInFlight(BTreeMap<SessionId, Vec<Command>>);

impl CallsInFlight {
    /// Notes that a command is proposed.
    pub(super) fn begin(&mut self, command: &Command) {
        if let Some(id) = stateless_call(command) {
            self.0.entry(id.session).or_default().push(command.clone());
        }
    }

    /// Notes that a command is applied, or never will be.
    pub(super) fn end(&mut self, command: &Command) {
        if let Some(id) = stateless_call(command)
            && let Some(calls) = self.0.get_mut(&id.session)
            && let Some(index) = calls.iter().position(|call| call == command)
        {
            calls.remove(index);
            if calls.is_empty() {
                self.0.remove(&id.session);
            }
        }
    }

    /// The id for the next call of a session. Once that call is applied, no call with a lower
    /// number can be applied.
    pub(super) fn next_id(&self, session: SessionId, info: SessionInfo) -> CallId {
        let in_flight = self.of(session).filter_map(Command::call_id);
        let successors = in_flight.map(|id| Seq(id.seq.0.saturating_add(1)));
        let seq = successors.fold(info.next_seq.max(FIRST_CALL), Seq::max);
        CallId {
            client: info.client,
            session,
            seq,
            first_incomplete: seq,
        }
    }

    /// Returns a release that the leader proposes by itself, and notes it.
    pub(super) fn begin_release(
        &mut self,
        session: SessionId,
        info: SessionInfo,
        acquired: Seq,
    ) -> Command {
        let id = self.next_id(session, info);
        let release = Command::Release {
            id,
            acquired,
            note: None,
        };
        self.begin(&release);
        release
    }

    /// Whether a call in flight may give the session an entry for `lock`.
    pub(super) fn acquires(&self, session: SessionId, lock: &LockName) -> bool {
        self.of(session).any(|call| match call {
            Command::Acquire { name, .. } | Command::AcquireWith { name, .. } => name == lock,
            _ => false,
        })
    }

    /// Whether a call in flight may remove the entry that the call `entry` has made.
    pub(super) fn releases(&self, session: SessionId, entry: Seq) -> bool {
        self.of(session).any(|call| match call {
            // A release that names its own call number removes nothing. The gateway sends such a
            // release as a fence, only to use up that number.
            Command::Release { id, acquired, .. } => *acquired == entry && id.seq != entry,
            _ => false,
        })
    }

    fn of(&self, session: SessionId) -> impl Iterator<Item = &Command> {
        self.0.get(&session).into_iter().flatten()
    }
}

/// The id of a command that is a call of a stateless session.
fn stateless_call(command: &Command) -> Option<&CallId> {
    command.call_id().filter(|id| id.client.is_stateless())
}
