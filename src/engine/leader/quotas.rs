//! Quotas: the leader refuses a command that would exceed the quota of the client's identity, or
//! the limit of its session.
//!
//! As with [`Limits`](crate::config::Limits), the leader decides when it plans the command. The
//! machine counts each identity's usage, so a new leader continues with the same numbers.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use crate::config::{MAX_SESSION_ENTRIES, Quotas};
use crate::machine::{Command, Machine};
use crate::service::{Quota, Verb};
use crate::types::IdentityHash;

/// The quotas of each identity that has any.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct QuotaTable(BTreeMap<IdentityHash, Quotas>);

/// The combined usage of all clients of an identity.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    /// Their open sessions.
    pub sessions: u64,
    /// The locks that they hold and wait for.
    pub locks: u64,
}

impl Usage {
    pub(crate) fn of(identity: IdentityHash, machine: &Machine) -> Self {
        Self {
            sessions: machine.sessions_of(identity),
            locks: machine.locks_of(identity),
        }
    }
}

impl FromIterator<(IdentityHash, Quotas)> for QuotaTable {
    fn from_iter<I: IntoIterator<Item = (IdentityHash, Quotas)>>(quotas: I) -> Self {
        Self(quotas.into_iter().collect())
    }
}

impl QuotaTable {
    /// Returns the quota that a command would exceed. `is_record` tells whether the command may use
    /// the [reserve for records](super::record_reserve).
    pub(super) fn exceeded(
        &self,
        machine: &Machine,
        command: &Command,
        is_record: impl FnOnce() -> bool,
    ) -> Option<Quota> {
        if self.0.is_empty() {
            return None;
        }
        let is_used_up = |quota: &NonZeroU32, used: u64| used >= u64::from(quota.get());
        match command {
            Command::OpenSession { client, .. } => {
                let identity = client.identity()?;
                let quota = self.0.get(&identity)?.sessions;
                let quota = quota.filter(|it| is_used_up(it, machine.sessions_of(identity)));
                quota.map(Quota::Sessions)
            }
            Command::Call { verb, name, .. } if *verb == Verb::Unlock || machine.is_held(name) => {
                None
            }
            Command::Call { id, .. }
            | Command::Acquire { id, .. }
            | Command::AcquireWith { id, .. } => {
                let identity = id.client.identity()?;
                let quota = self.0.get(&identity)?.locks?;
                let used = machine.locks_of(identity);
                // The reserve is as large as the quota, because each lock within the quota may
                // belong to a job, and each job needs one record.
                let has_reserve = used < 2 * u64::from(quota.get());
                let has_room = !is_used_up(&quota, used) || (has_reserve && is_record());
                (!has_room).then_some(Quota::Locks(quota))
            }
            Command::Release { .. }
            | Command::Retain { .. }
            | Command::SetValue { .. }
            | Command::Break { .. }
            | Command::CloseSession { .. }
            | Command::Expire { .. }
            | Command::Elapse { .. }
            | Command::Clock { .. }
            | Command::Tick { .. }
            | Command::RaiseTokens { .. } => None,
        }
    }
}

/// Returns the limit of a session's queue entries, if a command would exceed it. `is_record` is as
/// for [`QuotaTable::exceeded`].
pub(super) fn exceeded_by_session(
    machine: &Machine,
    command: &Command,
    is_record: impl FnOnce() -> bool,
) -> Option<Quota> {
    let (Command::Acquire { id, .. } | Command::AcquireWith { id, .. }) = command else {
        return None;
    };
    let is_full = machine.queue_entries_of(id.session) >= MAX_SESSION_ENTRIES.get() as usize;
    (is_full && !is_record()).then_some(Quota::Locks(MAX_SESSION_ENTRIES))
}
