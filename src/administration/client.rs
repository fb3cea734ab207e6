//! Connects to one server as an administrator, and checks its member id and advertised address.

use std::sync::Arc;

use tarpc::client::{Config, NewClient, RpcError};
use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout_at};

use super::{AdministrationClient, AdministrationRequest, AdministrationResponse, Description};
use crate::config::MAX_FRAME_BYTES;
use crate::rpc::{Checked, DialError, Purpose, client_transport, dial, without_deadline};
use crate::transport::{Addr, Network};
use crate::types::MemberId;

/// A client of the service.
pub type Client = AdministrationClient<Checked<AdministrationRequest, AdministrationResponse>>;

/// Why the expected server did not reply.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReachError {
    #[error(transparent)]
    Dial(#[from] DialError),
    #[error(transparent)]
    Call(#[from] RpcError),
    #[error("timed out")]
    Timeout(#[from] Elapsed),
    #[error("found member {0} instead")]
    OtherMember(MemberId),
    #[error("at its advertised address {0}: {1}; correct its --advertise")]
    Advertised(Addr, Box<Self>),
}

/// Connects to the server at `address`.
///
/// # Errors
///
/// [`DialError`]; nothing has been asked of the server then.
///
/// # Cancel safety
///
/// Safe: the connection is closed.
pub async fn connect(network: &Arc<dyn Network>, address: &Addr) -> Result<Client, DialError> {
    let stream = dial(&**network, address, Purpose::Administration).await?;
    let transport = client_transport(stream, MAX_FRAME_BYTES);
    let NewClient { client, dispatch } = tarpc::client::new(Config::default(), transport);
    tokio::spawn(dispatch); // The task runs until the client is dropped.
    Ok(Checked::new(client).into())
}

/// Connects to the server at `address`, and asks for its description.
pub(crate) async fn describe(
    network: &Arc<dyn Network>,
    address: &Addr,
    deadline: Instant,
) -> Result<(Client, Description), ReachError> {
    let client = timeout_at(deadline, connect(network, address)).await??;
    let description = timeout_at(deadline, client.describe(without_deadline())).await??;
    Ok((client, description))
}

/// Checks that `member` is at `address`.
pub(crate) async fn find(
    network: &Arc<dyn Network>,
    member: MemberId,
    address: &Addr,
    deadline: Instant,
) -> Result<(Client, Description), ReachError> {
    let (client, it) = describe(network, address, deadline).await?;
    if it.member != member {
        return Err(ReachError::OtherMember(it.member));
    }
    Ok((client, it))
}

/// Checks that a server, which was asked at `address`, is also at the address that it advertises.
pub(crate) async fn check_advertised(
    network: &Arc<dyn Network>,
    address: &Addr,
    it: &Description,
    deadline: Instant,
) -> Result<(), ReachError> {
    if it.address != *address {
        let found = find(network, it.member, &it.address, deadline).await;
        found.map_err(|why| ReachError::Advertised(it.address.clone(), why.into()))?;
    }
    Ok(())
}
