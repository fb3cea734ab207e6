//! Acknowledges broken locks on behalf of the HTTP gateway's clients.
//!
//! A session remembers each broken lock until its client releases that lock, and has room for only
//! a few. A stateless client never sends such a release: it just finds the token missing when it
//! renews. So when a break finds no room, the leader releases the session's broken locks, and has
//! the break retried. The machine cannot do this by itself, because a command in a stored log must
//! keep its effect.

use super::{Leader, Now};
use crate::machine::{Command, Machine};
use crate::service::{CallId, Refusal, Resource, Revision};
use crate::types::{LockName, Seq, SessionId, Token};

impl<T> Leader<T> {
    /// Returns the refusal of a break for which the holder's session had no room.
    pub(super) fn refuse_break(
        &mut self,
        now: Now,
        machine: &Machine,
        name: &LockName,
        token: Token,
    ) -> Refusal {
        let session = machine.holder(name, token).map(|holder| holder.session);
        match session.and_then(|session| Some((session, machine.session(session)?))) {
            Some((session, info)) if info.client.is_stateless() => {
                self.unacknowledged = Some((now, session));
                Refusal::NotReady
            }
            _ => Refusal::Overloaded(Resource::Broken),
        }
    }
}

/// Returns the calls that release all broken locks of a session. If one loses its number to a call
/// of the client, that lock is left for the next time.
pub(super) fn acknowledgements(machine: &Machine, session: SessionId) -> Vec<Command> {
    let Some(info) = machine.session(session) else {
        return Vec::new();
    };
    let release = |(acquired, seq): (Seq, Seq)| {
        let id = CallId {
            client: info.client,
            session,
            seq,
            first_incomplete: seq,
        };
        Command::Release { id, acquired }
    };
    let broken = machine.notifications(session, Revision(0), 0).broken;
    let numbers = (info.next_seq.0..u64::MAX).map(Seq);
    broken.into_iter().zip(numbers).map(release).collect()
}
