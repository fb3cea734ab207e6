//! Checks that no server of the old cluster runs: it would renew the old holders' leases, and grant
//! locks beside the new cluster.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;

use lockservice::clerk::{AttemptError, status_at};
use lockservice::transport::{Addr, Network};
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
    let check = async |address: &Addr| match status_at(network, address, TIMEOUT).await {
        Ok(status) => status.cluster.map_or(Ok(()), |cluster| {
            Err(OldServerError::HasData(address.clone(), cluster))
        }),
        Err(error) if error.is_unreachable() => Ok(()),
        Err(error) => Err(OldServerError::Unknown(address.clone(), error)),
    };
    join_all(servers.iter().map(check))
        .await
        .into_iter()
        .collect()
}
