//! The HTTP gateway, which serves locks to other languages: `lockd --http`.
//!
//! The gateway is stateless. A secret identifies each session, and everything else is in the
//! replicated state. So after a failover, any other server can continue the session.

mod failure;
mod job;
mod parameters;
mod site;

use clap::Args;

use self::site::Locks;
use super::http::{self, ListenError};
use crate::cluster::network;
use crate::options;
use lockservice::internals::server::{Gateway, Trust};
use lockservice::transport::{Addr, Tls};

#[derive(Debug, Args)]
pub(super) struct HttpOptions {
    /// Serve locks over HTTP at this address, for programs in other languages
    ///
    /// For example 127.0.0.1:5190, or unix:PATH. Who may connect, and what clients may do, is the
    /// same as for other clients.
    #[arg(
        id = "http",
        long,
        value_name = "ADDR",
        env = "LOCK_HTTP",
        value_parser = options::address,
        global = true,
        help_heading = options::GLOBAL
    )]
    pub(super) address: Option<Addr>,
}

/// Starts the gateway to a server, and returns the address where it listens. It ends with the
/// process.
pub(super) fn start(
    address: Addr,
    gateway: Gateway,
    max_connections: usize,
    trust: &Trust,
) -> Result<Addr, ListenError> {
    let tls = trust.tls.as_ref().map(Tls::for_http);
    // Access tokens are accepted only with an access policy, which maps them to identities.
    let tls = match &trust.access {
        Some(_) => tls.as_ref().map(Tls::accepting_tokens),
        None => tls,
    };
    let locks = move |address: &Addr| Ok(Locks::new(gateway, max_connections, address));
    let address = http::start("http", address, network(tls.as_ref()), locks)?;
    tracing::info!("locks are served over HTTP at {address}");
    Ok(address)
}
