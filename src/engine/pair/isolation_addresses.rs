//! Dials the isolation addresses: during each probe for rule M16, and once a minute, so that a
//! wrong address shows before a failover depends on it.
//!
//! An answer is an accepted or a refused TCP connection. No byte is sent, so the other machine need
//! run nothing.

#[cfg(test)]
mod tests;

use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{join_all, select_ok};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::core::{DIAL_ROUNDS, ProbeId};
use super::inbox::{FromPeer, PeerInbox};
use super::peer::redialing;
use crate::service::IsolationAddressStatus;
use crate::transport::connect_hook::until_refused;
use crate::transport::{Addr, Network, Redial};
use crate::watched::Watched;

/// How often a running server tries each address. Some services block a host that often connects
/// and leaves.
const CHECK_INTERVAL: Duration = Duration::from_mins(1);

/// How long such a check waits for a name that has never been resolved. The system's resolver gives
/// each of up to three nameservers 5 s, in two rounds.
const LOOK_UP_TIMEOUT: Duration = Duration::from_secs(30);

/// The same for `lockd check`, which a person waits for.
const BRIEF_LOOK_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// The dials of `lockd check`. A firewall that refuses by ICMP sends a burst of six, and then one a
/// second, which is too few for repeated probes.
const THOROUGH_DIALS: usize = 12;

/// The isolation addresses of a server, which may have none.
#[derive(Debug)]
pub(crate) struct IsolationAddresses {
    addresses: Vec<Addr>,
    /// The peer's host answers too, so a hung peer is replaced even if all addresses are away.
    /// `None` if a proxy on this host may answer in its place.
    peer: Option<Addr>,
    network: Redial,
    /// The length of a round.
    round: Duration,
    last_check: Watched<Vec<IsolationAddressStatus>>,
}

impl IsolationAddresses {
    /// `network` must not use TLS.
    pub(crate) fn new(
        addresses: Vec<Addr>,
        peer: Option<Addr>,
        network: Arc<dyn Network>,
        peer_timeout: Duration,
    ) -> Self {
        Self {
            addresses,
            peer,
            network: redialing(network, peer_timeout),
            round: peer_timeout / DIAL_ROUNDS,
            last_check: Watched::new(Vec::new()),
        }
    }

    #[cfg(test)]
    pub(super) fn none() -> Arc<Self> {
        let network = Arc::new(crate::transport::MemoryNetwork::new());
        Arc::new(Self::new(Vec::new(), None, network, Duration::ZERO))
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.addresses.is_empty()
    }

    /// Whether there are addresses, and none has answered the last check, or there was no check.
    pub(super) fn are_silent(&self) -> bool {
        let checked = self.last_check.borrow();
        !self.is_empty() && checked.iter().all(|it| it.problem.is_some())
    }

    /// Dials all rounds of a probe that `begins` then, and tells the core of each answer.
    pub(super) async fn dial_rounds(&self, probe: ProbeId, begins: Instant, inbox: &PeerInbox) {
        for round in 0..DIAL_ROUNDS {
            sleep_until(begins + self.round * round).await;
            let hosts = self.addresses.iter().chain(&self.peer);
            let first = select_ok(hosts.map(|it| self.dial(it).boxed()));
            if first.await.is_ok() {
                inbox.send(FromPeer::DialAnswered { probe, round }).await;
            }
        }
    }

    /// Succeeds if the host accepts or refuses a connection within one round.
    async fn dial(&self, address: &Addr) -> io::Result<()> {
        match timeout(self.round, until_refused(self.network.connect(address))).await {
            Ok(Some(Err(error))) if error.kind() != io::ErrorKind::ConnectionRefused => Err(error),
            Ok(_) => Ok(()),
            Err(_) => {
                let millis = self.round.as_millis();
                Err(io::Error::other(format!("timed out after {millis} ms")))
            }
        }
    }

    /// Tries each address.
    async fn check(&self) -> Vec<IsolationAddressStatus> {
        self.check_within(LOOK_UP_TIMEOUT).await
    }

    async fn check_within(&self, look_up: Duration) -> Vec<IsolationAddressStatus> {
        join_all(self.addresses.iter().map(|address| {
            self.check_one(address, look_up)
                .map(|result| IsolationAddressStatus {
                    address: address.to_string(),
                    problem: result.err().map(|error| error.to_string()),
                })
        }))
        .await
    }

    /// Also finds an address that limits the rate of its answers. A running server must not use
    /// them up like this.
    pub(crate) async fn check_thoroughly(&self) -> Vec<IsolationAddressStatus> {
        let mut checked = self.check_within(BRIEF_LOOK_UP_TIMEOUT).await;
        for (address, status) in self.addresses.iter().zip(&mut checked) {
            for _ in 1..THOROUGH_DIALS {
                if status.problem.is_none() && self.dial(address).await.is_err() {
                    let problem = "it missed one of several dials; a firewall there must refuse \
                                   by a TCP reset, because ICMP is rate-limited";
                    status.problem = Some(problem.to_owned());
                }
            }
        }
        checked
    }

    async fn check_one(&self, address: &Addr, look_up: Duration) -> io::Result<()> {
        let located = timeout(look_up, self.network.locate(address)).await;
        located.map_err(|_| io::Error::other("the look-up of its name timed out"))??;
        match self.dial(address).await {
            Ok(()) => Ok(()),
            // This server may have been paused during the first dial.
            Err(_) => self.dial(address).await,
        }
    }

    /// The result of the last check; empty until the first one has ended.
    pub(crate) fn status(&self) -> Vec<IsolationAddressStatus> {
        self.last_check.borrow().clone()
    }

    /// Checks the addresses for as long as it is polled, which also keeps their names resolved.
    pub(super) async fn monitor(&self) -> Infallible {
        if self.is_empty() {
            pending::<()>().await;
        }
        loop {
            let checked = self.check().await;
            log_check(&checked, &self.status());
            self.last_check.modify(|last| {
                *last = checked;
                true
            });
            sleep(CHECK_INTERVAL).await;
        }
    }
}

/// Logs each address that fails, and each that has begun to answer.
fn log_check(checked: &[IsolationAddressStatus], before: &[IsolationAddressStatus]) {
    for status in checked {
        if status.problem.is_some() {
            tracing::warn!("{status}; if none answers, the loss of the peer's host stops the pair");
        } else if !before.contains(status) {
            tracing::info!("{status}");
        }
    }
}
