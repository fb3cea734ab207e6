//! Checks that no server of the old cluster runs: it would renew the old holders' leases, and grant
//! locks beside the new cluster.

use std::sync::Arc;
use std::time::Duration;

use futures::TryFutureExt as _;
use futures::future::join_all;
use tokio::time::timeout;

use lockservice::clerk::{AttemptError, status_at};
use lockservice::transport::{Addr, Network, SystemNetwork};
use lockservice::types::ClusterId;

/// How long a server may take to answer. 3 s: four round trips of 300 ms, and some to spare.
const TIMEOUT: Duration = Duration::from_secs(3);

/// A listed server has the data of a cluster, or may have it.
#[derive(Debug, thiserror::Error)]
pub(super) enum OldServerError {
    #[error(
        "the server at {0} still runs with the data of cluster {1}: stop it, keep it from starting \
         again, and repeat the restore. If a majority has its data, no restore is needed"
    )]
    HasData(Addr, ClusterId),
    #[error(
        "cannot tell whether the server at {0} has the data of a cluster: {1}; stop it, and repeat \
         the restore"
    )]
    Unknown(Addr, AttemptError),
}

pub(super) async fn check_gone(
    network: &Arc<dyn Network>,
    servers: &[Addr],
) -> Result<(), OldServerError> {
    let checked = join_all(servers.iter().map(|address| check(network, address))).await;
    checked.into_iter().collect()
}

async fn check(network: &Arc<dyn Network>, address: &Addr) -> Result<(), OldServerError> {
    // A lost machine is as silent as a server that hangs, but it accepts no connection.
    let plain = SystemNetwork::default();
    let (status, connected) = tokio::join!(
        status_at(network, address, TIMEOUT),
        timeout(TIMEOUT, plain.connect(address).map_ok(drop))
    );
    match status.map(|status| status.cluster) {
        Ok(None) => Ok(()),
        Ok(Some(cluster)) => Err(OldServerError::HasData(address.clone(), cluster)),
        Err(AttemptError::NoAnswer) if !matches!(connected, Ok(Ok(()))) => Ok(()),
        Err(error) if error.is_unreachable() => Ok(()),
        Err(error) => Err(OldServerError::Unknown(address.clone(), error)),
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use rustix::net::listen;

    use super::*;
    use crate::cluster::network;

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
            check(&network(None), &Addr::Tcp(address)).await
        };
        let (silent, hung) = tokio::join!(check(&silent), check(&hung));
        assert!(silent.is_ok(), "{silent:?}");
        assert!(matches!(hung, Err(OldServerError::Unknown(..))), "{hung:?}");
    }
}
