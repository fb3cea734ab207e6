//! `lockc health`: asks one server, for health checks.

use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use tokio::time::Instant;

use crate::cluster::{ClientTlsOptions, Cluster};
use crate::exit::{Exit, complain};
use crate::options;
use lockservice::clerk::status_at;
use lockservice::internals::service::Unready;
use lockservice::transport::{Addr, Network, SystemNetwork};

/// Where a server listens without `--listen`.
const DEFAULT_LISTEN: &str = "127.0.0.1:5100";

/// The options of `lockc health`.
#[derive(Debug, Args)]
pub(super) struct HealthOptions {
    /// The server's address
    ///
    /// By default, the server on this machine: at `LOCK_LISTEN`, and if that fails or is not set,
    /// at `LOCK_ADVERTISE`. Without either, at 127.0.0.1:5100. If --tls-cert is that server's
    /// certificate, it need not be valid for the loopback address.
    #[arg(value_name = "ADDR", value_parser = options::address)]
    address: Option<Addr>,
    /// The address that the server on this machine binds
    #[arg(
        long,
        hide = true,
        value_name = "ADDR",
        env = "LOCK_LISTEN",
        value_parser = options::address
    )]
    listen: Option<Addr>,
    /// The address at which others reach the server on this machine
    #[arg(
        long,
        hide = true,
        value_name = "ADDR",
        env = "LOCK_ADVERTISE",
        value_parser = options::address
    )]
    advertise: Option<Addr>,
}

impl HealthOptions {
    /// The addresses to try in turn, each with its network.
    ///
    /// The listen address comes first, because it needs no DNS: an outage of the resolver must not
    /// make servers unready. The advertised one remains for a server whose arguments override
    /// `LOCK_LISTEN`, and for a check that has a client's certificate.
    fn routes(self, cluster: &Cluster, tls: &ClientTlsOptions) -> Vec<(Addr, Arc<dyn Network>)> {
        let remote = |address| (address, cluster.network.clone());
        let listen = match (self.address, self.listen, &self.advertise) {
            (Some(address), ..) => return vec![remote(address)],
            (None, Some(listen), _) => local(listen),
            (None, None, Some(_)) => Vec::new(),
            (None, None, None) => vec![Addr::Tcp(DEFAULT_LISTEN.to_owned())],
        };
        let tls = tls.load().ok().flatten();
        let names = [self.advertise.as_slice(), cluster.servers.addresses()].concat();
        let own = listen.into_iter().map(|address| {
            let Some(tls) = &tls else {
                return remote(address);
            };
            let system = Arc::new(SystemNetwork::default());
            let network = tls.over_to_own_server(system, &address, &names);
            (address, network)
        });
        own.chain(self.advertise.map(remote)).collect()
    }
}

/// Returns the addresses at which this machine reaches a server that binds `listen`. For `[::]`
/// they include `127.0.0.1`, because a container may have no `::1`.
fn local(listen: Addr) -> Vec<Addr> {
    let at = |host, port| Addr::Tcp(format!("{host}:{port}"));
    match listen.to_string().rsplit_once(':') {
        Some(("0.0.0.0", port)) => vec![at("127.0.0.1", port)],
        Some(("[::]", port)) => vec![at("[::1]", port), at("127.0.0.1", port)],
        _ => vec![listen],
    }
}

fn port(address: &str) -> Option<&str> {
    address.rsplit(':').next()
}

/// Prints the role of the server.
pub(super) async fn health(
    cluster: &Cluster,
    tls: &ClientTlsOptions,
    timeout: Duration,
    options: HealthOptions,
) -> Exit {
    let begun = Instant::now();
    let mut left = timeout;
    let mut failures = Vec::new();
    let advertised = options
        .advertise
        .clone()
        .filter(|_| options.address.is_none());
    for (address, network) in options.routes(cluster, tls) {
        let other = advertised.as_ref().filter(|it| **it != address);
        match status_at(&network, &address, left).await {
            // With host networking, the server of another container may listen at the image's
            // default `LOCK_LISTEN`.
            Ok(status)
                if other.is_some_and(|it| port(&it.to_string()) != port(&status.address)) =>
            {
                failures.push(format!("{address} is the server {}", status.address));
            }
            Ok(status) => {
                let refuse = |why| {
                    complain("lockc", &format!("{address} {why}"));
                    Exit::No
                };
                let exit = match status.unready() {
                    Some(Unready::Stopping) => refuse("is stopping"),
                    Some(Unready::Opening) => refuse("has started empty, and waits"),
                    Some(Unready::WaitsForPeer) => refuse("waits for its peer"),
                    Some(Unready::NoRole) => Exit::No,
                    Some(Unready::NoMajority) | None => Exit::Yes,
                };
                return super::exit_after(super::print(&status.role.to_string()).await, exit);
            }
            Err(error) => failures.push(format!("{address} is unreachable: {error}")),
        }
        left = timeout.saturating_sub(begun.elapsed());
        if left.is_zero() {
            break;
        }
    }
    complain("lockc", &failures.join("; "));
    Exit::Unavailable
}
