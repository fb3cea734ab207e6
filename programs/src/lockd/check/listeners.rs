//! Checks the addresses that a server would bind.
//!
//! A running server holds its ports. So these checks briefly bind a free port at the same hosts, as
//! only that shows whether a host is this machine, and whether two hosts overlap.

use std::io;

use lockservice::server::BindError;
use lockservice::transport::{Addr, Listener, Network as _, SystemNetwork};

/// On how many ports two hosts must collide. Another program may have one of those ports.
const PORTS_TRIED: usize = 3;

/// Two listeners of a server cannot both be bound.
#[derive(Debug, thiserror::Error)]
#[error("{first} and {second} would take the same address: each needs its own")]
pub(super) struct SharedAddress {
    first: String,
    second: String,
}

/// Returns the address that a server would have if it listened there.
pub(super) async fn local(listen: &Addr) -> Result<Addr, BindError> {
    let Some((host, port)) = host_and_port(listen) else {
        return Ok(listen.clone());
    };
    let listener = bind(host, 0).await.map_err(|source| BindError::Address {
        addr: listen.clone(),
        source,
    })?;
    let local = listener.local_addr();
    let ip = host_and_port(&local).map_or(host, |(ip, _)| ip);
    Ok(Addr::Tcp(format!("{ip}:{port}")))
}

/// Checks that no two of these listeners, each with its name, would take the same address.
pub(super) async fn check_distinct(
    listeners: &[(&str, Option<&Addr>)],
) -> Result<(), SharedAddress> {
    let used = listeners
        .iter()
        .filter_map(|(name, it)| Some((name, (*it)?)));
    let used: Vec<_> = used.collect();
    for (place, (name, address)) in used.iter().enumerate() {
        for (other_name, other) in &used[place + 1..] {
            if collide(address, other).await {
                return Err(SharedAddress {
                    first: format!("{name} at {address}"),
                    second: format!("{other_name} at {other}"),
                });
            }
        }
    }
    Ok(())
}

async fn collide(first: &Addr, second: &Addr) -> bool {
    match (host_and_port(first), host_and_port(second)) {
        (Some((host, port)), Some((other_host, other_port))) => {
            port != 0 && port == other_port && overlap(host, other_host).await == Some(true)
        }
        _ => first == second,
    }
}

/// Whether a port of one host is also taken at the other. None if that cannot be tried.
async fn overlap(first: &str, second: &str) -> Option<bool> {
    for _ in 0..PORTS_TRIED {
        let listener = bind(first, 0).await.ok()?;
        let (_, port) = host_and_port(&listener.local_addr())?;
        let refused = bind(second, port).await.err();
        if refused.is_none_or(|error| error.kind() != io::ErrorKind::AddrInUse) {
            return Some(false);
        }
    }
    Some(true)
}

async fn bind(host: &str, port: u16) -> io::Result<Listener> {
    let address = Addr::Tcp(format!("{host}:{port}"));
    SystemNetwork::default().listen(&address).await
}

fn host_and_port(address: &Addr) -> Option<(&str, u16)> {
    let Addr::Tcp(address) = address else {
        return None;
    };
    let (host, port) = address.rsplit_once(':')?;
    Some((host, port.parse().ok()?))
}
