//! A client that reaches only one of the servers.

use std::time::Duration;

use lockservice::clerk::Clerk;
use lockservice::internals::config::LEASE;
use lockservice::testkit::{Pair, Reserved};
use lockservice::transport::Servers;
use lockservice::types::ServerId;

use super::load::TIMEOUT;

/// Connects a clerk that reaches only `server`. Nobody listens at the other address.
pub(crate) async fn clerk_that_reaches_only(pair: &Pair, server: ServerId) -> (Clerk, Reserved) {
    clerk_with_lease(pair, server, LEASE).await
}

/// The same, with this lease.
pub(crate) async fn clerk_with_lease(
    pair: &Pair,
    server: ServerId,
    lease: Duration,
) -> (Clerk, Reserved) {
    let nobody = Reserved::tcp().expect("a port");
    let reached = pair.front(server).addr().clone();
    let servers = match server {
        ServerId::A => Servers::new(reached, nobody.addr().clone()),
        _ => Servers::new(nobody.addr().clone(), reached),
    };
    let clerk = Clerk::builder(servers.expect("two addresses"))
        .timeout(TIMEOUT)
        .lease(lease)
        .connect()
        .await;
    (clerk.expect("the server answers"), nobody)
}
