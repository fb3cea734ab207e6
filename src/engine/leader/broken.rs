//! Acknowledges broken locks on behalf of the HTTP gateway's clients.
//!
//! A session remembers each broken lock until its client releases that lock, and has room for only
//! a few. A stateless client never sends such a release: it just finds the token missing when it
//! renews. So when a break finds no room, the leader releases the session's broken locks, and has
//! the break retried. The machine cannot do this by itself, because a command in a stored log must
//! keep its effect.

use super::{Leader, Now};
use crate::machine::{Command, Machine};
use crate::service::{Refusal, Resource, Revision};
use crate::types::{LockName, SessionId, Token};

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

    /// Returns the calls that release all broken locks of a session.
    pub(super) fn acknowledge_broken(
        &mut self,
        machine: &Machine,
        session: SessionId,
    ) -> Vec<Command> {
        let Some(info) = machine.session(session) else {
            return Vec::new();
        };
        let broken = machine.notifications(session, Revision(0), 0).broken;
        let release = |acquired| self.in_flight.begin_release(session, info, acquired);
        broken.into_iter().map(release).collect()
    }
}
