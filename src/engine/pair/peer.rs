//! Connections to the other server of the pair.

use std::convert::Infallible;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::time::sleep;

use super::IsolationAddresses;
use super::versions::PairVersions;
use crate::config::{LOOK_UP_AGAIN, LOOK_UP_EVERY};
use crate::engine::PairConfig;
use crate::engine::pair::protocol::ReplicationRequest;
use crate::metrics::Metrics;
use crate::rpc::{Batcher, DialError, Purpose, RunId, dial_for_relay};
use crate::throttle::Warnings;
use crate::transport::{Addr, Fingerprint, Network, Redial, SmallSegments, Stream};
use crate::types::ServerId;

/// How this server reaches its peer.
#[derive(Debug, Clone)]
pub(super) struct Peer {
    pub(super) network: Arc<dyn Network>,
    pub(super) address: Addr,
    pub(super) me: ServerId,
    /// This server's own address in the list.
    pub(super) own_address: Addr,
    pub(super) servers: Fingerprint,
    pub(super) run: RunId,
    /// Limits how often a repeated warning is logged.
    pub(super) warnings: Arc<Warnings>,
    pub(super) metrics: Arc<Metrics>,
    /// Whether to use a small TCP segment size, because of an MTU black hole.
    pub(super) small_segments: bool,
    pub(super) versions: Arc<PairVersions>,
    pub(super) round_trip: Arc<RoundTrip>,
    /// They tell the peer's failure from the loss of this server's own network.
    pub(super) isolation_addresses: Arc<IsolationAddresses>,
}

/// The round-trip times of the last two probes that the peer has answered.
#[derive(Debug, Default)]
pub(super) struct RoundTrip(Mutex<[Option<Duration>; 2]>);

impl RoundTrip {
    pub(super) fn record(&self, sample: Duration) {
        let mut samples = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *samples = [samples[1], Some(sample)];
    }

    /// Returns the shorter one, as a pause or a lost packet may have delayed the other.
    pub(super) fn estimate(&self) -> Duration {
        let samples = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        samples.into_iter().flatten().min().unwrap_or_default()
    }
}

/// A connection to the peer. `running` does the I/O and ends with the connection, so the owner must
/// poll it while calling `client`.
pub(super) struct Connection {
    pub(super) client: Batcher<ReplicationRequest>,
    pub(super) running: BoxFuture<'static, ()>,
}

/// Repeats dials often enough for a probe to survive the loss of several initial packets.
pub(super) fn redialing(network: Arc<dyn Network>, peer_timeout: Duration) -> Redial {
    Redial::new(network, peer_timeout / 8)
}

impl Peer {
    pub(super) fn new(config: &PairConfig) -> Self {
        let listed = config.servers.address(config.me.peer());
        Self {
            network: Arc::new(redialing(
                config.network.clone(),
                config.timing.peer_timeout,
            )),
            address: config.peer_addr.as_ref().unwrap_or(listed).clone(),
            me: config.me,
            own_address: config.servers.address(config.me).clone(),
            run: config.run,
            servers: config.servers.fingerprint(),
            warnings: config.warnings.clone(),
            metrics: config.metrics.clone(),
            small_segments: false,
            versions: Arc::default(),
            round_trip: Arc::default(),
            isolation_addresses: config.isolation_addresses.clone(),
        }
    }

    /// Sets whether to dial the peer with small segments.
    pub(super) fn in_small_segments(self, small_segments: bool) -> Self {
        Self {
            small_segments,
            ..self
        }
    }

    /// Whether an address of the peer is known. Waits for the resolver if none is.
    pub(super) async fn locate(&self) -> bool {
        self.network.locate(&self.address).await.is_ok()
    }

    /// Refreshes the peer's address, so that the peer can be dialed when the resolver fails.
    pub(super) async fn keep_located(self) -> Infallible {
        loop {
            let located = self.locate().await;
            sleep(if located {
                LOOK_UP_EVERY
            } else {
                LOOK_UP_AGAIN
            })
            .await;
        }
    }

    /// Dials the peer, for as long as it takes. `what` names the connection's purpose in logs.
    pub(super) async fn connect(
        &self,
        what: &'static str,
        max_in_flight: usize,
    ) -> Result<Connection, DialError> {
        let (stream, version) = self.dial().await?;
        let (client, running) = Batcher::over(stream, version, max_in_flight);
        let peer = self.clone();
        let running = Box::pin(running.map(move |ended| peer.warn_of_end(what, ended)));
        Ok(Connection { client, running })
    }

    /// Dials the peer, and returns the stream and the version of the protocol on it.
    pub(super) async fn dial(&self) -> Result<(Stream, u16), DialError> {
        let purpose = Purpose::Peer {
            from: self.me,
            servers: self.servers,
            run: self.run,
        };
        let small = SmallSegments(self.network.clone());
        let network: &dyn Network = if self.small_segments {
            &small
        } else {
            &*self.network
        };
        let (stream, version) = dial_for_relay(network, &self.address, purpose).await?;
        self.versions.note_peer(version);
        Ok((stream, version))
    }

    /// Logs why a connection ended, unless the peer closed it.
    pub(super) fn warn_of_end(&self, what: &'static str, ended: io::Result<()>) {
        let Err(error) = ended else { return };
        let address = &self.address;
        let message =
            format!("the connection to the other server at {address}, for {what}, broke: {error}");
        if let Some(skipped) = self.warnings.pass(&message) {
            tracing::warn!("{message}{skipped}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_slow_probe_does_not_raise_the_round_trip_time_but_two_do() {
        let round_trip = RoundTrip::default();
        let estimates = [2, 700, 40].map(|millis| {
            round_trip.record(Duration::from_millis(millis));
            round_trip.estimate().as_millis()
        });
        assert_eq!(estimates, [2, 2, 40]);
    }
}
