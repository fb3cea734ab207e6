//! The admin listener: health checks, metrics, an API and a page, over HTTP.
//!
//! The listener has its own thread and runtime, and queries the servers only on request. So it
//! never delays a lock request.

pub(super) mod events;
mod gate;
mod inspections;
mod latency;
mod metrics;
mod process;
mod scan;
mod site;

use clap::Args;

use self::gate::{Admission, Gated};
use self::site::Site;
use super::http::{self, ListenError};
use super::tls::check_local_admin;
use crate::cluster::network;
use crate::options;
use lockservice::internals::server::{Observer, Trust};
use lockservice::transport::Addr;

#[derive(Debug, Args)]
pub(super) struct AdminOptions {
    /// Serve health checks, metrics and a status page over HTTP at this address
    ///
    /// For example 127.0.0.1:5180, or unix:PATH. A non-loopback address requires TLS, and an
    /// administrator's client certificate for all but /livez and /readyz. For /metrics,
    /// `metrics = true` in the access policy suffices. Under an access policy, loopback needs that
    /// certificate too, except for /livez, /readyz, /whole and /metrics.
    #[arg(
        long = "admin",
        value_name = "ADDR",
        env = "LOCK_ADMIN",
        value_parser = options::address,
        global = true,
        help_heading = options::GLOBAL
    )]
    pub(super) address: Option<Addr>,
}

/// Starts the listener at `address`, and returns when it listens. It ends with the process.
pub(super) fn start(
    address: Addr,
    observers: Vec<Observer>,
    trust: Trust,
) -> Result<(), ListenError> {
    let tls = trust.tls.as_ref();
    // The listener accepts clients without a certificate, such as a load balancer. The gate lets
    // those clients see only the health checks.
    let lenient = tls.map(|tls| tls.for_http().accepting_tokens());
    let client = network(tls);
    let server = network(lenient.as_ref());
    let site = move |address: &Addr| {
        let is_tcp = matches!(address, Addr::Tcp(_));
        let admission = match check_local_admin(address) {
            Ok(()) if is_tcp && trust.access.is_some() => Admission::Loopback(trust),
            Ok(()) => Admission::Local { is_named: is_tcp },
            Err(_) if trust.tls.is_some() => Admission::Administrators(trust),
            Err(error) => return Err(error),
        };
        Ok(Gated {
            admission,
            site: Site::start(observers, client),
        })
    };
    let address = http::start("admin", address, server, site)?;
    tracing::info!("health checks, metrics and the status page are at {address}");
    Ok(())
}
