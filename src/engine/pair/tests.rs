//! A driver that runs, and the order of its first steps.

use std::time::Duration;

use futures::poll;
use tempfile::NamedTempFile;
use tokio::time::{sleep, timeout};
use tracing::Dispatch;
use tracing::subscriber::{DefaultGuard, set_default};

use super::*;
use crate::config::{Limits, Timing};
use crate::engine::WallClock;
use crate::metrics::Metrics;
use crate::service::Request;
use crate::transport::MemoryNetwork;
use crate::types::ClientId;

/// Keeps what this thread logs.
pub(super) struct Log {
    file: NamedTempFile,
    /// With one subscriber, another test's thread could disable the events for all threads.
    _second: Dispatch,
    _default: DefaultGuard,
}

impl Log {
    pub(super) fn keep() -> Self {
        let file = NamedTempFile::new().unwrap();
        let subscriber = tracing_subscriber::fmt().with_writer(file.reopen().unwrap());
        Self {
            file,
            _second: Dispatch::new(tracing_subscriber::registry()),
            _default: set_default(subscriber.finish()),
        }
    }

    pub(super) fn text(&self) -> String {
        std::fs::read_to_string(self.file.path()).unwrap()
    }
}

/// A server whose peer is not there.
pub(super) fn config(metrics: Arc<Metrics>) -> PairConfig {
    PairConfig {
        servers: "memory:a,memory:b".parse().unwrap(),
        me: ServerId::A,
        run: RunId(1),
        peer_addr: None,
        isolation_addresses: IsolationAddresses::none(),
        alone: true,
        timing: Timing::default(),
        limits: Limits::default(),
        network: Arc::new(MemoryNetwork::new()),
        wall_clock: WallClock::default(),
        warnings: Arc::default(),
        metrics,
    }
}

#[tokio::test]
async fn connections_learn_of_a_new_cluster_before_it_answers_a_client() {
    let (pair, running, _locating) = PairHandle::new(&config(Arc::default()));
    tokio::spawn(running);
    let joined = async { while pair.requests().status().await.cluster.is_none() {} };
    timeout(Duration::from_mins(1), joined).await.unwrap();
    assert!(pair.cluster().borrow().is_some());
}

#[tokio::test(start_paused = true)]
async fn the_history_of_a_new_state_begins_before_a_client_of_the_same_round() {
    let log = Log::keep();
    let metrics = Arc::new(Metrics::default());
    metrics.grant_log.set(drop).unwrap();
    let (pair, running, _locating) = PairHandle::new(&config(metrics));
    let mut running = Box::pin(running);
    // The driver is held up as soon as the refusal of its probe is in its inbox.
    while pair.peers.0.capacity() == INBOX {
        assert!(poll!(&mut running).is_pending());
        sleep(Duration::from_millis(1)).await;
    }
    let client = ClientId::from_u128(1);
    let terms = None;
    let opened = pair
        .requests()
        .relayed(vec![Request::OpenSession { client, terms }]);
    tokio::spawn(running);
    assert!(opened.await[0].is_ok());
    // The paused clock advances only when the driver has ended its round.
    sleep(Duration::from_millis(1)).await;
    let log = log.text();
    assert!(log.contains("standalone") && !log.contains("gap"), "{log}");
}
