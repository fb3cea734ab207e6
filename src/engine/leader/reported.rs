//! The grants of stateless sessions that an acquire may have reported to its client.
//!
//! A candidate whose job is done must give up the grant that it has waited for. But its request may
//! be a late copy, and the session may by now run another key under that grant. Only the leader
//! sees the requests of all gateways, so it tells the two cases apart.
//!
//! A renewal's list of tokens does not count. It lets no job begin, and a client that renews while
//! it waits relies on its acquire to free the lock of a job that is done.
//!
//! Nothing here is replicated: a new leader counts every grant as reported.

use std::collections::BTreeMap;

use super::retentions::grant;
use crate::machine::Machine;
use crate::service::{CallId, Holding, HoldingState, SessionEntry};
use crate::types::{Seq, SessionId, Token};

/// Which requests may report a grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reporter {
    /// Only the one whose acquire was granted at once.
    Acquirer,
    Any,
}

/// The grants that may have been reported.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ReportedGrants {
    /// The grants up to this token were made under earlier leaders.
    inherited: Token,
    /// The later grants of each session, by the calls that acquired them.
    sessions: BTreeMap<SessionId, BTreeMap<Seq, Reporter>>,
}

impl ReportedGrants {
    pub(super) fn new(machine: &Machine) -> Self {
        Self {
            inherited: machine.highest_token(),
            sessions: BTreeMap::new(),
        }
    }

    /// Notes that the acquire `id` was applied. Its answer has the token of an immediate grant.
    pub(super) fn note_acquire(&mut self, machine: &Machine, id: &CallId) {
        if grant(machine, id, id.seq).is_some() {
            let grants = self.sessions.entry(id.session).or_default();
            grants.entry(id.seq).or_insert(Reporter::Acquirer);
        }
    }

    /// Notes that a read has confirmed the grant of the call `acquired`.
    fn note_read(&mut self, session: SessionId, acquired: Seq) {
        let grants = self.sessions.entry(session).or_default();
        grants.insert(acquired, Reporter::Any);
    }

    pub(super) fn note_holdings<'a>(
        &mut self,
        session: SessionId,
        holdings: impl IntoIterator<Item = &'a Holding>,
    ) {
        for holding in holdings {
            if matches!(holding.state, HoldingState::Held { .. }) {
                self.note_read(session, holding.acquired);
            }
        }
    }

    /// Notes that the release `id` was applied. It has had no effect if its number was taken.
    pub(super) fn note_release(&mut self, machine: &Machine, id: &CallId, acquired: Seq) {
        if grant(machine, id, acquired).is_none()
            && let Some(grants) = self.sessions.get_mut(&id.session)
        {
            grants.remove(&acquired);
            if grants.is_empty() {
                self.forget(id.session);
            }
        }
    }

    pub(super) fn forget(&mut self, session: SessionId) {
        self.sessions.remove(&session);
    }

    /// Whether no other request can report a grant to `entry`. `is_own` says that this request has
    /// made its call.
    pub(super) fn may_decline(
        &self,
        session: SessionId,
        entry: SessionEntry,
        is_own: bool,
    ) -> bool {
        if entry.token.is_some_and(|it| it <= self.inherited) {
            return false;
        }
        let acquired = entry.acquired;
        match self.sessions.get(&session).and_then(|it| it.get(&acquired)) {
            None => true,
            Some(Reporter::Acquirer) => is_own,
            Some(Reporter::Any) => false,
        }
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.sessions.is_empty()
    }

    /// Exploration has no stateless sessions.
    #[cfg(test)]
    pub(super) const fn canonicalize(&mut self) {
        self.inherited = Token(0);
    }
}
