//! Applies the access policy of a server to its clients.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::iter::repeat;
use std::sync::{Arc, Mutex};

use tokio::sync::watch;

use super::policy::{Credential, Identity, Policy};
use super::tenant::Tenant;
use crate::config::Quotas;
use crate::engine::{Engine, Usage};
use crate::poison::locked;
use crate::service::{AccessStatus, Denial, Refusal, Request, Resource};
use crate::types::{Digest, IdentityHash};

/// The access policy of a server, which can be replaced while it runs. Cheap to clone: clones share
/// it.
#[derive(Debug, Clone)]
pub struct Access {
    policy: watch::Sender<Arc<Policy>>,
    /// By the name of their identity. All clients that the policy does not know are one tenant.
    tenants: Arc<Mutex<BTreeMap<Option<String>, Arc<Tenant>>>>,
}

impl Access {
    /// Begins with `policy`.
    #[must_use]
    pub fn new(policy: Policy) -> Self {
        Self {
            policy: watch::Sender::new(Arc::new(policy)),
            tenants: Arc::default(),
        }
    }

    /// The same policy for another server, which counts its clients by itself.
    #[must_use]
    pub fn for_another_server(&self) -> Self {
        Self {
            policy: self.policy.clone(),
            tenants: Arc::default(),
        }
    }

    /// Replaces the policy. Returns whether the new policy differs from the old one.
    ///
    /// The connections of clients that may do more or less than before are closed, and their next
    /// ones have the new rights. New quotas close none, as holders may need them to renew.
    #[must_use]
    pub fn replace(&self, policy: Policy) -> bool {
        self.policy.send_if_modified(|current| {
            let has_changed = current.digest() != policy.digest();
            *current = Arc::new(policy);
            has_changed
        })
    }

    /// The digest of the policy.
    #[must_use]
    pub fn digest(&self) -> Digest {
        self.policy.borrow().digest()
    }

    /// Gives an engine the quotas of the policy whenever they change.
    pub(super) async fn keep_quotas(self, engine: Engine) -> Infallible {
        let mut policy = self.policy.subscribe();
        loop {
            let quotas = policy.borrow_and_update().quotas();
            engine.set_quotas(quotas).await;
            // `changed` cannot fail, because `self` owns the sender of the channel.
            let _ = policy.changed().await;
        }
    }

    /// What the clients of each identity use, and what they may use.
    pub(super) async fn usage(&self, engine: &Engine) -> Vec<IdentityUsage> {
        let policy = self.policy.borrow().clone();
        let identities = policy.identities();
        let hashes = identities.keys().map(|name| IdentityHash::of(name));
        // The engine returns an empty list while this server has no state.
        let used = engine.usage(hashes.collect()).await;
        let used = used.into_iter().chain(repeat(Usage::default()));
        let tenants = locked(&self.tenants);
        let usage = |((name, quotas), usage): ((&str, Quotas), Usage)| {
            let name = name.to_owned();
            let tenant = tenants.get(&Some(name.clone()));
            IdentityUsage {
                name,
                connections: tenant.map_or(0, |tenant| tenant.connected()),
                sessions: usage.sessions,
                locks: usage.locks,
                quotas,
            }
        };
        identities.into_iter().zip(used).map(usage).collect()
    }

    /// Identifies a client by its credentials.
    pub(super) fn caller(&self, credentials: Vec<Credential>) -> Caller {
        let identity = self.policy.borrow().identify(&credentials);
        let name = identity.as_ref().map(|it| it.name.clone());
        let mut tenants = locked(&self.tenants);
        Caller {
            tenant: tenants.entry(name).or_default().clone(),
            identity,
            credentials,
            access: self.clone(),
            is_prepaid: false,
        }
    }
}

/// What all clients of an identity use, and what they may use.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct IdentityUsage {
    /// The name of the identity.
    pub name: String,
    /// Their connections to this server.
    pub connections: usize,
    /// Their sessions in the whole cluster.
    pub sessions: u64,
    /// The locks that they hold and wait for.
    pub locks: u64,
    /// What the policy allows them.
    pub quotas: Quotas,
}

/// A client, as the policy sees it while its connection lasts.
#[derive(Debug, Clone)]
pub(super) struct Caller {
    access: Access,
    credentials: Vec<Credential>,
    /// None if the policy does not know it. Its quotas may be outdated: see [`Self::quotas`].
    pub(super) identity: Option<Arc<Identity>>,
    /// All clients of its identity.
    pub(super) tenant: Arc<Tenant>,
    /// Whether its requests are steps of a gateway request that has already been counted against
    /// the quota of calls.
    pub(super) is_prepaid: bool,
}

impl Caller {
    /// Allows or refuses a request. Restricts a listing to what the client may see.
    pub(super) fn check(&self, request: &mut Request) -> Result<(), Refusal> {
        let identity = self.identity.as_ref().ok_or(Denial::Unknown)?;
        identity.check(request)?;
        if self.is_prepaid {
            return Ok(());
        }
        let admitted = self.tenant.admit(request, self.quotas());
        admitted.map_err(|quota| Refusal::Overloaded(Resource::Quota(quota)))
    }

    /// Its quotas under the current policy.
    pub(super) fn quotas(&self) -> Quotas {
        let identity = self.access.policy.borrow().identify(&self.credentials);
        identity.map_or_default(|it| it.quotas)
    }

    /// The name of its identity, if the policy knows it.
    pub(super) fn name(&self) -> Option<&str> {
        Some(&self.identity.as_ref()?.name)
    }

    /// The client's credentials, as text.
    pub(super) fn credentials(&self) -> String {
        let credentials: Vec<_> = self.credentials.iter().map(ToString::to_string).collect();
        credentials.join(", ")
    }

    pub(super) fn is_admin(&self) -> bool {
        self.identity.as_ref().is_some_and(|it| it.is_admin)
    }

    pub(super) fn status(&self) -> AccessStatus {
        let identity = self.name().map(str::to_owned);
        AccessStatus::new(identity, self.access.digest())
    }

    /// Waits until the policy gives the client another identity, or other rights.
    pub(super) async fn changes(self: Arc<Self>) {
        let mut policy = self.access.policy.subscribe();
        let is_other = |policy: &Arc<Policy>| {
            let identity = policy.identify(&self.credentials);
            identity.as_deref().map(Identity::rights)
                != self.identity.as_deref().map(Identity::rights)
        };
        // `wait_for` cannot fail, because `self` keeps the sender of the channel alive.
        let _ = policy.wait_for(is_other).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_is_denied_a_lot_hides_nobody_else_in_the_log() {
        let identity = |name: &str| {
            let identity = Identity::new(name.to_owned(), [], false);
            (identity, vec![Credential::name(name)])
        };
        let policy = Policy::new([identity("noisy"), identity("quiet")]);
        let access = Access::new(policy.expect("a policy"));
        let is_logged = |client: &str, lock: &str| {
            let caller = access.caller(vec![Credential::name(client)]);
            caller.tenant.denials.pass(lock).is_some()
        };
        let logged = (0..1_000).filter(|lock| is_logged("noisy", &lock.to_string()));
        assert!(logged.count() < 100);
        assert!(is_logged("quiet", "a") && !is_logged("quiet", "a"));
        assert!(is_logged("stranger", "a"));
    }
}
