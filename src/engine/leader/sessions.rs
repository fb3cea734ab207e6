//! The lifetime of sessions. A session with a lease lives until the lease expires; any other
//! session lives until its client has been silent for the time to live.
//!
//! **A waiter has a short lease.** A dead waiter would otherwise be granted its lock, and keep it
//! for as long as it asked to hold it. So a renewal counts for at most [`WAITER_LEASE`] while the
//! session waits and holds nothing. A grant from the queue renews nothing: the client
//! [confirms](ClientId::confirms_grants) it by a renewal, which finds the lock held and counts in
//! full, before it relies on the lock. A grant in the answer to a call needs no confirmation, as
//! applying the call renews the session.

use std::time::Duration;

use super::abandoned::{has_long_lease, has_shorter_lease_at_gateway};
use super::{Leader, Now};
use crate::config::WAITER_LEASE;
use crate::machine::{Machine, SessionInfo};
use crate::service::{Answer, CallId, Opened, Refusal};
use crate::types::{ClientId, Lease, SessionId, View};

impl<T> Leader<T> {
    /// Starts the timer of a session that was just opened.
    pub(super) fn opened(
        &mut self,
        now: Now,
        machine: &Machine,
        view: View,
        session: SessionId,
        lease: Option<Lease>,
    ) -> Answer {
        debug_assert_eq!(
            machine.session(session).map(|info| info.lease),
            Some(lease),
            "the leader times the lease that the next leader would find in the machine"
        );
        self.begin(now, machine, session);
        let time_to_live = match lease {
            Some(lease) => lease.duration(),
            None => self.last_seen.time_to_live(),
        };
        Answer::Opened(Opened {
            session,
            time_to_live,
            inside: machine.ancestors(session),
            view,
        })
    }

    /// Starts the timer of a session, if it is open.
    pub(super) fn begin(&mut self, now: Now, machine: &Machine, session: SessionId) {
        let info = machine.session(session);
        match info.map(|info| current_lease(machine, session, info)) {
            Some(Some(lease)) => self.leases.begin(session, lease, now),
            Some(None) => self.last_seen.note(session, now),
            None => {}
        }
    }

    /// Renews the lease of a client's session, and refuses if it has expired.
    pub(super) fn renew(
        &mut self,
        now: Now,
        machine: &Machine,
        client: ClientId,
        session: SessionId,
    ) -> Result<(), Refusal> {
        lease_of(machine, client, session)?;
        self.note_seen(now, machine, client, session)
    }

    /// Notes a sign of life from the client of a session. Refuses if the session has expired, and
    /// the command that closes it is not applied yet.
    pub(crate) fn note_seen(
        &mut self,
        now: Now,
        machine: &Machine,
        client: ClientId,
        session: SessionId,
    ) -> Result<(), Refusal> {
        let info = owned_by(machine, client, session)?;
        if has_shorter_lease_at_gateway(info) {
            self.note_wait(now, machine, session);
        }
        let is_known = match current_lease(machine, session, info) {
            Some(lease) => self.leases.renew(session, lease, now),
            None => self.last_seen.note_known(session, now),
        };
        is_known.ok_or(Refusal::NotReady)
    }

    /// Renews a session whose call may have made it a waiter or a holder. Returns false if the call
    /// must not report a grant: the waiter's short lease has expired, which its client cannot know.
    pub(super) fn adjust_lease(&mut self, now: Now, machine: &Machine, id: &CallId) -> bool {
        !owned_by(machine, id.client, id.session).is_ok_and(has_shorter_lease_while_queued)
            || self.note_seen(now, machine, id.client, id.session).is_ok()
    }

    /// Removes a session that was closed, and has its poll answered.
    pub(super) fn forget(&mut self, session: SessionId) {
        self.last_seen.forget(session);
        self.leases.end(session);
        self.waits.end(session);
        self.reported.forget(session);
        self.notify(session);
    }
}

/// The lease of a client's session.
pub(super) fn lease_of(
    machine: &Machine,
    client: ClientId,
    session: SessionId,
) -> Result<Lease, Refusal> {
    let lease = owned_by(machine, client, session)?.lease;
    lease.ok_or(Refusal::NoLease)
}

/// Returns a session, if it belongs to `client`.
pub(super) fn owned_by(
    machine: &Machine,
    client: ClientId,
    session: SessionId,
) -> Result<SessionInfo, Refusal> {
    let info = machine.session(session);
    let info = info.filter(|info| info.client.is_same(client));
    info.ok_or(Refusal::UnknownSession)
}

/// How long a renewal keeps a session alive now; none if the session has no lease.
pub(super) fn current_lease(
    machine: &Machine,
    session: SessionId,
    info: SessionInfo,
) -> Option<Duration> {
    if has_shorter_lease_while_queued(info) && machine.only_waits(session) {
        return Some(WAITER_LEASE);
    }
    info.lease.map(Lease::duration)
}

/// The lease within which a session that sends no keepalives must renew by its next poll. If the
/// session has a shorter lease while it waits, that one applies, because the session may become a
/// waiter while the poll is held.
pub(super) fn lease_for_polls(machine: &Machine, session: SessionId, lease: Lease) -> Lease {
    let is_brief =
        |info| has_shorter_lease_while_queued(info) || has_shorter_lease_at_gateway(info);
    let brief = Lease::new(WAITER_LEASE).ok();
    brief
        .filter(|_| machine.session(session).is_some_and(is_brief))
        .unwrap_or(lease)
}

/// Whether the lease of a session is shorter while it only waits.
fn has_shorter_lease_while_queued(info: SessionInfo) -> bool {
    info.client.confirms_grants() && has_long_lease(info)
}
