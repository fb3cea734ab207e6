//! Checks that the servers of the list are members of one cluster.
//!
//! A server names its cluster when it is dialled. Two servers that named different ones may still
//! be members of one: an answer may be older than the loss of all servers, after which they formed
//! a new cluster. So before a call is refused, the servers that differ are asked again.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;

use super::error::AttemptError;
use crate::config::DIAL_TIMEOUT;
use crate::rpc;
use crate::transport::{Addr, Network, Servers};
use crate::types::{ClusterId, PerServer, ServerId};

/// The servers of the list are members of different clusters, so one does not know what another
/// grants. No call is sent until all are members of one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MixedClusters(Arc<[(Addr, ClusterId)]>);

impl MixedClusters {
    /// Returns none if all `members` are of one cluster.
    pub(super) fn of(members: impl IntoIterator<Item = (Addr, ClusterId)>) -> Option<Self> {
        let members: Arc<[_]> = members.into_iter().collect();
        let is_mix = members.iter().any(|(_, cluster)| *cluster != members[0].1);
        is_mix.then_some(Self(members))
    }

    /// The servers that have named their clusters, each with its cluster.
    #[must_use]
    pub fn members(&self) -> &[(Addr, ClusterId)] {
        &self.0
    }
}

impl fmt::Display for MixedClusters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let clusters: BTreeSet<_> = self.0.iter().map(|(_, cluster)| cluster.0).collect();
        match clusters.len() {
            2 => f.write_str("the list of servers mixes two clusters: ")?,
            more => write!(f, "the list of servers mixes {more} clusters: ")?,
        }
        let last = self.0.len() - 1;
        for (index, (address, cluster)) in self.0.iter().enumerate() {
            match index {
                0 => write!(f, "{address} belongs to {cluster}")?,
                _ if index == last => write!(f, " and {address} to {cluster}")?,
                _ => write!(f, ", {address} to {cluster}")?,
            }
        }
        Ok(())
    }
}

impl std::error::Error for MixedClusters {}

/// The clusters that the servers named.
#[derive(Debug)]
pub(super) struct Clusters {
    network: Arc<dyn Network>,
    servers: Servers,
    hedge_delay: Duration,
    /// How long the last successful dial took.
    dial_time: Mutex<Duration>,
    /// The members that are not on the list, and their cluster.
    learned: Mutex<(ClusterId, Vec<Addr>)>,
    named: Mutex<PerServer<Option<ClusterId>>>,
    is_mixed: AtomicBool,
}

impl Clusters {
    pub(super) fn new(network: Arc<dyn Network>, servers: Servers, hedge_delay: Duration) -> Self {
        Self {
            network,
            named: Mutex::new(PerServer::of(servers.ids(), |_| None)),
            servers,
            hedge_delay,
            dial_time: Mutex::default(),
            learned: Mutex::default(),
            is_mixed: AtomicBool::new(false),
        }
    }

    /// How long a server may take to accept a connection and name its cluster. It grows with the
    /// distance, or a distant client would check nothing.
    pub(super) fn time_limit(&self) -> Duration {
        self.hedge_delay + 2 * *locked(&self.dial_time)
    }

    /// Notes the members of `cluster` that are not on the list.
    pub(super) fn note_learned(&self, cluster: ClusterId, members: Vec<Addr>) {
        *locked(&self.learned) = (cluster, members);
    }

    /// Checks a new connection to a server of the list, whose dial `took` this long.
    ///
    /// Another cluster may have taken over the address of a replaced member. The address is
    /// skipped for as long as a learned member of the clerk's own cluster responds.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub(super) async fn admit(
        &self,
        server: ServerId,
        cluster: Option<ClusterId>,
        took: Duration,
    ) -> Result<(), AttemptError> {
        *locked(&self.dial_time) = took.min(DIAL_TIMEOUT);
        let (ours, members) = locked(&self.learned).clone();
        if cluster.is_some_and(|theirs| theirs != ours) {
            let limit = self.time_limit().max(DIAL_TIMEOUT);
            let dial = |addr| timeout(limit, rpc::dial_as_client(&*self.network, addr));
            for dialled in join_all(members.iter().map(dial)).await {
                if matches!(dialled, Ok(Ok((_, Some(named)))) if named == ours) {
                    return Err(AttemptError::NotAMember);
                }
            }
        }
        Ok(self.check(server, cluster).await?)
    }

    /// Checks the cluster that a server has just named.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    async fn check(
        &self,
        server: ServerId,
        cluster: Option<ClusterId>,
    ) -> Result<(), MixedClusters> {
        let Some(cluster) = cluster else {
            return Ok(());
        };
        let mut named = self.note(server, cluster);
        let differing: Vec<_> = named
            .ids()
            .filter(|it| named[*it].is_some_and(|theirs| theirs != cluster))
            .collect();
        let asked = join_all(differing.iter().map(|it| self.identify(*it))).await;
        for (server, cluster) in differing.into_iter().zip(asked) {
            named[server] = cluster;
        }
        self.refuse_mix(named)
    }

    /// Asks a server for its cluster, and checks it.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub(super) async fn check_server(&self, server: ServerId) -> Result<(), MixedClusters> {
        let cluster = self.identify(server).await;
        self.check(server, cluster).await
    }

    /// Asks all servers other than `first` for their clusters, and checks them.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub(super) async fn check_others(&self, first: ServerId) -> Result<(), MixedClusters> {
        let others = self.servers.ids().filter(|server| *server != first);
        let checked = join_all(others.map(|server| self.check_server(server))).await;
        checked.into_iter().collect()
    }

    /// Asks all servers again if they were members of different clusters when last asked.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub(super) async fn check_mix(&self) -> Result<(), MixedClusters> {
        if !self.is_mixed.load(Ordering::Relaxed) {
            return Ok(());
        }
        let named = join_all(self.servers.ids().map(|server| self.identify(server))).await;
        self.refuse_mix(named)
    }

    /// Returns the cluster that a server names now; none if it is in none, or cannot be reached.
    async fn identify(&self, server: ServerId) -> Option<ClusterId> {
        let dial = rpc::dial_as_client(&*self.network, self.servers.address(server));
        let (_, cluster) = timeout(self.time_limit(), dial).await.ok()?.ok()?;
        self.named(|named| named[server] = cluster);
        cluster
    }

    /// Notes the cluster of a server, and returns the last known cluster of each.
    fn note(&self, server: ServerId, cluster: ClusterId) -> PerServer<Option<ClusterId>> {
        self.named(|named| {
            named[server] = Some(cluster);
            named.clone()
        })
    }

    fn named<T>(&self, change: impl FnOnce(&mut PerServer<Option<ClusterId>>) -> T) -> T {
        change(&mut locked(&self.named))
    }

    /// Errors if the servers `named` more than one cluster.
    fn refuse_mix(
        &self,
        named: impl IntoIterator<Item = Option<ClusterId>>,
    ) -> Result<(), MixedClusters> {
        let servers = self.servers.addresses().iter().zip(named);
        let member = |(addr, cluster): (&Addr, Option<_>)| Some((addr.clone(), cluster?));
        let mix = MixedClusters::of(servers.filter_map(member));
        self.is_mixed.store(mix.is_some(), Ordering::Relaxed);
        mix.map_or(Ok(()), Err)
    }
}

/// Each value is replaced as a whole, so a poisoned lock is sound.
fn locked<T>(value: &Mutex<T>) -> MutexGuard<'_, T> {
    value.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU64;

    use super::*;
    use crate::rpc::{greet, welcome};
    use crate::transport::MemoryNetwork;

    const A: ServerId = ServerId::A;
    const B: ServerId = ServerId::B;
    const ONE: ClusterId = ClusterId(1);
    const OTHER: ClusterId = ClusterId(2);

    /// Two servers, and the cluster that each says it is a member of.
    async fn servers() -> (Clusters, PerServer<Arc<AtomicU64>>) {
        servers_at(&["memory:a", "memory:b"]).await
    }

    async fn servers_at(addresses: &[&str]) -> (Clusters, PerServer<Arc<AtomicU64>>) {
        let network: Arc<dyn Network> = Arc::new(MemoryNetwork::new());
        let servers = Servers::of(addresses.iter().copied()).expect("a list");
        let says = PerServer::of(servers.ids(), |_| Arc::new(AtomicU64::new(ONE.0)));
        for server in servers.ids() {
            let listening = network.listen(servers.address(server)).await;
            let (mut listener, says) = (listening.expect("it is free"), says[server].clone());
            tokio::spawn(async move {
                while let Ok((mut stream, _)) = listener.accept().await {
                    greet(&mut stream).await.expect("a preface");
                    let cluster = ClusterId(says.load(Ordering::Relaxed));
                    welcome(&mut stream, Some(cluster)).await.expect("sent");
                }
            });
        }
        let hedge_delay = Duration::from_secs(1);
        (Clusters::new(network, servers, hedge_delay), says)
    }

    #[tokio::test(start_paused = true)]
    async fn servers_of_two_clusters_are_told_by_name_until_they_are_of_one() {
        let (clusters, says) = servers().await;
        says[B].store(OTHER.0, Ordering::Relaxed);
        assert_eq!(clusters.check_server(A).await, Ok(()));
        let mix = clusters.check_server(B).await.expect_err("two clusters");
        assert_eq!(
            mix.to_string(),
            "the list of servers mixes two clusters: memory:a belongs to 0000000000000001 and \
             memory:b to 0000000000000002"
        );
        assert_eq!(clusters.check_mix().await, Err(mix));
        says[B].store(ONE.0, Ordering::Relaxed);
        assert_eq!(clusters.check_mix().await, Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn each_of_three_servers_is_told_by_name_and_one_without_a_cluster_is_not() {
        let (clusters, says) = servers_at(&["memory:a", "memory:b", "memory:c"]).await;
        let c = ServerId::at(2).expect("an index");
        says[c].store(OTHER.0, Ordering::Relaxed);
        assert_eq!(clusters.check_server(A).await, Ok(()));
        let mix = clusters.check_others(A).await.expect_err("two clusters");
        assert_eq!(
            mix.to_string(),
            "the list of servers mixes two clusters: memory:a belongs to 0000000000000001, \
             memory:b to 0000000000000001 and memory:c to 0000000000000002"
        );
        says[A].store(3, Ordering::Relaxed);
        let mix = clusters.check_mix().await.expect_err("three clusters");
        assert!(mix.to_string().contains("mixes 3 clusters"), "{mix}");
        for server in [A, B] {
            says[server].store(0, Ordering::Relaxed);
        }
        assert_eq!(clusters.check_mix().await, Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_pair_that_was_lost_and_formed_anew_is_no_mix() {
        let (clusters, says) = servers().await;
        for server in ServerId::BOTH {
            assert_eq!(clusters.check_server(server).await, Ok(()));
        }
        for server in ServerId::BOTH {
            says[server].store(OTHER.0, Ordering::Relaxed);
        }
        assert_eq!(clusters.check(A, Some(OTHER)).await, Ok(()));
        assert_eq!(clusters.check(B, Some(OTHER)).await, Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_without_a_cluster_is_no_mix() {
        let (clusters, says) = servers().await;
        says[B].store(0, Ordering::Relaxed);
        for server in ServerId::BOTH {
            assert_eq!(clusters.check_server(server).await, Ok(()));
        }
    }
}
