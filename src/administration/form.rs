//! Initializes a cluster.
//!
//! Each initial member durably stores the same [`BootstrapConfig`], and accepts no other
//! afterwards. When all have stored it, one of them starts consensus. Every caller visits the
//! members in the order of their ids, so the member with the lowest id decides between concurrent
//! callers: a caller that loses there has stored nothing yet, and continues with the winner's
//! configuration.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use tarpc::client::RpcError;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use super::client::{Client, ReachError, check_advertised, describe};
use super::{BootstrapConfig, Description, Refused};
use crate::rpc::{DialError, Rejection, without_deadline};
use crate::transport::{Addr, Network};
use crate::types::{ClusterId, MemberId};

/// The timeout of [`form`]. 15 s: about ten round trips, and a sync at each server.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(15);

/// Why no cluster was formed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FormError {
    /// A server did not respond. Nothing was changed.
    #[error("cannot reach the server at {address}: {why}; nothing was changed")]
    Unreachable {
        /// The server.
        address: Addr,
        /// What happened.
        why: String,
    },
    /// A server stopped responding. The cluster may have been initialized.
    #[error("the outcome is unknown: {address}: {why}; it is safe to repeat the command")]
    Interrupted {
        /// The server.
        address: Addr,
        /// What happened.
        why: String,
    },
    /// Two addresses lead to the same server.
    #[error("{one} and {other} are the same server")]
    SameServer {
        /// The one address.
        one: Addr,
        /// The other address.
        other: Addr,
    },
    /// The only address may be a load balancer, behind which each server would become a cluster.
    #[error(
        "a new cluster must list every member; for a cluster of one, list the server's advertised \
         address, {0}; nothing was changed"
    )]
    Indirect(Addr),
    /// A server belongs to a cluster already. Nothing was changed.
    #[error(
        "the server at {address} already belongs to cluster {cluster}; nothing was changed. If its \
         members have moved, list only those that still have their data. Add other servers with \
         `lockc members add`. A new cluster needs an empty data directory for each server"
    )]
    Belongs {
        /// The server.
        address: Addr,
        /// Its cluster.
        cluster: ClusterId,
    },
    /// A server does not let this client create clusters. Nothing was changed.
    #[error("access denied by the server at {address}: {why}; nothing was changed")]
    Denied {
        /// The server.
        address: Addr,
        /// Its reason.
        why: Rejection,
    },
    /// A server refused.
    #[error(transparent)]
    Refused(#[from] Refused),
}

/// Makes the servers at `addresses` a cluster, with a default timeout. See [`Survey::form`].
///
/// # Errors
///
/// [`FormError`].
///
/// # Cancel safety
///
/// Safe: the next call completes it.
pub async fn form(network: &Arc<dyn Network>, addresses: &[Addr]) -> Result<ClusterId, FormError> {
    Survey::of(network, addresses, DEFAULT_TIMEOUT)
        .await?
        .form()
        .await
}

/// The servers of a list, which have all responded.
#[derive(Debug)]
pub struct Survey {
    servers: Vec<(Client, Description)>,
    deadline: Instant,
}

impl Survey {
    /// Asks each server what it is. `timeout` covers [`Self::form`] too.
    ///
    /// # Errors
    ///
    /// [`FormError`] if one cannot be reached, or is listed twice.
    ///
    /// # Cancel safety
    ///
    /// Safe: it changes nothing.
    pub async fn of(
        network: &Arc<dyn Network>,
        addresses: &[Addr],
        timeout: Duration,
    ) -> Result<Self, FormError> {
        let deadline = Instant::now() + timeout;
        let servers = try_join_all(addresses.iter().map(|it| ask(network, it, deadline))).await?;
        if let ([address], [(_, it)]) = (addresses, servers.as_slice())
            && it.cluster.is_none()
            && it.address != *address
        {
            return Err(FormError::Indirect(it.address.clone()));
        }
        let mut seen = BTreeMap::new();
        for (one, (_, it)) in addresses.iter().zip(&servers) {
            if let Some(other) = seen.insert(it.member, one) {
                let one = one.clone();
                let other = other.clone();
                return Err(FormError::SameServer { one, other });
            }
        }
        Ok(Self { servers, deadline })
    }

    /// Whether none of the servers belongs to a cluster.
    #[must_use]
    pub fn is_new(&self) -> bool {
        self.descriptions().all(|it| it.cluster.is_none())
    }

    pub(crate) fn includes(&self, member: MemberId) -> bool {
        self.descriptions().any(|it| it.member == member)
    }

    /// Makes the servers the initial members of a new cluster. It can be repeated, and called by
    /// several at once. If the cluster exists, it tells the members where the others are.
    ///
    /// # Errors
    ///
    /// [`FormError`].
    ///
    /// # Cancel safety
    ///
    /// Safe: the next call completes it.
    pub async fn form(mut self) -> Result<ClusterId, FormError> {
        let config = match self.store_config().await {
            Err(FormError::Refused(Refused::BelongsElsewhere { .. })) => {
                self.refresh().await?;
                self.store_config().await?
            }
            stored => stored?,
        };
        let members = self.servers.iter().filter(|(_, it)| it.cluster.is_some());
        let met = members
            .map(|(client, it)| self.call(it, client.meet(without_deadline(), self.addresses())));
        try_join_all(met.collect::<Vec<_>>()).await?;
        let is_initial = |it: &Description| config.members.contains_key(&it.member);
        if let Some((client, it)) = self.servers.iter().find(|(_, it)| is_initial(it)) {
            self.call(it, client.begin(without_deadline())).await??;
        }
        Ok(config.cluster)
    }

    async fn refresh(&mut self) -> Result<(), FormError> {
        for index in 0..self.servers.len() {
            let (client, it) = &self.servers[index];
            self.servers[index].1 = self.call(it, client.describe(without_deadline())).await?;
        }
        Ok(())
    }

    /// Stores the bootstrap configuration at each server that has no cluster.
    async fn store_config(&self) -> Result<BootstrapConfig, FormError> {
        let config = self.bootstrap_config()?;
        let mut new: Vec<_> = self
            .servers
            .iter()
            .filter(|(_, it)| it.cluster.is_none())
            .collect();
        new.sort_by_key(|(_, it)| it.member);
        for (client, it) in new {
            self.call(it, client.found(without_deadline(), config.clone()))
                .await??;
        }
        Ok(config)
    }

    /// The bootstrap configuration that a server has stored, or else a new configuration. Storing
    /// it is permanent, so all servers must fit it before any stores it.
    fn bootstrap_config(&self) -> Result<BootstrapConfig, FormError> {
        let stored = self.descriptions().find_map(|it| it.bootstrap.clone());
        // If all initial members of a cluster have been replaced, no server has a bootstrap
        // configuration. The id of the cluster that all servers belong to is then reused.
        let clusters = self.descriptions().map(|it| it.cluster);
        let common = clusters
            .reduce(|one, other| one.filter(|_| one == other))
            .flatten();
        let config = stored.unwrap_or_else(|| BootstrapConfig {
            cluster: common.unwrap_or_else(|| ClusterId(Uuid::new_v4().as_u64_pair().0)),
            base: self
                .descriptions()
                .map(|it| it.base)
                .max()
                .unwrap_or_default(),
            members: self.addresses(),
        });
        let all_fit = self.descriptions().all(|it| match it.cluster {
            Some(cluster) => cluster == config.cluster,
            None => config.members.contains_key(&it.member),
        });
        match self
            .descriptions()
            .find_map(|it| Some((it.address.clone(), it.cluster?)))
        {
            Some((address, cluster)) if !all_fit => Err(FormError::Belongs { address, cluster }),
            _ => Ok(config),
        }
    }

    fn descriptions(&self) -> impl Iterator<Item = &Description> {
        self.servers.iter().map(|(_, it)| it)
    }

    fn addresses(&self) -> BTreeMap<MemberId, Addr> {
        self.descriptions()
            .map(|it| (it.member, it.address.clone()))
            .collect()
    }

    async fn call<T>(
        &self,
        server: &Description,
        call: impl Future<Output = Result<T, RpcError>>,
    ) -> Result<T, FormError> {
        let replied = async { Ok(timeout_at(self.deadline, call).await??) };
        replied
            .await
            .map_err(|why: ReachError| FormError::Interrupted {
                address: server.address.clone(),
                why: why.to_string(),
            })
    }
}

async fn ask(
    network: &Arc<dyn Network>,
    address: &Addr,
    deadline: Instant,
) -> Result<(Client, Description), FormError> {
    let asked = async {
        let (client, it) = describe(network, address, deadline).await?;
        check_advertised(network, address, &it, deadline).await?;
        Ok((client, it))
    };
    let asked = asked.await;
    let address = address.clone();
    asked.map_err(|error| match error {
        ReachError::Dial(DialError::Rejected(why @ Rejection::NotAdmin)) => {
            FormError::Denied { address, why }
        }
        error => FormError::Unreachable {
            address,
            why: error.to_string(),
        },
    })
}
