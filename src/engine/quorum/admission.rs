//! Which servers a member trusts.
//!
//! It trusts the hosts of the members in its own log. But a new member has no log, and one that
//! slept has an old one, so either may not know the leader that would bring it up to date. Until
//! that has happened, it also trusts the servers that were *introduced* to it: by its
//! configuration, by an administrator, or by a trusted member with a newer membership. A server
//! can introduce itself only if it is an administrator, as all are without an access policy.

use std::collections::BTreeMap;
use std::mem::{replace, take};

use tokio::sync::watch;

use super::Shared;
use crate::engine::Dialer;
use crate::transport::Addr;
use crate::types::MemberId;

/// What a member trusts besides its log.
#[derive(Debug)]
pub(super) struct Admission {
    /// Whether it started without a log. If not, an empty membership is only not loaded yet.
    started_empty: bool,
    introduced: watch::Sender<Introduced>,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Introduced {
    configured: Vec<Addr>,
    members: BTreeMap<MemberId, Addr>,
    /// Whether servers that are administrators need no other introduction.
    admin_servers: bool,
}

impl Admission {
    /// `configured` counts only without a log, as it may list members that were removed since.
    pub(super) fn new(started_empty: bool, configured: &[Addr]) -> Self {
        let configured = if started_empty { configured } else { &[] };
        Self {
            started_empty,
            introduced: watch::Sender::new(Introduced {
                configured: configured.to_vec(),
                ..Introduced::default()
            }),
        }
    }

    /// Trusts `members` until this member is up to date.
    pub(super) fn introduce(&self, members: BTreeMap<MemberId, Addr>) {
        self.introduced.send_modify(|it| it.members.extend(members));
    }

    /// Notes that this member has no leader, perhaps because it does not know it.
    pub(super) fn note_leaderless(&self) {
        self.introduced
            .send_if_modified(|it| !replace(&mut it.admin_servers, true));
    }

    pub(super) fn introduced(&self) -> BTreeMap<MemberId, Addr> {
        self.introduced.borrow().members.clone()
    }

    /// Trusts only the log from now on.
    pub(super) fn forget_introductions(&self) {
        self.introduced
            .send_if_modified(|it| take(it) != Introduced::default());
    }
}

impl Shared {
    /// Waits until the membership has been read from the log, if there is one.
    pub(super) async fn membership_loaded(&self) {
        if !self.admission.started_empty {
            let mut raft_state = self.raft_state.clone();
            // It fails only if the member is stopping.
            let _ = raft_state
                .wait_for(|it| !it.membership.members.is_empty())
                .await;
        }
    }

    /// The members in the log, at their current addresses. Without a log, the initial members.
    pub(super) fn known_members(&self) -> BTreeMap<MemberId, Addr> {
        let listed = self.raft_state.borrow().membership.members.clone();
        if listed.is_empty() && self.admission.started_empty {
            let founding = self.belonging.borrow().clone().and_then(|it| it.founding);
            return founding.map(|it| it.members).unwrap_or_default();
        }
        let located = |id| Some((id, self.addresses.of(id)?));
        listed.into_keys().filter_map(located).collect()
    }

    /// Whether the log has `member`.
    pub(super) fn lists(&self, member: MemberId) -> bool {
        self.raft_state
            .borrow()
            .membership
            .members
            .contains_key(&member)
    }

    /// Whether `dialer` speaks for the host of any trusted server.
    fn trusts_host(&self, dialer: &Dialer) -> bool {
        let known = self.known_members().into_values();
        let introduced = self.admission.introduced.borrow();
        let introduced = introduced.members.values().chain(&introduced.configured);
        dialer.speaks_for(known.chain(introduced.cloned()))
    }

    pub(super) fn may_administer(&self, dialer: &Dialer) -> bool {
        dialer.is_admin || self.trusts_host(dialer)
    }

    /// Whether `dialer` may make consensus calls as the member `from`.
    pub(super) fn may_replicate(&self, dialer: &Dialer, from: MemberId) -> bool {
        let Some(known) = self.known_members().remove(&from) else {
            let admits_admins = self.admission.introduced.borrow().admin_servers;
            // A server that replaces another on the same host has a new id.
            return self.trusts_host(dialer) || (admits_admins && dialer.is_admin_server());
        };
        let moved = self.admission.introduced().remove(&from);
        dialer.speaks_for(moved.into_iter().chain([known]))
    }

    /// Notes that `dialer` has sent entries as the leader `from`. Once the log has both that leader
    /// and this member, introductions are no longer needed.
    pub(super) fn note_replication(&self, dialer: &Dialer, from: MemberId) {
        let has_any = *self.admission.introduced.borrow() != Introduced::default();
        if has_any && self.lists(self.me) && dialer.speaks_for(self.addresses.of(from)) {
            self.admission.forget_introductions();
        }
    }

    /// Waits until the member `from` is removed, or `dialer` may no longer speak for it.
    pub(super) async fn member_dismissed(&self, dialer: &Dialer, from: MemberId) {
        let mut was_listed = false;
        self.while_trusted(|| {
            let is_listed = self.lists(from);
            was_listed |= is_listed;
            is_listed == was_listed && self.may_replicate(dialer, from)
        })
        .await;
    }

    /// Waits until `is_trusted` is false. Asks it whenever the trusted servers may have changed.
    pub(super) async fn while_trusted(&self, mut is_trusted: impl FnMut() -> bool) {
        let mut raft_state = self.raft_state.clone();
        let mut introduced = self.admission.introduced.subscribe();
        while is_trusted() {
            tokio::select! {
                biased;
                Ok(()) = raft_state.changed() => {}
                // Its sender is in `self`.
                _ = introduced.changed() => {}
            }
        }
    }
}

#[cfg(test)]
mod tests;
