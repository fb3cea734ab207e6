//! `lockd dev`: all servers in one process.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::Args;

use super::{ServerOptions, TuningOptions};
use crate::lockd::access::AccessOptions;
use lockservice::internals::server::MemberOptions;
use lockservice::transport::{Addr, Servers};
use lockservice::types::ServerId;

/// The port of the first server, by default.
const FIRST_PORT: u16 = 5100;

#[derive(Debug, Args)]
pub(in crate::lockd) struct DevOptions {
    /// Run a cluster with this many members, instead of a pair
    #[arg(
        long,
        value_name = "3|5",
        value_parser = quorum,
        conflicts_with_all = ["peer_timeout", "busy_poll"]
    )]
    quorum: Option<u16>,
    /// Data directory of the members
    #[arg(
        long,
        value_name = "DIR",
        default_value = "lockd-data",
        requires = "quorum"
    )]
    pub(super) data_dir: PathBuf,
    /// Remove the data on exit
    #[arg(long, requires = "quorum", conflicts_with = "data_dir")]
    pub(super) ephemeral: bool,
    /// Use TLS, with certificates in `lockd-tls`, which are created if missing
    #[arg(long)]
    pub(super) tls: bool,
    #[command(flatten)]
    pub(super) access: AccessOptions,
    #[command(flatten)]
    pub(super) tuning: TuningOptions,
}

impl DevOptions {
    /// Whether it runs a cluster, not a pair.
    pub(super) const fn is_cluster(&self) -> bool {
        self.quorum.is_some()
    }

    /// The servers of a pair or a cluster. `data_dir` replaces the members' data directory.
    pub(super) fn servers(
        &self,
        servers: &Servers,
        data_dir: Option<&Path>,
    ) -> Result<Vec<ServerOptions>, CountError> {
        let Some(count) = self.quorum else {
            let servers = ServerId::BOTH.map(|me| {
                let mut server = self.tuning.server(servers, me);
                // Both servers are in this process, whatever their addresses look like.
                server.needs_isolation_address = false;
                server
            });
            return Ok(servers.map(ServerOptions::Pair).into());
        };
        let addresses = addresses(servers, count)?;
        let members = addresses.iter().cloned().zip(1..).map(|(address, number)| {
            let data_dir = data_dir.unwrap_or(&self.data_dir).join(format!("{number}"));
            let mut member = MemberOptions::new(data_dir, address);
            member.servers.clone_from(&addresses);
            self.tuning
                .limits
                .apply(&mut member.timing, &mut member.limits);
            ServerOptions::Member(member)
        });
        Ok(members.collect())
    }
}

/// Returns the addresses of `--servers`. The default ones are those of a pair, and more follow.
fn addresses(servers: &Servers, count: u16) -> Result<Vec<Addr>, CountError> {
    if servers.addresses().len() == usize::from(count) {
        return Ok(servers.addresses().to_vec());
    }
    if *servers != Servers::default() {
        let servers = servers.clone();
        return Err(CountError { count, servers });
    }
    let ports = FIRST_PORT..FIRST_PORT + count;
    let addresses = ports.map(|port| SocketAddr::from(([127, 0, 0, 1], port)).into());
    Ok(addresses.collect())
}

/// `--servers` names more or fewer servers than there are to be.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "--quorum {count} needs {count} addresses, and --servers or LOCK_SERVERS names {}: {servers}",
    .servers.addresses().len()
)]
pub(in crate::lockd) struct CountError {
    count: u16,
    servers: Servers,
}

/// The error for a text that is not a valid number of members.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected 3 or 5 members")]
struct QuorumError;

fn quorum(text: &str) -> Result<u16, QuorumError> {
    match text {
        "3" => Ok(3),
        "5" => Ok(5),
        _ => Err(QuorumError),
    }
}
