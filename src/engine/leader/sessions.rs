//! The lifetime of sessions. A session with a lease lives until the lease expires; any other
//! session lives until its client has been silent for the time to live.

use super::{Leader, Now};
use crate::machine::Machine;
use crate::service::{Answer, Opened, Refusal};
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
        self.begin(now, session, lease);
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

    /// Starts the timer of a session.
    pub(super) fn begin(&mut self, now: Now, session: SessionId, lease: Option<Lease>) {
        match lease {
            Some(lease) => self.leases.begin(session, lease, now),
            None => self.last_seen.note(session, now),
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
        self.note_seen(session, now)
    }

    /// Notes a sign of life from the client of a session. Refuses if the session has expired, and
    /// the command that closes it is not applied yet.
    pub(super) fn note_seen(&mut self, session: SessionId, now: Now) -> Result<(), Refusal> {
        let is_known = self.last_seen.note_known(session, now) || self.leases.renew(session, now);
        is_known.then_some(()).ok_or(Refusal::NotReady)
    }

    /// Removes a session that was closed, and has its poll answered.
    pub(super) fn forget(&mut self, session: SessionId) {
        self.last_seen.forget(session);
        self.leases.end(session);
        self.notify(session);
    }
}

/// The lease of a client's session.
pub(super) fn lease_of(
    machine: &Machine,
    client: ClientId,
    session: SessionId,
) -> Result<Lease, Refusal> {
    let info = machine.session(session);
    let info = info.filter(|info| info.client.is_same(client));
    let lease = info.ok_or(Refusal::UnknownSession)?.lease;
    lease.ok_or(Refusal::NoLease)
}
