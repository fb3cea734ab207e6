//! Predicts whom the commands that are proposed, but not applied yet, may grant a lock.
//!
//! A leader withdraws a waiter by a `Release`, which would also free a grant. In a cluster, earlier
//! commands are applied between that decision and the release. If they granted the lock, its holder
//! could learn of a grant that the release then takes away.
//!
//! So the prediction errs in one direction only: it assumes that each such command has its effect.
//! If fewer entries leave a lock, no further waiter is granted it. Entries that join are behind the
//! waiter, and do not matter.

use std::collections::BTreeSet;

use super::queue_entry::QueueEntry;
use super::{Command, Machine};
use crate::service::Verb;
use crate::types::{LockName, OpNumber, Seq, SessionId, Token};

/// The holders and waiters that some commands may remove.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Departures(BTreeSet<Departure>);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Departure {
    Entry(SessionId, Seq),
    Session(SessionId),
    Grant(Token),
    Unowned(LockName),
}

impl Departures {
    pub(crate) fn of<'a>(commands: impl Iterator<Item = &'a Command>) -> Self {
        let mut departures = Self::default();
        for command in commands {
            departures.note(command);
        }
        departures
    }

    /// Adds what `command` may remove.
    pub(crate) fn note(&mut self, command: &Command) {
        self.0.insert(match command {
            Command::Release { id, acquired, .. } => Departure::Entry(id.session, *acquired),
            Command::CloseSession { session, .. } | Command::Expire { session, .. } => {
                Departure::Session(*session)
            }
            Command::Break { token, .. } | Command::Elapse { token, .. } => {
                Departure::Grant(*token)
            }
            Command::Call {
                verb: Verb::Unlock,
                name,
                ..
            } => Departure::Unowned(name.clone()),
            Command::Call {
                verb: Verb::Lock, ..
            }
            | Command::OpenSession { .. }
            | Command::Acquire { .. }
            | Command::AcquireWith { .. }
            | Command::Retain { .. }
            | Command::SetValue { .. }
            | Command::Clock { .. }
            | Command::Tick { .. }
            | Command::RaiseTokens { .. } => return,
        });
    }

    fn include(&self, QueueEntry { request, grant }: QueueEntry) -> bool {
        self.0
            .contains(&Departure::Entry(request.session, request.seq))
            || self.0.contains(&Departure::Session(request.session))
            || grant.is_some_and(|grant| self.0.contains(&Departure::Grant(grant.token)))
    }
}

impl Machine {
    /// Whether the call `acquired` waits for its lock, but may have it after the `departures`.
    pub(crate) fn may_be_granted(
        &self,
        session: SessionId,
        acquired: Seq,
        departures: &Departures,
    ) -> bool {
        let Some(own) = self.sessions.find(session, acquired) else {
            return false;
        };
        let Some(lock) = self.locks.owned(&own.name) else {
            return false;
        };
        let Some(QueueEntry {
            request,
            grant: None,
        }) = lock.entry(own.ordinal)
        else {
            return false;
        };
        let may_be_unlocked = departures.0.contains(&Departure::Unowned(own.name.clone()));
        if departures.0.is_empty() || (lock.unowned.is_some() && !may_be_unlocked) {
            return false;
        }
        // A waiter has its grant when it fits into the lock with all that stay ahead of it.
        let mut weight = u64::from(request.weight.get());
        let mut most = request.mode.most_holders();
        let ahead = lock
            .entries(OpNumber(0))
            .take_while(|(ordinal, _)| *ordinal < own.ordinal);
        for (_, entry) in ahead.filter(|(_, entry)| !departures.include(*entry)) {
            weight += u64::from(entry.request.weight.get());
            most = most.min(entry.request.mode.most_holders());
            if weight > u64::from(most) {
                return false;
            }
        }
        true
    }
}
