//! Checks that no listed server has another cluster, before a restored one serves. That cluster
//! would renew the old holders' leases, and grant the same locks.
//!
//! The question is that of `lockc status`, which no access policy denies.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{StreamExt as _, TryFutureExt as _};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use super::ReachError;
use crate::rpc::{Batcher, DialError, Purpose, open, without_deadline};
use crate::service::{Extensible, LockServiceClient, RoleName};
use crate::transport::{Addr, Network, name_is_gone};
use crate::types::ClusterId;

/// How long a server may take to answer. 3 s: four round trips of 300 ms, and some to spare.
const TIMEOUT: Duration = Duration::from_secs(3);

/// How long the look-up of a name may take. 12 s: glibc waits 5 s for each name server that is
/// down, and knows up to three.
const LOOK_UP_TIMEOUT: Duration = Duration::from_secs(12);

/// A listed server has the data of another cluster, or may have it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OtherCluster {
    /// That cluster grants locks.
    #[error(
        "cluster {1} serves at {0}, so this server needs no restore: stop it, empty its data \
         directory, and add it to that cluster, as \"Replace a server\" in the manual says. Only \
         to give that cluster up, stop all its servers for good, empty this server's data \
         directory, and repeat the restore"
    )]
    Serves(Addr, ClusterId),
    /// That server has no leader, or was restored too.
    #[error(
        "the server at {0} runs with the data of cluster {1}: if a majority of that cluster has \
         its data, start those members, as no restore is needed. Otherwise stop that server, and \
         move its data away: only one server is restored, and the others join it empty"
    )]
    HasData(Addr, ClusterId),
    /// These servers hang, reject the connection, or have a name that cannot be looked up.
    #[error(
        "cannot tell whether these servers have the data of another cluster: {}. Remove each \
         cause, or stop that server; /etc/hosts can stand in for a name server. If a machine is \
         lost for good, remove it from `servers` in the configuration, or from --servers",
        with_causes(.0)
    )]
    Unknown(Vec<(Addr, String)>),
}

fn with_causes(servers: &[(Addr, String)]) -> impl fmt::Display {
    fmt::from_fn(move |f| {
        for (index, (address, why)) in servers.iter().enumerate() {
            let comma = if index == 0 { "" } else { ", " };
            write!(f, "{comma}{address} ({why})")?;
        }
        Ok(())
    })
}

/// The servers of a list, and the ways to reach them.
#[derive(Debug, Clone)]
pub struct ListedServers {
    /// Their addresses.
    pub addresses: Vec<Addr>,
    /// The network that they are asked over.
    pub network: Arc<dyn Network>,
    /// The network below the TLS of `network`, so both know the same names. A lost machine is as
    /// silent as a server that hangs in a handshake, but it accepts no connection.
    pub plain: Arc<dyn Network>,
}

impl ListedServers {
    /// Checks that each server is unreachable, has no cluster, or has the cluster `own`.
    ///
    /// # Errors
    ///
    /// [`OtherCluster`]. A server that serves is named before one that has data, and that before
    /// the unknown ones.
    ///
    /// # Cancel safety
    ///
    /// Safe: it changes nothing.
    pub async fn check(&self, own: Option<ClusterId>) -> Result<(), OtherCluster> {
        let mut unknown = Vec::new();
        for found in self.findings(own).await {
            match found {
                OtherCluster::Unknown(servers) => unknown.extend(servers),
                known => return Err(known),
            }
        }
        if unknown.is_empty() {
            return Ok(());
        }
        Err(OtherCluster::Unknown(unknown))
    }

    /// Returns what speaks against each server. A server that serves is the only finding.
    async fn findings(&self, own: Option<ClusterId>) -> Vec<OtherCluster> {
        let check = |(index, it)| self.check_one(it, own).map_err(move |found| (index, found));
        let checks = self.addresses.iter().enumerate().map(check);
        let mut checks: FuturesUnordered<_> = checks.collect();
        // The order of the list keeps the answer the same from one check to the next.
        let mut found = BTreeMap::new();
        while let Some(checked) = checks.next().await {
            match checked {
                Ok(()) => {}
                Err((_, serves @ OtherCluster::Serves(..))) => return vec![serves],
                Err((index, other)) => drop(found.insert(index, other)),
            }
        }
        found.into_values().collect()
    }

    /// Returns each server that answers within [`TIMEOUT`], with the cluster other than `own` that
    /// it has. A server that serves one is the last, and the others are not awaited.
    pub(crate) async fn answers(&self, own: ClusterId) -> Vec<(Addr, Option<OtherCluster>)> {
        let ask = async |it| (it, timeout(TIMEOUT, self.ask(it, Some(own))).await);
        let mut asked: FuturesUnordered<_> = self.addresses.iter().map(ask).collect();
        let mut answers = Vec::new();
        while !matches!(answers.last(), Some((_, Some(OtherCluster::Serves(..)))))
            && let Some((address, answer)) = asked.next().await
        {
            if let Ok(Ok(found)) = answer {
                answers.push((address.clone(), found));
            }
        }
        answers
    }

    /// Returns whether the name in `address` exists, or why that is unknown.
    async fn exists(&self, address: &Addr) -> Result<bool, String> {
        let error = match timeout(LOOK_UP_TIMEOUT, self.plain.locate(address)).await {
            Ok(Ok(())) => return Ok(true),
            Ok(Err(error)) => error,
            Err(_) => return Err("the look-up of its name hangs".to_owned()),
        };
        match timeout(LOOK_UP_TIMEOUT, name_is_gone(address)).await {
            Ok(true) => Ok(false),
            Ok(false) | Err(_) => Err(error.to_string()),
        }
    }

    async fn check_one(&self, address: &Addr, own: Option<ClusterId>) -> Result<(), OtherCluster> {
        use DialError::{Broken, NotAsked, Refused, Unreachable};
        let unknown = |why| OtherCluster::Unknown(vec![(address.clone(), why)]);
        if !self.exists(address).await.map_err(unknown)? {
            return Ok(());
        }
        let (asked, connected) = tokio::join!(
            timeout(TIMEOUT, self.ask(address, own)),
            timeout(TIMEOUT, self.plain.connect(address).map_ok(drop))
        );
        let accepts = matches!(connected, Ok(Ok(())));
        match asked {
            Ok(Ok(other)) => other.map_or(Ok(()), Err),
            // A proxy accepts the connection for a server that is down, and then closes it.
            Ok(Err(ReachError::Dial(Refused(_) | NotAsked(_) | Broken(_)))) => Ok(()),
            Ok(Err(ReachError::Dial(Unreachable(_)))) | Err(_) if !accepts => Ok(()),
            Ok(Err(error)) => Err(unknown(error.to_string())),
            Err(_) => Err(unknown("no answer".to_owned())),
        }
    }

    async fn ask(
        &self,
        address: &Addr,
        own: Option<ClusterId>,
    ) -> Result<Option<OtherCluster>, ReachError> {
        let (stream, cluster) = open(&*self.network, address, Purpose::Operator).await?;
        let Some(cluster) = cluster.filter(|it| Some(*it) != own) else {
            return Ok(None);
        };
        let (batcher, dispatch) = Batcher::over(stream, 1);
        let client = LockServiceClient::from(batcher);
        let _dispatch = AbortOnDropHandle::new(tokio::spawn(dispatch));
        let Extensible(status) = client.status(without_deadline()).await?;
        Ok(Some(if status.role == RoleName::Starting {
            OtherCluster::HasData(address.clone(), cluster)
        } else {
            OtherCluster::Serves(address.clone(), cluster)
        }))
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::net::{TcpListener, TcpStream};

    use rustix::net::listen;

    use super::*;
    use crate::transport::SystemNetwork;

    #[tokio::test]
    #[cfg_attr(
        not(target_os = "linux"),
        ignore = "needs a backlog that drops packets"
    )]
    async fn a_silent_host_is_gone_and_a_server_that_hangs_is_not() {
        let [silent, hung] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").expect("a port"));
        // Once its backlog is full, a socket answers as little as a host that is off.
        listen(&silent, 0).expect("it listens");
        let _waiting = TcpStream::connect(silent.local_addr().expect("an address"));
        let check = async |listener: &TcpListener| {
            let address = listener.local_addr().expect("an address").to_string();
            let listed = ListedServers {
                addresses: vec![Addr::Tcp(address)],
                network: Arc::new(SystemNetwork::default()),
                plain: Arc::new(SystemNetwork::default()),
            };
            listed.check(None).await
        };
        let (silent, hung) = tokio::join!(check(&silent), check(&hung));
        assert_eq!(silent, Ok(()));
        assert_matches!(hung, Err(OtherCluster::Unknown(..)));
    }
}
