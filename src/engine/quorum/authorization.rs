//! Decides which servers a member trusts.
//!
//! A member trusts the hosts of the members in its own log. But a new member has no log, and a
//! member that was down has a stale log, so either may not know the leader that would bring it up
//! to date. Until it has caught up, a member therefore trusts more servers *provisionally*: those
//! named by its configuration, by an administrator, or by a trusted member with a newer membership.
//! A server can name itself only if it is an administrator, which without an access policy every
//! server is.

use std::collections::BTreeMap;
use std::mem::{replace, take};

use tokio::sync::watch;

use super::Shared;
use crate::engine::Dialer;
use crate::transport::Addr;
use crate::types::MemberId;

/// The servers that a member trusts besides those in its log.
#[derive(Debug)]
pub(super) struct ProvisionalTrust {
    /// Whether the member started without a log. If not, an empty membership is just not loaded
    /// yet.
    started_empty: bool,
    servers: watch::Sender<TrustedServers>,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct TrustedServers {
    configured: Vec<Addr>,
    members: BTreeMap<MemberId, Addr>,
    /// Whether any server that is an administrator may replicate to this member.
    admin_servers: bool,
}

impl ProvisionalTrust {
    /// `configured` counts only without a log, as it may list members that were removed since.
    pub(super) fn new(started_empty: bool, configured: &[Addr]) -> Self {
        let configured = if started_empty { configured } else { &[] };
        Self {
            started_empty,
            servers: watch::Sender::new(TrustedServers {
                configured: configured.to_vec(),
                ..TrustedServers::default()
            }),
        }
    }

    /// Trusts `members` until this member is up to date.
    pub(super) fn add(&self, members: BTreeMap<MemberId, Addr>) {
        self.servers.send_modify(|it| it.members.extend(members));
    }

    /// Notes that this member has no leader, perhaps because its log does not list the leader.
    pub(super) fn note_leaderless(&self) {
        self.servers
            .send_if_modified(|it| !replace(&mut it.admin_servers, true));
    }

    pub(super) fn members(&self) -> BTreeMap<MemberId, Addr> {
        self.servers.borrow().members.clone()
    }

    /// Trusts only the log from now on.
    pub(super) fn clear(&self) {
        self.servers
            .send_if_modified(|it| take(it) != TrustedServers::default());
    }
}

impl Shared {
    /// Waits until the membership has been read from the log, if there is one.
    pub(super) async fn membership_loaded(&self) {
        if !self.provisional.started_empty {
            let mut raft_state = self.raft_state.clone();
            // The wait fails only if the member is stopping.
            let _ = raft_state
                .wait_for(|it| !it.membership.members.is_empty())
                .await;
        }
    }

    /// The members in the log, at their current addresses. Without a log, the initial members.
    pub(super) fn known_members(&self) -> BTreeMap<MemberId, Addr> {
        let listed = self.raft_state.borrow().membership.members.clone();
        if listed.is_empty() && self.provisional.started_empty {
            let bootstrap = self.identity.borrow().clone().and_then(|it| it.bootstrap);
            return bootstrap.map_or_default(|it| it.members);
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
        let servers = self.provisional.servers.borrow();
        let servers = servers.members.values().chain(&servers.configured);
        dialer.speaks_for(known.chain(servers.cloned()))
    }

    pub(super) fn may_administer(&self, dialer: &Dialer) -> bool {
        dialer.is_admin || self.trusts_host(dialer)
    }

    /// Whether `dialer` may make consensus calls as the member `from`.
    pub(super) fn may_replicate(&self, dialer: &Dialer, from: MemberId) -> bool {
        let Some(known) = self.known_members().remove(&from) else {
            let admits_admins = self.provisional.servers.borrow().admin_servers;
            // An unknown member is trusted by its host, because a server that replaces another on
            // the same host has a new id.
            return self.trusts_host(dialer) || (admits_admins && dialer.is_admin_server());
        };
        let moved = self.provisional.members().remove(&from);
        dialer.speaks_for(moved.into_iter().chain([known]))
    }

    /// Notes that `dialer` has sent entries as the leader `from`. Provisional trust ends once the
    /// log lists both that leader and this member.
    pub(super) fn note_replication(&self, dialer: &Dialer, from: MemberId) {
        let has_any = *self.provisional.servers.borrow() != TrustedServers::default();
        if has_any && self.lists(self.me) && dialer.speaks_for(self.addresses.of(from)) {
            self.provisional.clear();
        }
    }

    /// Waits until the member `from` is removed, or `dialer` may no longer speak for it.
    pub(super) async fn trust_revoked(&self, dialer: &Dialer, from: MemberId) {
        let mut was_listed = false;
        self.while_trusted(|| {
            let is_listed = self.lists(from);
            was_listed |= is_listed;
            is_listed == was_listed && self.may_replicate(dialer, from)
        })
        .await;
    }

    /// Waits until `is_trusted` returns false. Checks whenever the trusted servers may change.
    pub(super) async fn while_trusted(&self, mut is_trusted: impl FnMut() -> bool) {
        let mut raft_state = self.raft_state.clone();
        let mut servers = self.provisional.servers.subscribe();
        while is_trusted() {
            tokio::select! {
                biased;
                Ok(()) = raft_state.changed() => {}
                // `changed` cannot fail here, because `self` owns the sender.
                _ = servers.changed() => {}
            }
        }
    }
}

#[cfg(test)]
mod tests;
