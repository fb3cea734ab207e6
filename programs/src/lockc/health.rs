//! `lockc health`: asks one server, for health checks.

use std::sync::Arc;

use clap::Args;

use crate::cluster::{ClientTlsOptions, Cluster};
use crate::exit::{Exit, complain};
use crate::options;
use lockservice::clerk::status_at;
use lockservice::service::RoleName;
use lockservice::transport::{Addr, SystemNetwork};

/// The options of `lockc health`.
#[derive(Debug, Args)]
pub(super) struct HealthOptions {
    /// The server's address
    ///
    /// By default, the server on this machine: at `LOCK_LISTEN`, or 127.0.0.1:5100. If --tls-cert
    /// is that server's certificate, it need not be valid for the loopback address.
    #[arg(value_name = "ADDR", env = "LOCK_ADVERTISE", value_parser = options::address)]
    address: Option<Addr>,
    /// The address that the server on this machine binds
    #[arg(
        long,
        hide = true,
        value_name = "ADDR",
        env = "LOCK_LISTEN",
        default_value = "127.0.0.1:5100",
        value_parser = options::address
    )]
    listen: Addr,
}

/// Where this machine reaches a server that binds `listen`.
fn local(listen: Addr) -> Addr {
    match listen.to_string().rsplit_once(':') {
        Some(("0.0.0.0", port)) => Addr::Tcp(format!("127.0.0.1:{port}")),
        Some(("[::]", port)) => Addr::Tcp(format!("[::1]:{port}")),
        _ => listen,
    }
}

/// Prints the role of the server.
pub(super) async fn health(
    cluster: &Cluster,
    tls: &ClientTlsOptions,
    timeout: std::time::Duration,
    options: HealthOptions,
) -> Exit {
    let is_local = options.address.is_none();
    let address = options.address.unwrap_or_else(|| local(options.listen));
    let network = if is_local && let Ok(Some(tls)) = tls.load() {
        let system = Arc::new(SystemNetwork::default());
        tls.over_to_own_server(system, &address, cluster.servers.addresses())
    } else {
        cluster.network.clone()
    };
    match status_at(&network, &address, timeout).await {
        Ok(status) => {
            let exit = match status.role {
                RoleName::Starting => Exit::No,
                _ => Exit::Yes,
            };
            super::exit_after(super::print(&status.role.to_string()).await, exit)
        }
        Err(error) => {
            complain("lockc", &format!("{address} is unreachable: {error}"));
            Exit::Unavailable
        }
    }
}
