//! Reads the status of each server.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::Instant;

use crate::clerk::Clerk;
use crate::clerk::call::clamp;
use crate::clerk::call::connection::{Connection, Dialer};
use crate::clerk::call::driven::expect_runtime;
use crate::clerk::error::{AttemptError, MixedClusters};
use crate::rpc::Purpose;
use crate::service::{RoleName, ServerStatus};
use crate::transport::{Addr, Network, Servers};
use crate::types::ServerId;

/// The status of one server.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ServerReport {
    /// The server.
    pub server: ServerId,
    /// Its address.
    pub address: Addr,
    /// Its answer, or why there is none.
    pub status: Result<ServerStatus, AttemptError>,
}

#[doc(hidden)]
impl ServerReport {
    /// For tests of code that reads reports.
    #[must_use]
    pub const fn new(
        server: ServerId,
        address: Addr,
        status: Result<ServerStatus, AttemptError>,
    ) -> Self {
        Self {
            server,
            address,
            status,
        }
    }
}

/// Asks all servers of the list at once how they see themselves and their peers, for at most
/// `timeout`. The reports are in the order of the list.
///
/// # Panics
///
/// Outside a Tokio runtime.
///
/// # Cancel safety
///
/// Safe.
pub async fn status(
    network: &Arc<dyn Network>,
    servers: &Servers,
    timeout: Duration,
) -> Vec<ServerReport> {
    let ask = |server| status_of(network, servers, server, timeout);
    join_all(servers.ids().map(ask)).await
}

impl Clerk {
    /// Asks the given servers at once how they see themselves and their peers, for at most the
    /// timeout of a call. The reports are in the order of the list.
    ///
    /// It uses the clerk's connections; the function [`status`] needs no clerk.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub async fn status(&self) -> Vec<ServerReport> {
        expect_runtime();
        let deadline = Instant::now() + self.shared.timeout;
        let ask = async |server: ServerId| {
            let mut connection = self.shared.servers.given[server.index()].clone();
            if self.is_closed() {
                // A closed clerk keeps no connection, so the request uses a temporary one.
                connection = connection.reconnected();
            }
            ServerReport {
                server,
                address: connection.addr.clone(),
                status: connection.status(deadline).await,
            }
        };
        join_all(ServerId::first(self.shared.servers.given.len()).map(ask)).await
    }
}

/// Asks one server of the list how it sees itself and its peers, for at most `timeout`.
///
/// # Panics
///
/// Outside a Tokio runtime.
///
/// # Cancel safety
///
/// Safe.
pub async fn status_of(
    network: &Arc<dyn Network>,
    servers: &Servers,
    server: ServerId,
    timeout: Duration,
) -> ServerReport {
    let address = servers.address(server).clone();
    let status = status_at(network, &address, timeout).await;
    ServerReport {
        server,
        address,
        status,
    }
}

/// Asks the server at `address` how it sees itself and its peers, for at most `timeout`.
///
/// # Errors
///
/// [`AttemptError`] if it does not answer.
///
/// # Panics
///
/// Outside a Tokio runtime.
///
/// # Cancel safety
///
/// Safe.
pub async fn status_at(
    network: &Arc<dyn Network>,
    address: &Addr,
    timeout: Duration,
) -> Result<ServerStatus, AttemptError> {
    expect_runtime();
    let deadline = Instant::now() + clamp(timeout);
    let network = network.clone();
    let purpose = Purpose::Operator;
    let connection = Arc::new(Connection::new(
        Dialer { network, purpose },
        address.clone(),
        None,
        true,
    ));
    connection.status(deadline).await
}

/// Returns the clusters of the servers if they are members of different ones.
#[must_use]
#[doc(alias = "cluster_id_mismatch")]
pub fn mix(reports: &[ServerReport]) -> Option<MixedClusters> {
    let member = |report: &ServerReport| {
        let cluster = report.status.as_ref().ok()?.cluster?;
        Some((report.address.clone(), cluster))
    };
    MixedClusters::of(reports.iter().filter_map(member))
}

/// Whether the cluster survives the loss of any one server: one leads, all others follow it in the
/// same view or term, and each is in sync. Where a majority must be left, that takes three, each of
/// which can connect to all others, and has limits that the state fits into.
///
/// A cluster of one survives no loss, but lacks nothing either: it is whole while its member leads.
#[must_use]
pub fn is_whole(reports: &[ServerReport]) -> bool {
    let servers: Option<Vec<_>> = reports
        .iter()
        .map(|report| report.status.as_ref().ok())
        .collect();
    let Some(all @ [first, others @ ..]) = servers.as_deref() else {
        return false;
    };
    // A server of a pair has a view, and a member of a cluster has a term.
    let stands = |server: &ServerStatus| (server.view, server.member.map(|member| member.term));
    let is_one = |other: &&ServerStatus| stands(other) == stands(first);
    let count = |roles: [RoleName; 2]| {
        let servers = servers.iter().flatten();
        servers.filter(|it| roles.contains(&it.role)).count()
    };
    let least = match first.member {
        Some(member) if member.members == 1 => 0,
        Some(_) => 2,
        None => 1,
    };
    let mut links = servers.iter().flatten().flat_map(|server| &server.peers);
    others.len() >= least
        && stands(first) != (None, None)
        && others.iter().all(is_one)
        && servers.iter().flatten().all(|server| server.in_sync)
        && all.iter().all(|it| it.outgrown_option(all).is_none())
        && links.all(|peer| peer.is_reachable)
        && count([RoleName::Primary, RoleName::Leader]) == 1
        && count([RoleName::Backup, RoleName::Follower]) == others.len()
        && mix(reports).is_none()
}
