//! Asks the running servers whether they are compatible with the server that is being checked.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;

use crate::cluster::{network, secured};
use crate::lockd::args::{Cli, ServerOptions};
use crate::lockd::reload::TrustFiles;
use lockservice::clerk::{ServerReport, status_at, status_of};
use lockservice::internals::administration::{ListedServers, OtherCluster};
use lockservice::internals::server::MemberOptions;
use lockservice::transport::{Network, Servers};
use lockservice::types::{ClusterId, Digest, ServerId};

/// How long another server may take to answer.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Asks the member that runs at the address of `options`, if any, whether it has lost its files.
pub(super) async fn data_fault(options: &MemberOptions, trust: &TrustFiles) -> Option<String> {
    let network = network(trust.tls.as_ref());
    let status = status_at(&network, options.address().ok()?, TIMEOUT).await;
    status.ok()?.data_fault
}

/// Asks the listed servers what the restored server of the cluster `own` asks before it serves.
pub(super) async fn check_only_cluster(
    options: &MemberOptions,
    trust: &TrustFiles,
    own: ClusterId,
) -> Result<(), OtherCluster> {
    let listed = ListedServers {
        addresses: options.servers.clone(),
        network: secured(options.network.clone(), trust.tls.as_ref()),
        plain: options.network.clone(),
    };
    listed.check(Some(own)).await
}

/// The other servers, and what they should have in common with this one.
pub(super) struct Others {
    network: Arc<dyn Network>,
    servers: Servers,
    asked: Vec<ServerId>,
    policy: Option<Digest>,
}

impl Others {
    /// Returns the peers of `server`. A member finds its peers in `--servers`, if that option is
    /// set.
    pub(super) fn of(server: &ServerOptions, cli: &Cli, trust: &TrustFiles) -> Self {
        let (network, servers, asked) = match server {
            ServerOptions::Pair(config) => {
                let peer = config.me.peer();
                let mut servers = config.servers.clone();
                if let Some(detour) = &config.peer_addr {
                    let mut addresses = servers.addresses().to_vec();
                    addresses[peer.index()].clone_from(detour);
                    // If `--peer-addr` is this server's own address, the list is invalid because of
                    // the duplicate, and the peer is asked at its listed address.
                    servers = Servers::of(addresses).unwrap_or(servers);
                }
                (config.trusted_network(), servers, vec![peer])
            }
            ServerOptions::Member(options) => {
                let servers = cli.cluster.servers.clone();
                let own = options.advertise.as_ref().unwrap_or(&options.listen);
                let is_listed = servers != Servers::default();
                let others = servers
                    .ids()
                    .filter(|id| is_listed && servers.address(*id) != own);
                let others = others.collect();
                (network(trust.tls.as_ref()), servers, others)
            }
        };
        Self {
            network,
            servers,
            asked,
            policy: trust.access.as_ref().map(|file| file.access.digest()),
        }
    }

    /// Asks all at once. Returns lines for people.
    pub(super) async fn ask(&self) -> Vec<String> {
        let ask = |id: &ServerId| status_of(&self.network, &self.servers, *id, TIMEOUT);
        let reports = join_all(self.asked.iter().map(ask)).await;
        reports
            .iter()
            .flat_map(|report| self.findings(report))
            .collect()
    }

    fn findings(&self, report: &ServerReport) -> Vec<String> {
        let address = &report.address;
        let status = match &report.status {
            Ok(status) => status,
            Err(error) => return vec![format!("{address} is unreachable: {error}")],
        };
        let mut findings = vec![format!("{address} answers")];
        findings.extend(
            status
                .data_fault
                .iter()
                .map(|it| format!("at {address}, {it}")),
        );
        if self.policy != status.access.as_ref().map(|access| access.policy) {
            findings.push(format!(
                "{address} has another access policy: give all servers the same file"
            ));
        }
        findings
    }
}
