//! Checks that a server listens where the other servers will dial it.
//!
//! On Debian, a machine's host name often resolves to 127.0.1.1. A server that listens only on that
//! loopback address can dial its peer, and the two form a pair. But the peer's dials are refused,
//! so it takes over while the server still runs: split brain.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures::future::join_all;
use tokio::net::lookup_host;
use tokio::time::timeout;

use lockservice::internals::server::{MemberOptions, ServerConfig};
use lockservice::transport::Addr;

/// How long a look-up may take.
pub(super) const LOOK_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// A server listens on loopback only, but its peer is on another machine.
#[derive(Debug, thiserror::Error)]
#[error(
    "{address} means {ip} on this machine, where the other server cannot reach it: --listen names \
     the address to bind, such as 0.0.0.0:5100"
)]
pub(super) struct LoopbackError {
    address: Addr,
    ip: IpAddr,
}

/// Checks the address that a server of a pair binds unless `--listen` names another one.
pub(super) async fn check_peer_reach(config: &ServerConfig) -> Result<(), LoopbackError> {
    if config.listen.is_some() {
        return Ok(());
    }
    let address = config.servers.address(config.me);
    let Some((ip, true)) = look_up(address).await else {
        return Ok(());
    };
    let peer = look_up(config.servers.address(config.me.peer())).await;
    // If the peer's name does not resolve, this server's own address decides: `localhost` or a
    // literal loopback address means that the pair runs on one machine.
    let is_name = address.host() != Some("localhost".to_owned()) && !is_ip(address);
    let is_elsewhere = peer.map_or(is_name, |(_, is_loopback)| !is_loopback);
    if is_elsewhere {
        let address = address.clone();
        return Err(LoopbackError { address, ip });
    }
    Ok(())
}

/// A member is to bootstrap a cluster, but none of the listed addresses is the one that it binds.
#[derive(Debug, thiserror::Error)]
#[error(
    "this member listens on {0}, which --servers does not list, so it cannot bootstrap unless a \
     proxy forwards to it: set --listen to its listed address, or to 0.0.0.0:PORT with --advertise"
)]
pub(super) struct Unlisted(SocketAddr);

/// Checks the address that a member with `--bootstrap` binds. It may be the default of `--listen`.
pub(super) async fn check_listed(options: &MemberOptions) -> Result<(), Unlisted> {
    let Ok(listen) = options.listen.to_string().parse::<SocketAddr>() else {
        return Ok(());
    };
    let is_translated = options.advertise.is_some() && !listen.ip().is_loopback();
    if !options.bootstrap || is_translated || options.servers.contains(&options.listen) {
        return Ok(());
    }
    let resolved = join_all(options.servers.iter().map(resolve)).await;
    if listen.ip().is_unspecified() || resolved.concat().contains(&listen) {
        return Ok(());
    }
    Err(Unlisted(listen))
}

fn is_ip(address: &Addr) -> bool {
    let host = address.host();
    host.is_some_and(|host| host.parse::<IpAddr>().is_ok())
}

/// Returns an address of the host, and whether all of them are loopback addresses. None if there is
/// no host, or it is not known.
async fn look_up(address: &Addr) -> Option<(IpAddr, bool)> {
    let ips: Vec<_> = resolve(address).await.iter().map(SocketAddr::ip).collect();
    let is_loopback = ips.iter().all(|ip| ip.to_canonical().is_loopback());
    Some((*ips.first()?, is_loopback))
}

/// Returns the addresses of the host; none if there is no host, or it is not known.
async fn resolve(address: &Addr) -> Vec<SocketAddr> {
    resolve_within(address, LOOK_UP_TIMEOUT).await
}

/// Like [`resolve`], with another time limit.
pub(super) async fn resolve_within(address: &Addr, limit: Duration) -> Vec<SocketAddr> {
    let Addr::Tcp(address) = address else {
        return Vec::new();
    };
    let found = timeout(limit, lookup_host(address)).await;
    found.into_iter().flatten().flatten().collect()
}
